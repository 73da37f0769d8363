"""Records the calls that an embedded server receives."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from typing import Any

from miniet.clock import monotonic
from miniet.embedded.results import Call, Recording
from miniet.errors import RequestError
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.rpc_errors import Code


class Recorder:
    """The open recordings. They keep every request, so they cost memory."""

    def __init__(self) -> None:
        self._open: dict[object, tuple[Recording, Collection[str]]] = {}

    def clear(self) -> None:
        """End all recordings."""
        self._open.clear()

    @asynccontextmanager
    async def recording(self, methods: Collection[str]) -> AsyncIterator[Recording]:
        """Record new calls of these methods; of all if there are none."""
        key, recording = object(), Recording()
        self._open[key] = recording, methods
        try:
            yield recording
        finally:
            self._open.pop(key, None)

    async def handle(
        self,
        method: str,
        calls: MethodCalls,
        handler: Callable[..., Awaitable[Any]],
        caller: Any,
        *request: Any,
    ) -> Any:
        """Run a handler, which for a stream has no `request`, and record its call."""
        recordings = [
            recording
            for recording, methods in self._open.values()
            if not methods or method in methods
        ]
        if not recordings:
            return await handler(caller, *request)
        call = Call(
            method=method,
            time_s=monotonic(),
            metadata=dict(caller.metadata),
            request_type=calls.method.request_type,
            encoded=[*map(_encode, request)],
        )
        for recording in recordings:
            recording.append(call)
        code = Code.UNKNOWN
        try:
            result = await handler(caller if request else _Tap(caller, call), *request)
            code = Code.OK
        except RequestError as error:
            code = calls.status_of(error).code
            raise
        except asyncio.CancelledError:
            code = Code.CANCELED
            raise
        finally:
            call.code = code.name.replace("CANCELED", "CANCELLED")  # as in grpcio
        return result


class _Tap:
    """A stream that records each request that its handler receives."""

    def __init__(self, stream: Any, call: Call) -> None:
        self._stream = stream
        self._call = call

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    async def receive(self) -> Any:
        request = await self._stream.receive()
        if request is not None:
            self._call.encoded.append(_encode(request))
        return request


def _encode(request: Any) -> bytes:
    # The parser of Put returns the original bytes beside its own form of the request.
    return bytes(
        request[0] if isinstance(request, tuple) else request.SerializeToString()
    )
