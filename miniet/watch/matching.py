"""Match a transaction's events to synced watchers, in one call or in several steps."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

from miniet.common.steps import Steps
from miniet.mvcc import Event, Store
from miniet.watch.event_batch import WATCHERS_PER_ITEM, EventBatch, WatchEvent
from miniet.watch.step_costs import StepCosts
from miniet.watch.watcher import Batches, Watcher, WatcherChange, WatcherState
from miniet.watch.watcher_group import WatcherGroup, Watchers
from miniet.watch.watcher_places import WatcherPlaces

# A watcher that becomes synced in the middle of a transaction misses its first events,
# so the revision is read again for it. This constant limits that work, in events added
# to batches. Adding this many takes about as long as a catch-up pass.
_LATE_WORK_MAX: Final = 32_000


def batches_for(events: list[Event], group: WatcherGroup) -> Batches:
    """Return a batch for each watcher in the group that wants some of the events."""
    if not group:
        return {}
    if len(events) == 1:
        return _shared_batch(events[0], group)
    batches: Batches = {}
    for event in events:
        _add_to_batches(event, group, batches)
    return batches


@dataclass(slots=True)
class Latecomers:
    """Matches a transaction's events in steps, while watchers are added and removed.

    A *latecomer* is a watcher that becomes synced between two steps, so its batch lacks
    the first events.

    send: queues the complete batches of a revision.
    watchers: the latecomers; None while no transaction is being matched.
    """

    store: Store
    rng: Random
    places: WatcherPlaces
    costs: StepCosts
    send: Callable[[int, Batches], None]
    watchers: Watchers | None = None

    def note(self, watcher: Watcher) -> None:
        """Record a newly synced watcher, if a transaction is being matched now."""
        if self.watchers is not None:
            self.watchers[watcher] = None

    def notify_steps(
        self, revision: int, events: Iterable[Event]
    ) -> Steps[Callable[[], None]]:
        """Match the events in steps; return a function that sends the batches.

        This replaces `notify` for a transaction that runs in steps; see
        `Store.prepare_changes`.
        """
        places, event_count = self.places, 0
        batches: Batches = {}
        self.watchers = {}
        if places.synced or places.unsynced:
            for event in events:
                event_count += 1
                count = _add_to_batches(event, places.synced, batches)
                yield 1 + count // WATCHERS_PER_ITEM + self.costs.lead_cost(event)
        return partial(self._deliver, revision, batches, event_count)

    def _deliver(self, revision: int, batches: Batches, event_count: int) -> None:
        """Queue the batches of all synced watchers for this revision.

        Watchers that became synced during the transaction missed its first events, so
        read the revision again for them. If that would take too long, they become
        unsynced instead.
        """
        late = [w for w in self.watchers or () if w.state is WatcherState.SYNCED]
        self.watchers = None
        if event_count * (WATCHERS_PER_ITEM + len(late)) > _LATE_WORK_MAX:
            for watcher in late:
                self.places.move(watcher, WatcherChange.BEHIND)
        elif late:
            group = WatcherGroup(self.rng)
            for watcher in late:
                batches.pop(watcher, None)
                group.add(watcher)
            for event in self.store.read_events(revision, revision):
                _add_to_batches(event, group, batches)
        self.send(revision, batches)


def _shared_batch(event: Event, group: WatcherGroup) -> Batches:
    """Build one shared batch for all watchers that want a revision's only event."""
    watchers = group.watchers_of(event.key)
    if not watchers:
        return {}
    batch = EventBatch()
    batch.add(WatchEvent(event))
    return {watcher: batch for watcher in watchers if watcher.wants(event)}


def _add_to_batches(event: Event, group: WatcherGroup, batches: Batches) -> int:
    """Add an event to the batch of each watcher in `group` that wants it.

    Returns the number of watchers of the event's key, including those that filter it
    out.
    """
    shared: WatchEvent | None = None
    watchers = group.watchers_of(event.key)
    for watcher in watchers:
        if watcher.wants(event):
            if shared is None:
                shared = WatchEvent(event)
            batch = batches.get(watcher)
            if batch is None:
                batch = batches[watcher] = EventBatch()
            batch.add(shared)
    return len(watchers)
