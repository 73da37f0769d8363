"""`WatchTurns`: shares the event loop among watch streams, writes and everything else.

etcd sends on each stream concurrently, so only a slow client fills a stream's queue.
miniet has one thread, so a queue can also fill because the server is busy. To limit
that, the streams take turns, and writes wait while the server is behind on sending
(`is_behind`).

That wait is brief, because one client must not block the writes of other clients. After
it, writes continue even if a queue overflows and its watchers become victims (blocked
watchers). Writes never wait for a stream whose client cannot accept more data.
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
# The limit applies until the streams have caught up, not to each step of a write. A
# limit per step would make a long write several times slower.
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
        """Whether the server, not a slow client, has let a stream's queue half fill."""
        return any(stream.outbox.is_half_full for stream in self.sendable)

    def defers_write(self) -> bool:
        """Return whether to delay applying writes by one more event loop iteration."""
        self._deferral_count = self._deferral_count + 1 if self.is_behind else 0
        return 0 < self._deferral_count <= _DEFERRALS_MAX

    def admit(self, stream: WatchStream, wake: Callable[[], None]) -> bool:
        """Return whether a stream may send now.

        If it may not, `wake` is called later, when the stream should try again.
        """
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
        """Deduct work from this event loop iteration's sending budget.

        Args:
            items: the work done, in the unit of `miniet.common.steps` (about one
                event).
        """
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
