"""`StepCosts`: makes the server yield sooner when writes cause much work for watchers.

The server applies entries in short *steps*, each with a budget of work measured in
*items*; see `miniet.common.steps`. etcd sends events and catches up watchers while it
applies entries. miniet does that between two steps, so it charges that work to the
budget of the write that causes it.
"""

from typing import Final

from miniet.common.steps import cost, step_items
from miniet.mvcc import Event
from miniet.watch.event_batch import WATCHERS_PER_ITEM
from miniet.watch.undelivered import Undelivered, exceeds_step
from miniet.watch.watcher import Batches
from miniet.watch.watcher_places import WatcherPlaces

# Slows writes down while any watcher is unsynced, so that it can catch up. Writing an
# event is then charged this many times the cost of reading it from history.
_CATCH_UP_LEAD: Final = 4


class StepCosts:
    """Adds up the work that writes cause for watchers, so the server yields sooner.

    items: the total, in the units of work of `miniet.common.steps`.
    """

    def __init__(self, places: WatcherPlaces, undelivered: Undelivered) -> None:
        self._places = places
        self._undelivered = undelivered
        self._count_before = self._bytes_before = 0
        self.items = 0

    def add_write(self, events: list[Event]) -> None:
        """Slow a transaction down while any watcher is unsynced; see `lead_cost`."""
        if self._places.unsynced:
            self.items += sum(map(self.lead_cost, events))

    def lead_cost(self, event: Event) -> int:
        """Return the extra cost of writing `event` while any watcher is unsynced.

        The extra cost slows writes down, so that the watchers can catch up. It is in
        the units of work of `miniet.common.steps`, and is 0 if no watcher is unsynced.
        """
        return _CATCH_UP_LEAD * cost(1, len(event.kv)) if self._places.unsynced else 0

    def end_step(self) -> None:
        """Make the server yield after this write, so that streams can send."""
        self.items = step_items()

    def sending(self, batches: Batches) -> StepCosts:
        """Return a context manager that adds the cost of queueing to `items`.

        Queue `batches` inside the `with` block. If they have too many events to count
        without stalling the server, `Undelivered` counts the events later.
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
