"""`WatchRegistry`: the base class of `WatchableStore`, with streams and statistics."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Final, overload

from miniet.clock import Clock
from miniet.common.keys import to_bytes
from miniet.mvcc import CompactedError, FutureRevisionError, RangeQuery, Store
from miniet.releases import Release
from miniet.watch.event_batch import WatchEvent
from miniet.watch.outbox import Outbox
from miniet.watch.statistics import WatchStatistics
from miniet.watch.step_costs import StepCosts
from miniet.watch.tick_schedule import TickSchedule
from miniet.watch.undelivered import Undelivered
from miniet.watch.watch_stream import WatchStream
from miniet.watch.watcher import Watcher
from miniet.watch.watcher_places import WatcherPlaces

# A stream stops accepting requests when this many control responses are queued. etcd's
# control channel has the same size.
_CONTROLS_MAX: Final = 16


class WatchRegistry(ABC):
    """Opens streams, and reports what they hold; it delivers no events.

    The registry behaves like a list of the `Watcher`s of all streams, including
    compacted watchers. `in` and `[]` also take a key or prefix, and find the first
    watcher created for it.
    """

    def __init__(
        self,
        store: Store,
        clock: Clock,
        rng: Random,
        release: Release,
        buffer_responses_max: int,
        fragment_bytes: int,
        progress_interval_s: float,
    ) -> None:
        self._store = store
        self._clock = clock
        self._rng = rng
        self._release = release
        self._buffer_responses_max = buffer_responses_max
        self._fragment_bytes = fragment_bytes
        self._progress_interval_s = progress_interval_s
        self._undelivered = Undelivered()
        self._places = WatcherPlaces(rng, self._undelivered)
        self._costs = StepCosts(self._places, self._undelivered)
        self._ticks = TickSchedule()
        # Filled only by `[]` and `in`, and dropped when a watcher is added or removed.
        self._listed: list[Watcher] | None = None
        self._first_by_key: dict[bytes, Watcher] | None = None

    def __repr__(self) -> str:
        return (
            f"WatchableStore({len(self._ticks)} streams, {len(self._places.synced)}"
            f" synced, {self._places.unsynced_count} unsynced,"
            f" {self._places.victim_count} victims)"
        )

    def __len__(self) -> int:
        return self._places.watcher_count

    def __iter__(self) -> Iterator[Watcher]:
        return iter([each for stream in self._ticks for each in stream.watchers()])

    def __contains__(self, wanted: Watcher | str | bytes) -> bool:
        if isinstance(wanted, Watcher):
            return wanted in self._list()
        return self._watcher_of(wanted) is not None

    @overload
    def __getitem__(self, wanted: int | str | bytes) -> Watcher: ...
    @overload
    def __getitem__(self, wanted: slice) -> list[Watcher]: ...
    def __getitem__(self, wanted: int | slice | str | bytes) -> Watcher | list[Watcher]:
        if isinstance(wanted, int | slice):
            return self._list()[wanted]
        found = self._watcher_of(wanted)
        if found is None:
            raise KeyError(wanted)
        return found

    def _watcher_of(self, key: str | bytes) -> Watcher | None:
        start = to_bytes(key) or b"\x00"  # the empty prefix, as a `Watcher` has it
        if self._first_by_key is None:
            self._first_by_key = {each.key: each for each in reversed(list(self))}
        return self._first_by_key.get(start)

    def _list(self) -> list[Watcher]:
        if self._listed is None:
            self._listed = list(self)
        return self._listed

    def drop_lookups(self) -> None:
        """Free the cached list of watchers and their map by key.

        Indexing the registry, or searching it with `in`, builds them again.
        """
        self._listed = self._first_by_key = None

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

    @property
    def undelivered(self) -> Undelivered:
        """The counts of undelivered events; do not change them."""
        return self._undelivered

    # Streams

    def streams(self) -> list[WatchStream]:
        """Return the open streams, oldest first."""
        return list(self._ticks)

    def new_stream(self, on_output: Callable[[], None]) -> WatchStream:
        """Open a stream.

        Args:
            on_output: called when an empty stream gets a response to send. The caller
                should then take responses until none is left, and wait for the next
                call. The callback must not call this object.
        """
        outbox = Outbox(
            self._undelivered,
            on_output,
            responses_max=self._buffer_responses_max,
            controls_max=_CONTROLS_MAX,
        )
        # Jitter keeps streams that were opened together from always sending their
        # progress notifications at the same time.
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

    @abstractmethod
    def add_watcher(self, watcher: Watcher) -> None:
        """Add a new watcher; called by its stream."""

    @abstractmethod
    def remove_watchers(self, watchers: Iterable[Watcher]) -> None:
        """Remove watchers in any state; called by their stream."""

    def previous_pair(self, event: WatchEvent, is_shared: bool = False) -> bytes | None:
        """Return the event's encoded prev_kv; None if there is none or it is compacted.

        Args:
            is_shared: whether other watchers are still waiting for the event. If so,
                the result is cached.
        """
        if event.create_revision == event.mod_revision or event.mod_revision < 2:
            return None
        key, revision = event.key, event.mod_revision - 1
        cache, store = self._undelivered.previous_pairs, self._store
        if revision >= store.compact_revision and (pair := cache.get(key, revision)):
            return pair
        try:
            pairs = store.read().range(RangeQuery(key=key, revision=revision)).kvs
        except CompactedError, FutureRevisionError:
            # FutureRevisionError: the store was emptied for a leader's snapshot.
            return None
        pair = bytes(pairs[0]) if pairs else None
        # Cache the pair only if events are still undelivered. `is_shared` alone can be
        # out of date, because a very large batch updates its events' `holder_count`
        # late.
        if pair and is_shared and self._undelivered.has_events():
            cache.add(key, revision, pair)
        return pair

    # Steps

    def step_backlog(self) -> None:
        """Do part of the postponed counting or freeing of very large event batches.

        Call this repeatedly while `has_backlog` is true.
        """
        self._undelivered.step_backlog()

    def step_progress(self) -> None:
        """Send the scheduled progress notifications. Cost: O(1) if none is due."""
        for stream in self._ticks.take_due(self._clock.monotonic_s()):
            stream.tick_progress()

    def take_cost(self) -> int:
        """Return and reset the cost that watchers have added to writes.

        The cost is in items of a step's work budget; see `StepCosts`.
        """
        items, self._costs.items = self._costs.items, 0
        return items

    # Statistics

    def statistics(self) -> WatchStatistics:
        """Return the current counts. Cost: O(1)."""
        places, waiting = self._places, self._undelivered
        synced, unsynced = len(places.synced), places.unsynced_count
        slow = unsynced + places.victim_count
        return WatchStatistics(
            stream_count=len(self._ticks),
            watcher_count=places.watcher_count - places.compacted_count,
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
