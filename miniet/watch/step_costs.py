"""`StepCosts`: ends an apply step sooner when writes cause much work for watchers.

etcd sends events and catches up watchers while it applies entries. miniet does that
work between two steps, so it charges the work, in step items, to the write that causes
it. See `miniet.common.steps`.
"""

from typing import Final

from miniet.common.steps import cost, step_items
from miniet.mvcc import Event
from miniet.watch.event_batch import WATCHERS_PER_ITEM
from miniet.watch.undelivered import Undelivered, exceeds_step
from miniet.watch.watcher import Batches
from miniet.watch.watcher_places import WatcherPlaces

# While any watcher is unsynced, writing an event is charged this many times the step
# items of reading it. This lets the catch-up passes outrun the writes.
_CATCH_UP_LEAD: Final = 4


class StepCosts:
    """Accumulates in `items` the step items charged to writes for watcher work."""

    def __init__(self, places: WatcherPlaces, undelivered: Undelivered) -> None:
        self._places = places
        self._undelivered = undelivered
        self._count_before = self._bytes_before = 0
        self.items = 0

    def add_write(self, events: list[Event]) -> None:
        """Charge the `lead_cost` of each of a transaction's events."""
        if self._places.unsynced:
            self.items += sum(map(self.lead_cost, events))

    def lead_cost(self, event: Event) -> int:
        """Return the extra step items that keep writes slower than the catch-up."""
        return _CATCH_UP_LEAD * cost(1, len(event.kv)) if self._places.unsynced else 0

    def end_step(self) -> None:
        """End the step after this write, so that the streams can send."""
        self.items = step_items()

    def sending(self, batches: Batches) -> "StepCosts":
        """Return a context manager that charges for the events queued inside it.

        If the batches have too many events for one step, `Undelivered` defers counting
        them.
        """
        event_count = sum(map(len, set(batches.values())))
        self._undelivered.defers = exceeds_step(event_count)
        return self

    def __enter__(self) -> None:
        self._count_before = self._undelivered.pending_event_count
        self._bytes_before = self._undelivered.pending_event_bytes

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        waiting = self._undelivered
        waiting.defers = False
        count = (waiting.pending_event_count - self._count_before) // WATCHERS_PER_ITEM
        self.items += cost(count, waiting.pending_event_bytes - self._bytes_before)
