"""`Events`: the client's end of a watch on the toy node."""

from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Self

from miniet.client.calls import Event, event_of
from miniet.client.errors import ClientError, CompactedError
from miniet.node.limits import PointsToServer
from miniet.pb import kv_pb2
from miniet.watch import WatchResponse, WatchStream


class Events(PointsToServer):
    """Iterates over a watcher's pending events; loop again to get later ones.

    If nobody reads the events, the watcher is a slow watcher until `cancel` is called
    or its `with` block ends.

    Args:
        calling: returns the context manager that wraps each call to the node. When it
            exits, the node refills the watch stream, or frees the events of a closed
            stream.
    """

    _only_on_server = frozenset(("receive", "wait_created", "watcher_count"))

    def __init__(
        self, stream: WatchStream, calling: Callable[[], AbstractContextManager[None]]
    ) -> None:
        self._stream = stream
        self._calling = calling
        (self._watcher,) = stream.watchers()
        self._taken: deque[bytes] = deque()  # the rest of the current response
        self._notice: WatchResponse | None = None  # if the node has ended the watch
        self._is_cancelled = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        """Return the next event; raise `CompactedError` if it was compacted."""
        with self._calling():
            if not self._taken and self._stream.has_output:
                (response,) = self._stream.take(limit=1)
                self._taken += response.events
                self._notice = response if response.canceled else None
        if self._is_cancelled:
            raise ClientError("the watch was cancelled", "CANCELLED")
        if self._stream.watcher(self._watcher.watch_id) is None:
            raise ClientError("a restart has ended the watch", "UNAVAILABLE")
        if notice := self._notice:
            if notice.compact_revision:
                raise CompactedError(notice.compact_revision)
            raise ClientError(f"the watch was cancelled: {notice.cancel_reason}")
        if not self._taken:
            raise StopIteration
        return event_of(kv_pb2.Event.FromString(self._taken.popleft()))

    def cancel(self) -> None:
        """End the watch, and free the events that wait."""
        self._is_cancelled = True
        self._stream.close()
        # A `with` block must be able to end after the node was closed or interrupted.
        with suppress(ClientError, RuntimeError), self._calling():
            self._taken.clear()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.cancel()

    def __repr__(self) -> str:
        return f"<Events of {self._watcher!r}, {len(self._stream.outbox)} responses>"
