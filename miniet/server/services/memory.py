"""The service `miniet.Memory`, which real etcd servers do not have."""

import json
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from miniet.pb import memory_pb2
from miniet.server.rpc.method import Call, Method, unary
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.rpc.workers import in_thread
from miniet.server.services.callers import Callers

if TYPE_CHECKING:
    from miniet.memory.inspection.model import Inspection
    from miniet.server.member.memory import MemoryReader


class MemoryService:
    """Serves memory captures, the tracing switch and inspections to clients.

    memory: returns the `MemoryReader`; called only when a client needs it.
    inspect: `MemberServer.inspect`.
    """

    def __init__(
        self,
        memory: "Callable[[], MemoryReader]",
        inspect: "Callable[..., Awaitable[Inspection]]",
        callers: Callers,
    ) -> None:
        self._inspect = inspect
        self._memory = memory
        self._callers = callers

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        callers = self._callers
        return [
            unary("/miniet.Memory/Capture", callers.check_user, self.capture),
            unary("/miniet.Memory/SetTracing", callers.check_root, self.set_tracing),
            unary("/miniet.Memory/Inspect", callers.check_root, self.inspect),
        ]

    async def capture(
        self, call: Call, request: memory_pb2.CaptureRequest
    ) -> memory_pb2.CaptureResponse:
        """Return a capture: the counts, traced memory and process memory."""
        reader = self._memory()
        capture = await reader.capture(
            request.label,
            new_peak=request.reset_peak,
            with_snapshot=request.with_snapshot,
        )
        document = json.dumps(capture.to_json(), separators=(",", ":"))
        return memory_pb2.CaptureResponse(json=document.encode())

    async def set_tracing(
        self, call: Call, request: memory_pb2.SetTracingRequest
    ) -> memory_pb2.SetTracingResponse:
        """Turn tracing on or off; do nothing if it is already in that state.

        Only for root, because tracing makes the server much slower.
        """
        await self._memory().set_tracing(request.on, request.frame_count)
        return memory_pb2.SetTracingResponse()

    async def inspect(
        self, call: Call, request: memory_pb2.InspectRequest
    ) -> memory_pb2.InspectResponse:
        """List the contents of the structures; only for root, as it shows all keys."""
        key = request.key if request.key or request.prefix else None
        limit = {"limit": request.limit} if request.limit else {}
        try:
            inspection = await self._inspect(key, request.prefix, **limit)
        except ValueError as error:
            raise CallError(Code.INVALID_ARGUMENT, f"miniet: {error}") from None
        document = await in_thread(lambda: json.dumps(inspection.to_json()))
        self._callers.check_root(call)  # the role may have been revoked meanwhile
        return memory_pb2.InspectResponse(json=document.encode())
