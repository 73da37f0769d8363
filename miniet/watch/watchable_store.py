"""`WatchableStore`: passes each change to its watchers, now or when there is room.

Source: etcd v3.4.9 mvcc/watchable_store.go.
"""

from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from random import Random
from typing import Final

from miniet.clock import Clock
from miniet.deprecated import warn
from miniet.mvcc import CompactedError, Event, FutureRevisionError, RangeQuery, Store
from miniet.releases import BASE_RELEASE, Release
from miniet.steps import Steps, cost, drain, finish, step_items
from miniet.watch.catch_up import CatchUp
from miniet.watch.event_batch import WATCHERS_PER_ITEM, EventBatch, WatchEvent
from miniet.watch.outbox import Outbox
from miniet.watch.statistics import WatchStatistics
from miniet.watch.tick_schedule import TickSchedule
from miniet.watch.undelivered import Undelivered, exceeds_step
from miniet.watch.watch_stream import WatchStream
from miniet.watch.watcher import Watcher, WatcherChange, WatcherState
from miniet.watch.watcher_group import WatcherGroup, Watchers
from miniet.watch.watcher_places import WatcherPlaces

# With this many waiting control answers, a stream accepts no more requests. The control
# channel in etcd has the same size.
_CONTROLS_MAX: Final = 16

# Limits of one pass over history. 2,000 events take about 15 ms and are still two full
# batches. The byte limit bounds the memory of a pass, whatever the size of the values.
_PASS_EVENTS_MAX: Final = 2_000
_PASS_BYTES_MAX: Final = 16 * 1024 * 1024
# Each watcher adds to the time of a pass, and so allows it this many more events.
_PASS_EVENTS_PER_WATCHER: Final = 8
# While watchers are unsynced, writing an event costs this many times the step items of
# reading it. So the passes over history outrun the writes.
_CATCH_UP_LEAD: Final = 4
# Adding this many events to batches takes about as long as a pass.
_LATE_WORK_MAX: Final = 32_000


class WatchableStore:
    """All watchers of a store and their streams.

    The store calls `notify` at the end of each transaction that changed something. The
    driver runs `unsynced_steps` and the other `step_` methods. None of them waits or
    fails because of a slow stream. `on_output` callbacks must not call this object.

    Args:
        store: source of the history; `notify` becomes its `on_changes`.
        rng: for the jitter of progress ticks and the balance of interval trees.
        release: has the rules for progress requests and negative start revisions.
        buffer_responses_max: most responses that may wait in one stream.
        watch_batch_revisions_max: most distinct revisions in one response of history.
        watchers_per_sync_max: most unsynced watchers served in one pass.
        fragment_bytes: size from which a response is split, if the client wants that.
        progress_interval_s: shortest time between two progress ticks of a stream.
        pass_events_max, pass_bytes_max: limits of one pass over history; a pass for
            many watchers may read more events.

    Memory: watchers and their places; streams; every event that is still to be sent
    (`statistics().held_event_bytes`).
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        rng: Random,
        release: Release = BASE_RELEASE,
        *,
        buffer_responses_max: int = 128,
        watch_batch_revisions_max: int = 1000,
        watchers_per_sync_max: int = 16_384,
        fragment_bytes: int = 2_097_152,
        progress_interval_s: float = 600.0,
        pass_events_max: int = _PASS_EVENTS_MAX,
        pass_bytes_max: int = _PASS_BYTES_MAX,
    ) -> None:
        self._store = store
        self._clock = clock
        self._rng = rng
        self._release = release
        self._buffer_responses_max = buffer_responses_max
        self._watch_batch_revisions_max = watch_batch_revisions_max
        self._watchers_per_sync_max = watchers_per_sync_max
        self._fragment_bytes = fragment_bytes
        self._progress_interval_s = progress_interval_s
        self._pass_events_max = pass_events_max
        self._pass_bytes_max = pass_bytes_max
        self._undelivered = Undelivered()
        self._places = WatcherPlaces(rng, self._undelivered)
        self._ticks = TickSchedule()
        # Revision of the last change passed to the synced watchers, 0 for none.
        # Watchers that became synced later have a `min_revision` above it.
        self._told_revision = 0
        # Watchers that became synced during `_prepare_steps`; None at other times.
        self._latecomers: Watchers | None = None
        # Step items that the writes owe; see `take_cost`.
        self._cost = 0
        # Where the next pass over history begins; see `_first_revision`.
        self._is_nearest_next = False
        store.on_changes = self.notify
        store.prepare_changes = self._prepare_steps

    def __repr__(self) -> str:
        return (
            f"WatchableStore({len(self._ticks)} streams, {len(self._places.synced)}"
            f" synced, {self._places.unsynced_count} unsynced,"
            f" {self._places.victim_count} victims)"
        )

    @property
    def current_revision(self) -> int:
        """Current revision of the store, for response headers."""
        return self._store.current_revision

    @property
    def has_unsynced(self) -> bool:
        """Whether `unsynced_steps` has work."""
        return bool(self._places.unsynced)

    @property
    def has_victims(self) -> bool:
        """Whether there are victims."""
        return bool(self._places.victims)

    @property
    def can_resume_victims(self) -> bool:
        """Whether a stream with victims has room again: `step_victims` has work."""
        return bool(self._places.resumable)

    @property
    def has_backlog(self) -> bool:
        """Whether `step_backlog` has work."""
        return bool(self._undelivered.backlog)

    @property
    def places(self) -> WatcherPlaces:
        """The synced watchers, unsynced watchers and victims; do not change them."""
        return self._places

    # Streams

    def streams(self) -> list[WatchStream]:
        """Return the open streams, oldest first."""
        return list(self._ticks)

    def new_stream(self, on_output: Callable[[], None]) -> WatchStream:
        """Open a stream.

        Args:
            on_output: called when an empty stream gets a response to send. Then take
                responses until none is left, and wait for the next call.
        """
        outbox = Outbox(
            self._undelivered,
            on_output,
            responses_max=self._buffer_responses_max,
            controls_max=_CONTROLS_MAX,
        )
        # A random part keeps streams that were opened together from always ticking at
        # the same time.
        jitter_s = self._rng.uniform(0, self._progress_interval_s / 10)
        stream = WatchStream(
            self,
            outbox,
            self._release,
            fragment_bytes=self._fragment_bytes,
            tick_interval_s=self._progress_interval_s + jitter_s,
        )
        self._ticks.add(stream, self._clock.monotonic_s())
        return stream

    def remove_stream(self, stream: WatchStream) -> None:
        """Remove a closed stream; called by its `close`."""
        self._ticks.remove(stream)

    def add_watcher(self, watcher: Watcher) -> None:
        """Add a new watcher; called by its stream."""
        watcher.min_revision = watcher.start_revision or self.current_revision + 1
        self._settle(watcher)

    def remove_watchers(self, watchers: Iterable[Watcher]) -> None:
        """Remove watchers in any state; called by their stream."""
        for watcher in watchers:
            self._move(watcher, WatcherChange.CANCEL)

    # Changes as they happen

    def notify(self, revision: int, events: list[Event]) -> None:
        """Pass the changes of one transaction to the synced watchers of their keys.

        Each watcher gets one response with its events of this revision. A watcher whose
        stream is full becomes a victim and keeps its batch.

        Args:
            revision: main revision of the transaction, now current in the store.
            events: events in the order of the changes; encoded once each, not kept.
        """
        self._told_revision = revision
        if self._places.unsynced:
            self._cost += sum(map(self._lead_cost, events))
        if not self._places.synced:
            return
        if len(events) == 1:
            self._send_batches(events[0].mod_revision, self._shared_batch(events[0]))
            return
        batches: dict[Watcher, EventBatch] = {}
        for event in events:
            _add_to_batches(event, self._places.synced, batches)
        self._deliver(revision, batches, len(events))

    def _shared_batch(self, event: Event) -> dict[Watcher, EventBatch]:
        """Give the same batch to all watchers of a revision's only event."""
        watchers = self._places.synced.watchers_of(event.key)
        if not watchers:
            return {}
        batch = EventBatch()
        batch.add(WatchEvent(event))
        return {watcher: batch for watcher in watchers if watcher.wants(event)}

    def _send_batches(self, revision: int, batches: dict[Watcher, EventBatch]) -> None:
        waiting, synced = self._undelivered, WatcherState.SYNCED
        count, size = waiting.pending_event_count, waiting.pending_event_bytes
        for watcher, batch in batches.items():
            if watcher.state is not synced:  # it left since `_prepare_steps`
                continue
            if not watcher.send(revision, batch):
                watcher.min_revision = revision + 1
                self._move(watcher, WatcherChange.NO_ROOM, batch)
            if watcher.outbox.is_half_full:
                self._cost = step_items()
        count = (waiting.pending_event_count - count) // WATCHERS_PER_ITEM
        self._cost += cost(count, waiting.pending_event_bytes - size)

    def take_cost(self) -> int:
        """Return the step items that watchers have added to writes since the last call.

        etcd sends and catches up while it applies entries; miniet does so between two
        steps of applying. So a step must end sooner if the watchers have more to
        receive or to catch up on, and immediately if an outbox is half full.
        """
        items, self._cost = self._cost, 0
        return items

    def _prepare_steps(
        self, revision: int, events: Iterable[Event]
    ) -> Steps[Callable[[], None]]:
        """Do the work of `notify` in steps; see `Store.prepare_changes`."""
        places, event_count = self._places, 0
        batches: dict[Watcher, EventBatch] = {}
        self._latecomers = {}
        if places.synced or places.unsynced:
            for event in events:
                event_count += 1
                watcher_count = _add_to_batches(event, places.synced, batches)
                yield 1 + watcher_count // WATCHERS_PER_ITEM + self._lead_cost(event)
        return partial(self._deliver, revision, batches, event_count)

    def _lead_cost(self, event: Event) -> int:
        return _CATCH_UP_LEAD * cost(1, len(event.kv)) if self._places.unsynced else 0

    def _deliver(
        self, revision: int, batches: dict[Watcher, EventBatch], event_count: int
    ) -> None:
        """Send prepared batches.

        Those of latecomers are incomplete, so the revision is read again for them. If
        that would take too long, they become unsynced instead.
        """
        self._told_revision = revision
        late = [w for w in self._latecomers or () if w.state is WatcherState.SYNCED]
        self._latecomers = None
        if event_count * (WATCHERS_PER_ITEM + len(late)) > _LATE_WORK_MAX:
            for watcher in late:
                self._move(watcher, WatcherChange.BEHIND)
        elif late:
            group = WatcherGroup(self._rng)
            for watcher in late:
                batches.pop(watcher, None)
                group.add(watcher)
            for event in self._store.read_events(revision, revision):
                _add_to_batches(event, group, batches)
        self._undelivered.defers = exceeds_step(sum(map(len, batches.values())))
        self._send_batches(revision, batches)
        self._undelivered.defers = False

    # Steps

    def step_unsynced(self) -> bool:
        """Run `unsynced_steps` without interruption."""
        return finish(self.unsynced_steps())

    def unsynced_steps(self) -> Steps[bool]:
        """Read one window of history for the unsynced watchers, inside a `Store.pin`.

        Returns:
            True if this pass made progress and unsynced watchers remain: run another.
        """
        unsynced = self._places.unsynced
        if not unsynced:
            return False
        count = len(unsynced)
        reading: list[Watcher] = []
        for chosen in drain(list(islice(unsynced, self._watchers_per_sync_max))):
            reading += self._dismiss(chosen)
            yield len(chosen)
        if reading:
            yield from self._catch_up(reading)
        return bool(reading or len(unsynced) < count) and self.has_unsynced

    def _dismiss(self, chosen: list[Watcher]) -> list[Watcher]:
        """Move on watchers that are compacted or up to date; return the others."""
        compact_revision = self._store.compact_revision
        keeps_deletes = self._store.keeps_deletes
        others: list[Watcher] = []
        for watcher in chosen:
            if watcher not in self._places.unsynced:  # canceled since it was chosen
                continue
            if watcher.is_compacted(compact_revision, keeps_deletes):
                told = watcher.send(0, None, compact_revision=compact_revision)
                if told:
                    self._move(watcher, WatcherChange.COMPACTED)
                else:
                    self._places.park(watcher)
            elif watcher.min_revision > self.current_revision:
                self._settle(watcher)
            else:
                others.append(watcher)
        return others

    def _catch_up(self, chosen: list[Watcher]) -> Steps[None]:
        """Read one window of history and send its events to the chosen watchers.

        Writes continue between the steps. The pass reads them as well, right before it
        serves a watcher: otherwise, no watcher of a long pass would become synced.
        """
        unread = self._first_revision(chosen)
        ahead = [watcher for watcher in chosen if watcher.min_revision >= unread]
        more_events = _PASS_EVENTS_PER_WATCHER * (len(chosen) - 1)
        catch_up = CatchUp(
            self._rng,
            batch_revisions_max=self._watch_batch_revisions_max,
            events_max=self._pass_events_max + more_events,
            bytes_max=self._pass_bytes_max,
        )
        for watcher in reversed(ahead):
            catch_up.add(watcher)
            yield 1
        for watcher in ahead:
            while unread <= (current := self.current_revision) and not catch_up.is_full:
                history = self._store.read_events(unread, current)
                unread = yield from catch_up.read_steps(history, current)
            batch = catch_up.take_batch(watcher)
            if watcher.min_revision < unread and watcher in self._places.unsynced:
                if batch:
                    batch.history_end = current
                watcher.min_revision = (batch and batch.more_revision) or unread
                if batch and not watcher.send(current, batch):
                    self._move(watcher, WatcherChange.NO_ROOM, batch)
                else:
                    self._settle(watcher)
                if watcher.outbox.is_half_full:
                    self._cost = step_items()
            yield 1 + len(batch or ()) // WATCHERS_PER_ITEM

    def _first_revision(self, chosen: list[Watcher]) -> int:
        """Return where a pass begins. (etcd reads from the lowest revision to the end.)

        Every other pass serves the watcher that has been unsynced longest, so each
        watcher finishes, however many new ones come. The passes in between serve the
        watcher that is nearest to the end, so a short gap need not wait for a long one.
        """
        is_nearest = self._is_nearest_next
        self._is_nearest_next = not is_nearest
        if is_nearest:
            return max(watcher.min_revision for watcher in chosen)
        return chosen[0].min_revision

    def step_victims(self) -> bool:
        """Try again to put the batches of victims into their outboxes.

        It visits only the streams that were read since the last call.

        Returns:
            True if this call made progress and victims remain: call again at once.
        """
        moved = False
        for outbox in self._places.take_resumable():
            batches = self._places.victims[outbox]
            for watcher, batch in list(islice(batches.items(), outbox.room_count)):
                watcher.send(watcher.min_revision - 1, batch)
                self._settle(watcher)
                moved = True
        return moved and self.has_victims

    def step_backlog(self) -> None:
        """Count or free part of a very large batch; call this while `has_backlog`."""
        self._undelivered.step_backlog()

    def step_progress(self) -> None:
        """Send the progress ticks that are due. Cost: O(1) if none is due."""
        for stream in self._ticks.take_due(self._clock.monotonic_s()):
            stream.tick_progress()

    def reset(self) -> None:
        """Adapt the watchers when a leader's snapshot replaces the store's content.

        Call this just before or just after `Store.restore`. Synced watchers become
        unsynced and continue after the last revision that they got. Other watchers do
        not change.
        """
        for watcher in list(self._places.synced):
            watcher.min_revision = max(watcher.min_revision, self._told_revision + 1)
            self._move(watcher, WatcherChange.STORE_REPLACED)
        self._told_revision = 0
        self._undelivered.previous_pairs.clear()

    # For streams, when they send

    def previous_pair(self, event: WatchEvent, is_shared: bool = False) -> bytes | None:
        """Return the pair before the event; None if there was none, or if compacted.

        Args:
            is_shared: the event still waits for other watchers, so cache the result.
        """
        if event.create_revision == event.mod_revision or event.mod_revision < 2:
            return None
        key, revision = event.key, event.mod_revision - 1
        cache, store = self._undelivered.previous_pairs, self._store
        if revision >= store.compact_revision and (pair := cache.get(key, revision)):
            return pair
        try:
            pairs = store.read().range(RangeQuery(key=key, revision=revision)).kvs
        except (CompactedError, FutureRevisionError):
            # FutureRevisionError: the store was emptied for a leader's snapshot.
            return None
        pair = bytes(pairs[0]) if pairs else None
        if pair and is_shared:
            cache.add(key, revision, pair)
        return pair

    # Places of watchers

    def _settle(self, watcher: Watcher) -> None:
        """Make a watcher synced or unsynced, by the revision that it needs next."""
        if watcher.min_revision > self.current_revision:
            self._move(watcher, WatcherChange.CAUGHT_UP)
            if self._latecomers is not None:
                self._latecomers[watcher] = None
        else:
            self._move(watcher, WatcherChange.BEHIND)

    def _move(
        self, watcher: Watcher, change: WatcherChange, batch: EventBatch | None = None
    ) -> None:
        """Change a watcher's state; send a progress answer that waited for it."""
        self._places.move(watcher, change, batch)
        watcher.outbox.answer_progress(self.current_revision)

    # Deprecated

    def collect(self) -> None:
        """Do nothing: each revision is sent as it happens."""
        warn("WatchableStore.collect", "remove the call")

    def flush(self) -> None:
        """Do nothing: each revision is sent as it happens."""
        warn("WatchableStore.flush", "remove the call")

    # Accounts

    def statistics(self) -> WatchStatistics:
        """Return the current counts. Cost: O(1)."""
        places, waiting = self._places, self._undelivered
        synced, unsynced = len(places.synced), places.unsynced_count
        slow = unsynced + places.victim_count
        return WatchStatistics(
            stream_count=len(self._ticks),
            watcher_count=synced + slow,
            range_watcher_count=places.range_watcher_count,
            watched_key_count=places.synced.key_count,
            watcher_key_bytes=places.key_bytes,
            synced_count=synced,
            unsynced_count=unsynced,
            victim_count=places.victim_count,
            slow_watcher_count=slow,
            compacted_count=places.compacted_count,
            pending_control_count=waiting.control_count,
            pending_response_count=waiting.response_count,
            pending_event_count=waiting.pending_event_count,
            pending_event_bytes=waiting.pending_event_bytes,
            victim_event_count=waiting.victim_event_count,
            victim_event_bytes=waiting.victim_event_bytes,
            held_event_count=waiting.held_event_count,
            held_event_bytes=waiting.held_event_bytes,
            events_total=waiting.events_total,
        )


def _add_to_batches(
    event: Event, group: WatcherGroup, batches: dict[Watcher, EventBatch]
) -> int:
    """Add an event to the batches of a group's watchers; return how many watch it."""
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
