"""`WatchTurns`: shares the event loop among watch streams, writes and everything else.

etcd sends on each stream concurrently, so only a slow client fills a stream's queue.
miniet has one thread, and a response can also wait because the server is busy. So the
streams take turns, and writes wait briefly while the server is behind on sending
(`is_behind`). Writes then continue, even if watchers become victims, because one client
must not block the writes of other clients. A stream whose client cannot accept more
data delays nothing.
"""

import asyncio
from collections.abc import Callable
from itertools import islice
from typing import Final

from miniet.common.steps import step_items
from miniet.watch import WatchStream

# Sending budget of all watch streams together per event loop iteration, in steps
# (bounded units of work; see `miniet.common.steps`).
_STEPS_PER_ITERATION: Final = 2
# Most waiting streams to wake per event loop iteration. About this many fit in the
# sending budget if each has little to send.
_WAKE_COUNT_MAX: Final = 256
# Writes wait at most this many event loop iterations for the watch streams to catch up.
# The count resets only once the streams have caught up: if it reset for each apply
# step, a long write would be several times slower.
_DEFERRALS_MAX: Final = 3


class WatchTurns:
    """Decides which streams send in this iteration of the event loop."""

    def __init__(self) -> None:
        self.sendable: set[WatchStream] = set()
        """Streams that have pending responses, and whose clients can accept them."""
        # Streams that were denied a turn, in order, with the functions that wake them.
        self._deferred: dict[WatchStream, Callable[[], None]] = {}
        self._sending: WatchStream | None = None
        self._spent_items = 0
        self._is_reset_due = False
        self._deferral_count = 0

    @property
    def is_behind(self) -> bool:
        """Whether a stream's queue is half full although its client has room."""
        return any(stream.outbox.is_half_full for stream in self.sendable)

    def defers_write(self) -> bool:
        """Return whether the next apply step must wait one more loop iteration."""
        self._deferral_count = self._deferral_count + 1 if self.is_behind else 0
        return 0 < self._deferral_count <= _DEFERRALS_MAX

    def admit(self, stream: WatchStream, wake: Callable[[], None]) -> bool:
        """Return whether a stream may send now; if not, call `wake` when it may."""
        self._reset_soon()
        deferred = self._deferred
        is_next = not deferred or stream in deferred or stream is self._sending
        if is_next and self._spent_items < _STEPS_PER_ITERATION * step_items():
            deferred.pop(stream, None)
            self._sending = stream
            return True
        deferred[stream] = wake
        return False

    def spend(self, items: int) -> None:
        """Deduct `items` (see `miniet.common.steps`) from this iteration's budget."""
        self._spent_items += items

    def forget(self, stream: WatchStream) -> None:
        """Remove a closed stream."""
        self.sendable.discard(stream)
        self._deferred.pop(stream, None)

    def _reset_soon(self) -> None:
        if not self._is_reset_due:
            self._is_reset_due = True
            asyncio.get_running_loop().call_soon(self._reset)

    def _reset(self) -> None:
        self._is_reset_due = False
        self._spent_items, self._sending = 0, None
        if self._deferral_count and not self.is_behind:
            self._deferral_count = 0
        if self._deferred:
            for wake in islice(self._deferred.values(), _WAKE_COUNT_MAX):
                wake()
            self._reset_soon()
