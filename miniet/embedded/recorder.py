"""Records the calls that an embedded server receives."""

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager

from miniet.clock import monotonic
from miniet.embedded.methods import name_of
from miniet.embedded.results import Call, Recording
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

    def observe(
        self, calls: Mapping[str, MethodCalls], path: str, metadata: Mapping[str, str]
    ) -> "_Observer | None":
        """Add a call that has just arrived to the recordings that want it.

        Args:
            calls: the methods of the server; `path` may name another one.
        """
        if not self._open:
            return None
        call = Call(
            method=name_of(path),
            time_s=monotonic(),
            metadata=dict(metadata),
            request_type=calls[path].method.request_type if path in calls else None,
        )
        for recording, methods in self._open.values():
            if not methods or call.method in methods:
                recording.append(call)
        return _Observer(call)


class _Observer:
    def __init__(self, call: Call) -> None:
        self._call = call

    def received(self, request: bytes) -> None:
        self._call.encoded.append(bytes(request))

    def ended(self, code: Code) -> None:
        self._call.end(code.name.replace("CANCELED", "CANCELLED"))  # as in grpcio
