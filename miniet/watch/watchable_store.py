"""`WatchableStore`: passes each change to its watchers, now or when there is room.

A *watcher* follows a key or a range. Its *events* contain the values, and wait for the
client in the *outbox* of its gRPC stream. The watchers of a stream share that queue. It
holds 128 responses of any size, each with one *batch* of events. A watcher is

    synced      up to date: each write puts its events into the outbox
    a victim    the outbox was full: it keeps that one batch, and writes skip it
    unsynced    behind: its next events must be read from the backend

A client watches one key, and stops reading when the store is at revision 100. Then the
key gets 200 puts of 1 MiB. (The connection's buffers, left out here, take a few more.)

    After                 State      Outbox    Kept   Only in backend   Events on heap
    puts 101-228          synced     101-228                            128 MiB
    put 229               victim     101-228   229                      129 MiB
    puts 230-300          victim     101-228   229    230-300           129 MiB
    the client reads 128  unsynced   229              230-300             1 MiB
    catching up           synced     229-300                             72 MiB

No write waits for this client, and no timeout ends its watch. Its events stay on the
heap until it reads them or the stream closes. Watchers of the same write share them.

Compaction does not wait for watchers either, and frees nothing on this heap. With a
compaction after the third row, the client still gets 101-229, but then the watch ends:

    compact(300)          victim     101-228   229    300               129 MiB
    the client reads 128  unsynced   229              300                 1 MiB
    catching up           compacted  229, "canceled: compacted at 300"    1 MiB

Source: etcd v3.4.9 mvcc/watchable_store.go. `notify` has the same name there,
`step_victims` is `moveVictims`, and `unsynced_steps` is `syncWatchers`.
"""

from collections.abc import Iterable
from itertools import islice
from random import Random

from miniet.clock import Clock
from miniet.common.steps import Steps, drain, finish
from miniet.mvcc import Event, Store
from miniet.releases import WATCH_BATCH_REVISIONS, Release
from miniet.watch.event_batch import WATCHERS_PER_ITEM, EventBatch
from miniet.watch.matching import Latecomers, batches_for
from miniet.watch.passes import PASS_BYTES_MAX, PASS_EVENTS_MAX, Passes
from miniet.watch.registry import WatchRegistry
from miniet.watch.watcher import Batches, Watcher, WatcherChange, WatcherState


class WatchableStore(WatchRegistry):
    """The watchers of a store; the base class has their streams and the counts.

    The store calls `notify` after each transaction that changed something. The server
    runs `step_victims` when a client has read, and `unsynced_steps` while watchers are
    unsynced. None of them waits or fails because of a slow stream.

    The watchers are in etcd's three groups. Read them, but do not change them:

    synced: the up-to-date watchers, indexed by the keys that they watch.
    unsynced: the watchers that must read history, as the keys of a dict. A compacted
        watcher is left out while its cancellation waits for room in the outbox.
    victims: for each outbox with victims, a dict from each victim to its batch.

    Three helpers keep each step of the server short. Skip them on a first reading:

    _costs: counts the work that watchers add to writes, so that the server can yield.
    _passes: chooses the unsynced watchers and the revisions that one pass reads.
    _latecomers: serves the watchers that become synced in the middle of a large txn.

    Args:
        store: source of the history; `notify` becomes its `on_changes`.
        rng: for the jitter of progress ticks and the balance of interval trees.
        release: has the rules for progress requests and negative start revisions.
        buffer_responses_max: most responses that may wait in one stream; by default
            the release's: 128, or 1,024 up to etcd 3.4.9.
        watch_batch_revisions_max: most distinct revisions in one response of history.
        watchers_per_sync_max: most unsynced watchers served in one pass.
        fragment_bytes: size from which a response is split, if the client wants that.
        progress_interval_s: shortest time between two progress ticks of a stream.
        pass_events_max, pass_bytes_max: limits of one pass over history; a pass for
            many watchers may read more events.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        rng: Random,
        release: Release,
        *,
        buffer_responses_max: int | None = None,
        watch_batch_revisions_max: int = WATCH_BATCH_REVISIONS,
        watchers_per_sync_max: int = 16_384,
        fragment_bytes: int = 2_097_152,
        progress_interval_s: float = 600.0,
        pass_events_max: int = PASS_EVENTS_MAX,
        pass_bytes_max: int = PASS_BYTES_MAX,
    ) -> None:
        super().__init__(
            store,
            clock,
            rng,
            release,
            buffer_responses_max or release.watch_channel_slots,
            fragment_bytes,
            progress_interval_s,
        )
        self.synced = self._places.synced
        self.unsynced = self._places.unsynced
        self.victims = self._places.victims
        self._passes = Passes(
            rng,
            watchers_per_sync_max,
            watch_batch_revisions_max,
            pass_events_max,
            pass_bytes_max,
        )
        self._latecomers = Latecomers(store, rng, self._places, self._costs, self._send)
        # The last revision passed to the synced watchers, 0 for none; for `reset`.
        self._told_revision = 0
        store.on_changes = self.notify
        store.prepare_changes = self._latecomers.notify_steps

    # Synced watchers

    def notify(self, revision: int, events: list[Event]) -> None:
        """Pass the events of one transaction to the synced watchers of their keys."""
        if len(events) == 1:  # share the event's int object, to save memory
            revision = events[0].mod_revision
        self._costs.add_write(events)
        self._send(revision, batches_for(events, self.synced))

    def _send(self, revision: int, batches: Batches) -> None:
        """Queue one response for each watcher; if it does not fit, make a victim."""
        self._told_revision = revision
        if not batches:
            return
        with self._costs.sending(batches):
            for watcher, batch in batches.items():
                if watcher.state is not WatcherState.SYNCED:
                    continue  # its state changed after the matching
                if not watcher.send(revision, batch):
                    watcher.min_revision = revision + 1
                    self._move(watcher, WatcherChange.NO_ROOM, batch)
                if watcher.outbox.is_half_full:
                    self._costs.end_step()

    # Victims

    def step_victims(self) -> bool:
        """Queue the batches that victims keep, in the outboxes that have room again.

        Returns:
            True if this call made progress and victims remain: call it again.
        """
        moved = False
        for outbox in self._places.take_resumable():
            batches = self.victims[outbox]
            for watcher, batch in list(islice(batches.items(), outbox.room_count)):
                watcher.send(watcher.min_revision - 1, batch)
                self._settle(watcher)
                moved = True
        return moved and self.has_victims

    # Unsynced watchers

    def unsynced_steps(self) -> Steps[bool]:
        """Run one *pass*: read a window of history for the unsynced watchers.

        Call this inside a `Store.pin`, so that no compaction removes the window.

        Returns:
            True if this pass made progress and unsynced watchers remain: run another.
        """
        count = len(self.unsynced)
        behind: list[Watcher] = []
        for chosen in drain(self._passes.choose(self.unsynced)):
            for watcher in chosen:
                if watcher not in self.unsynced:  # canceled since it was chosen
                    continue
                if watcher.is_compacted(
                    self._store.compact_revision, self._store.keeps_deletes
                ):
                    self._cancel_compacted(watcher)
                elif watcher.min_revision > self.current_revision:
                    self._settle(watcher)
                else:
                    behind.append(watcher)
            yield len(chosen)
        if behind:
            yield from self._catch_up(behind)
        return bool(behind or len(self.unsynced) < count) and self.has_unsynced

    def _cancel_compacted(self, watcher: Watcher) -> None:
        """Cancel a watcher whose next events have been compacted.

        If the outbox is full, the cancellation waits until the client reads.
        """
        if watcher.send_notice(0, compact_revision=self._store.compact_revision):
            self._move(watcher, WatcherChange.COMPACTED)
        else:
            self._places.park(watcher)  # until the client reads

    def _catch_up(self, behind: list[Watcher]) -> Steps[None]:
        """Read events from the backend, and queue one batch for each watcher.

        New writes can be applied whenever this generator yields. So, right before
        serving each watcher, also read the events of those writes. Otherwise, in a long
        pass, every watcher would already be behind again, and none would become synced.
        """
        window, watchers, unread = yield from self._passes.begin_steps(behind)
        for watcher in watchers:
            while unread <= (current := self.current_revision) and not window.is_full:
                history = self._store.read_events(unread, current)
                unread = yield from window.read_steps(history, current)
            batch = window.take_batch(watcher)
            if watcher.min_revision < unread and watcher in self.unsynced:
                if batch:
                    batch.history_end = current
                watcher.min_revision = (batch and batch.more_revision) or unread
                if batch and not watcher.send(current, batch):
                    self._move(watcher, WatcherChange.NO_ROOM, batch)
                else:
                    self._settle(watcher)
                if watcher.outbox.is_half_full:
                    self._costs.end_step()
            yield 1 + len(batch or ()) // WATCHERS_PER_ITEM

    def step_unsynced(self) -> bool:
        """Run one whole catch-up pass without yielding; see `unsynced_steps`."""
        return finish(self.unsynced_steps())

    # Changes of state

    def add_watcher(self, watcher: Watcher) -> None:
        """Add a new watcher; called by its stream."""
        self.drop_lookups()
        watcher.min_revision = watcher.start_revision or self.current_revision + 1
        self._settle(watcher)

    def remove_watchers(self, watchers: Iterable[Watcher]) -> None:
        """Remove watchers in any state; called by their stream."""
        self.drop_lookups()
        for watcher in watchers:
            self._move(watcher, WatcherChange.CANCEL)

    def reset(self) -> None:
        """Adapt the watchers when a leader's snapshot replaces the store's content.

        Call this just before or just after `Store.restore`. Synced watchers become
        unsynced and continue after the last revision that they got. Other watchers do
        not change.
        """
        for watcher in list(self.synced):
            watcher.min_revision = max(watcher.min_revision, self._told_revision + 1)
            self._move(watcher, WatcherChange.STORE_REPLACED)
        self._told_revision = 0
        self._undelivered.previous_pairs.clear()

    def _settle(self, watcher: Watcher) -> None:
        """Make a watcher synced if it has every revision so far, or else unsynced."""
        if watcher.min_revision > self.current_revision:
            self._move(watcher, WatcherChange.CAUGHT_UP)
            self._latecomers.note(watcher)
        else:
            self._move(watcher, WatcherChange.BEHIND)

    def _move(
        self, watcher: Watcher, change: WatcherChange, batch: EventBatch | None = None
    ) -> None:
        """Change a watcher's state; `NO_ROOM` makes it a victim that keeps `batch`."""
        self._places.move(watcher, change, batch)
        watcher.outbox.answer_progress(self.current_revision)  # if one was requested
