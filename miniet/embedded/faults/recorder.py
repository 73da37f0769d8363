"""Records the calls that an embedded server receives."""

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Any

from miniet.clock import monotonic, to_seconds
from miniet.embedded.faults.methods import LASTING_STREAMS, Selector, is_call, name_of
from miniet.embedded.faults.results import RECORDING_ENDED, WAIT_S, Call, RecordedCalls
from miniet.embedded.faults.waiting import Changes
from miniet.embedded.setup.arguments import check_count
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.rpc_errors import Code


class AsyncRecording(RecordedCalls):
    """The value of `async with etcd.recording(...)`."""

    def __init__(self, selectors: Collection[Selector], changes: Changes) -> None:
        super().__init__()
        self.selectors = selectors
        self._changes = changes
        self.has_ended = False

    def __reduce__(self) -> tuple[Any, ...]:
        # Pickle or copy this as a plain `RecordedCalls`, which has the calls but no
        # `wait`.
        return RecordedCalls, (self._calls,)

    async def wait(self, count: int = 1, *, timeout_s: float = WAIT_S) -> Call:
        """Wait for call number `count`, and return it; see `Recording.wait`."""
        check_count("count", count, 1)
        timeout_s = to_seconds(timeout_s)
        await self._changes.wait_until(
            lambda: self._has_arrived(count) or self.has_ended, timeout_s
        )
        if self._has_arrived(count):
            return self._counted()[count - 1]
        if self.has_ended:
            raise RuntimeError(RECORDING_ENDED)
        raise self._missing(count, timeout_s)


class Recorder:
    """The open recordings. They keep every request, so they cost memory."""

    def __init__(self) -> None:
        self.open: dict[object, AsyncRecording] = {}
        self.changes = Changes()

    def clear(self) -> None:
        """End all recordings."""
        for key in [*self.open]:
            self._end(key)

    @asynccontextmanager
    async def recording(
        self, selectors: Collection[Selector]
    ) -> AsyncIterator[AsyncRecording]:
        """Record the calls that any of the selectors selects."""
        self.open[key := object()] = AsyncRecording(selectors, self.changes)
        try:
            yield self.open[key]
        finally:
            self._end(key)

    def _end(self, key: object) -> None:
        if key in self.open:
            self.open.pop(key).has_ended = True
            self.changes.notify()

    def observe(
        self, calls: Mapping[str, MethodCalls], path: str, metadata: Mapping[str, str]
    ) -> _Observer | None:
        """Return an observer for a new call; None if no recording can need it.

        Args:
            calls: the server's gRPC methods, by path.
            path: the called method, which the server may not implement.
        """
        if not (self.open or path.endswith(LASTING_STREAMS)):
            return None
        request_type = calls[path].method.request_type if path in calls else None
        return _Observer(self, name_of(path), metadata, request_type)


class _Observer:
    """Adds one gRPC call or stream to the open recordings.

    Later requests on a stream, such as a new watcher, are added as calls too.
    """

    __slots__ = (
        "_calls",
        "_listing",
        "_metadata",
        "_method",
        "_recorder",
        "_type",
        "_whole",
    )

    def __init__(
        self, recorder: Recorder, method: str, metadata: Mapping[str, str], kind: Any
    ) -> None:
        self._recorder, self._method = recorder, method
        self._metadata, self._type = metadata, kind
        self._calls: list[Call] = []
        self._whole: Call | None = None
        # The recordings that already list this stream as one call. They must not list
        # its first request as another call.
        self._listing: list[object] = []
        for key, recording in recorder.open.items():
            if any(each.selects_call(method) for each in recording.selectors):
                self._whole = self._whole or self._new_call([])
                recording.append(self._whole)
                self._listing.append(key)
        recorder.changes.notify()

    def received(self, request: bytes) -> None:
        if self._whole is not None:
            self._whole.encoded.append(bytes(request))
        if self._recorder.open:
            self._count(bytes(request))
        self._recorder.changes.notify()

    def ended(self, code: Code) -> None:
        for call in self._calls:
            call.end(code.name.replace("CANCELED", "CANCELLED"))  # as in grpcio
        self._recorder.changes.notify()

    def _count(self, encoded: bytes) -> None:
        method, request = self._method, self._type.FromString(encoded)
        if not is_call(method, request):
            return
        for key, recording in self._recorder.open.items():
            chosen = [s for s in recording.selectors if s.selects(method, request)]
            if chosen and key not in self._listing:
                has_key = chosen[0].keys is not None
                recording.append(self._new_call([encoded], is_listed=has_key))
        self._listing.clear()

    def _new_call(self, encoded: list[bytes], *, is_listed: bool = True) -> Call:
        call = Call(
            method=self._method,
            time_s=monotonic(),
            metadata=dict(self._metadata),
            request_type=self._type,
            encoded=encoded,
            is_listed=is_listed,
        )
        self._calls.append(call)
        return call
