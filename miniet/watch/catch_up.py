"""`CatchUp`: read history once for many unsynced watchers."""

from collections.abc import Collection, Iterable
from random import Random

from miniet.common.steps import Steps, cost
from miniet.mvcc import Event
from miniet.watch.event_batch import WATCHERS_PER_ITEM, EventBatch, WatchEvent
from miniet.watch.undelivered import exceeds_step
from miniet.watch.watcher import Batches, Watcher
from miniet.watch.watcher_group import WatcherGroup

_Wanted = tuple[bytes, bytes, int, bool, bool]


class CatchUp:
    """One pass over a window of history, which fills a batch for each watcher.

    The pass ends at the current revision, when every watcher's batch is full, or at the
    first revision after `events_max` or `bytes_max` is reached. So its time and memory
    are bounded, however long the history is. (etcd reads the whole history in every
    pass.) The events of a revision are never split.

    Watchers with the same range, filters and next revision share one batch. The first
    of them to be added represents the others during the pass.

    Args:
        rng: random source that keeps the interval tree balanced.
        batch_revisions_max: maximum number of distinct revisions in one watcher's
            batch.
        events_max: maximum number of events to read, whether or not a watcher wants
            them; limits the duration of a pass.
        bytes_max: maximum encoded size of the wanted events; limits the memory of a
            pass.
    """

    __slots__ = (
        "_batch_revisions_max",
        "_batches",
        "_bytes_left",
        "_events_left",
        "_first_alike",
        "_group",
        "_taken",
        "_unfilled_count",
    )

    def __init__(
        self,
        rng: Random,
        *,
        batch_revisions_max: int,
        events_max: int,
        bytes_max: int,
    ) -> None:
        self._group = WatcherGroup(rng)
        self._first_alike: dict[_Wanted, Watcher] = {}
        self._batch_revisions_max = batch_revisions_max
        self._events_left = events_max
        self._bytes_left = bytes_max
        self._batches: Batches = {}
        # Watchers that want the same events share one batch, stored under one of them.
        # That watcher is in this set once `take_batch` has returned the batch for any
        # of the others. A returned batch must not change, so it is copied before more
        # events are added.
        self._taken: set[Watcher] = set()
        self._unfilled_count = 0

    @property
    def is_full(self) -> bool:
        """Whether the pass has reached a limit, or has no batch left to fill."""
        return min(self._unfilled_count, self._events_left, self._bytes_left) <= 0

    def add(self, watcher: Watcher) -> None:
        """Add a watcher to the pass; call this before `read_steps`."""
        if self._first_alike.setdefault(_wanted_by(watcher), watcher) is watcher:
            self._group.add(watcher)
            self._unfilled_count += 1

    def read_steps(self, history: Iterable[Event], current_revision: int) -> Steps[int]:
        """Add the events of `history` to the batches of their watchers.

        Args:
            history: events in ascending order, up to `current_revision`; a further
                call continues with later ones.
        Returns:
            The first revision that was not read; `current_revision` + 1 if all were.
        """
        revision = 0
        for event in history:
            if event.mod_revision != revision:
                revision = event.mod_revision
                if self.is_full:
                    return revision
            watchers = self._group.watchers_of(event.key)
            self._events_left -= 1
            self._bytes_left -= self._hand_out(event, watchers)
            yield cost(1 + len(watchers) // WATCHERS_PER_ITEM, len(event.kv))
        return current_revision + 1

    def take_batch(self, watcher: Watcher) -> EventBatch | None:
        """Return a watcher's batch, or None, and stop reading for this watcher.

        Take the watchers in the reverse of the order in which they were added, and
        before their `min_revision` changes.

        A very large batch is emptied as it is sent. So if several watchers share such a
        batch, only the last watcher gets the original, and the others get copies.
        """
        first = self._first_alike[_wanted_by(watcher)]
        batch = self._batches.get(first)
        if first is watcher:
            self._group.remove(watcher)
            if batch is None or not batch.more_revision:
                self._unfilled_count -= 1
        elif batch is not None:
            if exceeds_step(len(batch)):
                return batch.copy()
            self._taken.add(first)
        return batch

    def _hand_out(self, event: Event, watchers: Collection[Watcher]) -> int:
        """Add an event to the batches of its watchers; return its encoded size."""
        shared: WatchEvent | None = None
        for watcher in watchers:
            if not watcher.wants(event):
                continue
            batch = self._batches.get(watcher)
            if batch is None:
                batch = self._batches[watcher] = EventBatch()
            if batch.more_revision:
                continue
            if watcher in self._taken:
                self._taken.remove(watcher)
                batch = self._batches[watcher] = batch.copy()
            if batch.admits(event.mod_revision, self._batch_revisions_max):
                if shared is None:
                    shared = WatchEvent(event)
                batch.add(shared)
            else:
                self._unfilled_count -= 1
        return 0 if shared is None else len(shared.encoded)


def _wanted_by(watcher: Watcher) -> _Wanted:
    """Return the fields that determine which events a watcher receives."""
    return (
        watcher.key,
        watcher.range_end,
        watcher.min_revision,
        watcher.no_put,
        watcher.no_delete,
    )
