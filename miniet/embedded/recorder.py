"""Records the calls that an embedded server receives."""

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Any

from miniet.clock import monotonic
from miniet.embedded.arguments import check_count, to_seconds
from miniet.embedded.methods import name_of
from miniet.embedded.results import RECORDING_ENDED, WAIT_S, Call, RecordedCalls
from miniet.embedded.waiting import Changes
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.rpc_errors import Code


class AsyncRecording(RecordedCalls):
    """The value of `async with etcd.recording(...)`."""

    def __init__(self, changes: Changes) -> None:
        super().__init__()
        self._changes = changes
        self.has_ended = False

    def __reduce__(self) -> tuple[Any, ...]:
        return RecordedCalls, (self._calls,)  # a copy cannot wait

    async def wait(self, count: int = 1, *, timeout_s: float = WAIT_S) -> Call:
        """Wait for call number `count`, and return it; see `Recording.wait`."""
        check_count("count", count, 1)
        timeout_s = to_seconds(timeout_s)
        await self._changes.wait_until(
            lambda: self._has_arrived(count) or self.has_ended, timeout_s
        )
        if self._has_arrived(count):
            return self[count - 1]
        if self.has_ended:
            raise RuntimeError(RECORDING_ENDED)
        raise self._missing(count, timeout_s)


class Recorder:
    """The open recordings. They keep every request, so they cost memory."""

    def __init__(self) -> None:
        self._open: dict[object, tuple[AsyncRecording, Collection[str]]] = {}
        self._changes = Changes()

    def clear(self) -> None:
        """End all recordings."""
        for key in [*self._open]:
            self._end(key)

    @asynccontextmanager
    async def recording(
        self, methods: Collection[str]
    ) -> AsyncIterator[AsyncRecording]:
        """Record new calls of these methods; of all if there are none."""
        key, recording = object(), AsyncRecording(self._changes)
        self._open[key] = recording, methods
        try:
            yield recording
        finally:
            self._end(key)

    def _end(self, key: object) -> None:
        if key in self._open:
            self._open.pop(key)[0].has_ended = True
            self._changes.notify()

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
        self._changes.notify()
        return _Observer(call, self._changes)


class _Observer:
    def __init__(self, call: Call, changes: Changes) -> None:
        self._call = call
        self._changes = changes

    def received(self, request: bytes) -> None:
        self._call.encoded.append(bytes(request))
        self._changes.notify()

    def ended(self, code: Code) -> None:
        self._call.end(code.name.replace("CANCELED", "CANCELLED"))  # as in grpcio
        self._changes.notify()
