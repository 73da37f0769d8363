"""`WatcherPlaces`: the synced watchers, the unsynced watchers and the victims."""

from collections.abc import Iterator
from itertools import chain
from random import Random

from miniet.errors import InvariantError
from miniet.watch.event_batch import EventBatch
from miniet.watch.outbox import Outbox
from miniet.watch.undelivered import Undelivered
from miniet.watch.watcher import Batches, Watcher, WatcherChange, WatcherState
from miniet.watch.watcher_group import WatcherGroup, Watchers


class WatcherPlaces:
    """Keeps each watcher in the collection for its state.

    Only `move` changes a watcher's state. Other classes may read the following fields,
    but not change them.

    synced: watchers that can be found by the key of an event.
    unsynced: watchers in the order in which they became unsynced.
    parked: for each full outbox, unsynced watchers that are only waiting to report a
        compaction. They return to `unsynced` when the outbox has room.
    victims: for each outbox, its victims with the batches they keep. One check for room
        in an outbox covers all its victims.
    resumable: outboxes with victims that have gained room since the last
        `take_resumable`.
    """

    __slots__ = (
        "_undelivered",
        "closed_total",
        "compacted_count",
        "key_bytes",
        "parked",
        "range_watcher_count",
        "resumable",
        "synced",
        "unsynced",
        "unsynced_count",
        "victim_count",
        "victims",
        "watcher_count",
    )

    def __init__(self, rng: Random, undelivered: Undelivered) -> None:
        self._undelivered = undelivered
        self.synced = WatcherGroup(rng)
        self.unsynced: Watchers = {}
        self.victims: dict[Outbox, Batches] = {}
        self.parked: dict[Outbox, Watchers] = {}
        self.resumable: dict[Outbox, None] = {}
        self.unsynced_count = 0  # includes the parked watchers
        self.victim_count = 0
        self.watcher_count = 0  # includes the compacted watchers
        self.closed_total = 0
        # Watchers whose history is compacted, and whose clients have not canceled them.
        self.compacted_count = 0
        # Number of range watchers, and total length of all watchers' keys and range
        # ends. Both exclude compacted watchers.
        self.range_watcher_count = 0
        self.key_bytes = 0

    def __repr__(self) -> str:
        return (
            f"WatcherPlaces({len(self.synced)} synced, {self.unsynced_count} unsynced,"
            f" {self.victim_count} victims)"
        )

    def move(
        self, watcher: Watcher, change: WatcherChange, batch: EventBatch | None = None
    ) -> None:
        """Change a watcher's state, and move it to the collection for that state.

        Args:
            batch: the batch that the watcher keeps, if it becomes a victim.
        Raises:
            WatcherStateError: `TRANSITIONS` does not allow this change.
        """
        if change is WatcherChange.BEHIND and watcher in self.unsynced:
            return  # it keeps its place in the order
        self._leave(watcher)
        watcher.change(change)
        self._enter(watcher, batch)

    def park(self, watcher: Watcher) -> None:
        """Exclude an unsynced watcher from passes until its full outbox has room."""
        del self.unsynced[watcher]
        self.parked.setdefault(watcher.outbox, {})[watcher] = None
        watcher.outbox.on_room = self._got_room

    def all_unsynced(self) -> Iterator[Watcher]:
        """Iterate over the unsynced watchers, including the parked ones."""
        return chain(self.unsynced, chain.from_iterable(self.parked.values()))

    def take_resumable(self) -> list[Outbox]:
        """Return the outboxes that have room again for their victims' batches.

        This empties `resumable`, so the caller must queue those batches.
        """
        outboxes = list(self.resumable)
        self.resumable.clear()
        for outbox in outboxes:
            outbox.on_room = self._got_room  # for the victims that will not fit
        return outboxes

    def _got_room(self, outbox: Outbox) -> None:
        self.unsynced.update(self.parked.pop(outbox, {}))
        if outbox in self.victims:
            self.resumable[outbox] = None

    def _leave(self, watcher: Watcher) -> None:
        state = watcher.state
        if state is WatcherState.NEW:
            self.watcher_count += 1
            return
        if state is WatcherState.COMPACTED:
            self.compacted_count -= 1
            return
        self._count(watcher, -1)
        if state is WatcherState.SYNCED:
            self.synced.remove(watcher)
            return
        watcher.outbox.behind_count -= 1
        if state is WatcherState.UNSYNCED:
            self._take_unsynced(watcher)
        else:
            self._take_victim(watcher)

    def _enter(self, watcher: Watcher, batch: EventBatch | None) -> None:
        state = watcher.state
        if state is WatcherState.CANCELED:
            self.watcher_count -= 1
            self.closed_total += 1
            return
        if state is WatcherState.COMPACTED:
            self.compacted_count += 1
            return
        self._count(watcher, 1)
        if state is WatcherState.SYNCED:
            self.synced.add(watcher)
            return
        watcher.outbox.behind_count += 1
        if state is WatcherState.UNSYNCED:
            self.unsynced[watcher] = None
            self.unsynced_count += 1
        else:
            self._add_victim(watcher, batch)

    def _take_unsynced(self, watcher: Watcher) -> None:
        self.unsynced_count -= 1
        if watcher in self.unsynced:
            del self.unsynced[watcher]
            return
        parked = self.parked[watcher.outbox]
        del parked[watcher]
        if not parked:
            del self.parked[watcher.outbox]

    def _add_victim(self, watcher: Watcher, batch: EventBatch | None) -> None:
        if batch is None:
            raise InvariantError(f"{watcher!r} became a victim without an event batch")
        self.victims.setdefault(watcher.outbox, {})[watcher] = batch
        watcher.outbox.on_room = self._got_room
        self.victim_count += 1
        self._undelivered.enter_victims(batch)

    def _take_victim(self, watcher: Watcher) -> None:
        batches = self.victims[watcher.outbox]
        self._undelivered.leave_victims(batches.pop(watcher))
        self.victim_count -= 1
        if not batches:
            del self.victims[watcher.outbox]
            self.resumable.pop(watcher.outbox, None)

    def _count(self, watcher: Watcher, step: int) -> None:
        self.key_bytes += step * (len(watcher.key) + len(watcher.range_end))
        if watcher.range_end:
            self.range_watcher_count += step
