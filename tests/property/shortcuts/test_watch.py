"""Each watcher gets exactly the model's events, however they are batched or shared."""

from dataclasses import replace
from itertools import groupby
from random import Random

from hypothesis import example, given
from hypothesis import strategies as st

from miniet.common.steps import Work
from miniet.pb import kv_pb2
from miniet.testing.api import Compact, DeleteRange, Put, Watch
from miniet.watch import WatchableStore, WatchCreate, WatchResponse
from miniet.watch.event_batch import WATCHERS_PER_ITEM
from miniet.watch.matching import _LATE_WORK_MAX
from miniet.watch.previous_pairs import BYTES_MAX
from miniet.watch.registry import _CONTROLS_MAX
from miniet.watch.undelivered import _EVENTS_PER_ITEM
from tests.property.machines import effort
from tests.property.shortcuts.histories import (
    ALL_KEYS,
    HISTORIES,
    LEASE_IDS,
    History,
    around,
    txn,
)
from tests.property.shortcuts.member import message, open_member
from tests.support.invariants import check_invariants
from tests.support.settling import pauses, rounds

SMALL_LIMITS = {
    "buffer_responses_max": 3,
    "watch_batch_revisions_max": 4,
    "watchers_per_sync_max": 5,
    "fragment_bytes": 500,
    "pass_events_max": 10,
    "pass_bytes_max": 8000,
}
LIMITS = st.fixed_dictionaries(
    {}, optional={name: st.just(limit) for name, limit in SMALL_LIMITS.items()}
)


def encoded_event(change, previous):
    return kv_pb2.Event(
        type=kv_pb2.Event.DELETE if change.is_deletion else kv_pb2.Event.PUT,
        kv=message(change),
        prev_kv=previous and message(previous),
    ).SerializeToString()


def revision_of(event):
    return kv_pb2.Event.FromString(event).kv.mod_revision


class Watchers:
    """Two streams on a member, and the events that each of their watchers received."""

    def __init__(self, member, **limits):
        self.model = member.model
        self.store = WatchableStore(
            member.store, member.clock, Random(0), member.release, **limits
        )
        self.streams = [self.store.new_stream(lambda: None) for _ in range(2)]
        self.watches, self.received = {}, {}

    def add(self, watch, *, stream=0, fragment=False):
        """Create a watcher and return its ID. Start revision 0 means "from now on"."""
        watch_id = len(self.received) + 1
        request = WatchCreate(**vars(watch), watch_id=watch_id, fragment=fragment)
        self.streams[stream].create(request)
        start = watch.start_revision or self.model.revision + 1
        self.watches[watch_id] = replace(watch, start_revision=start)
        self.received[watch_id] = []
        return watch_id

    def cancel(self, watch_id):
        for stream in self.streams:
            stream.cancel(watch_id)
        del self.watches[watch_id]

    def read(self, stream, limit=10_000):
        is_continued = False
        for response in self.streams[stream].take(limit):
            before, events = self.received[response.watch_id], response.events
            if events:
                assert revision_of(events[-1]) <= response.revision
            if events and before and not is_continued:  # no revision is split
                assert revision_of(before[-1]) < revision_of(events[0])
            before += events
            is_continued = response.fragment
        assert not is_continued

    def expected(self, watch):
        return [encoded_event(*event) for event in self.model.watch(watch).events]

    def check(self):
        """Deliver everything, and compare the events since the last check."""
        for _ in range(1000):
            for stream in (0, 1):
                check_invariants(self.store)  # also frees the large batches just sent
                self.read(stream)
            if not self.store.statistics().slow_watcher_count:
                break
            self.store.step_victims()
            self.store.step_unsynced()
        check_invariants(self.store)
        assert not self.store.statistics().slow_watcher_count
        expected = {each: self.expected(each) for each in set(self.watches.values())}
        for watch_id, watch in self.watches.items():
            assert self.received[watch_id] == expected[watch], watch
            self.received[watch_id] = []
            start = max(watch.start_revision, self.model.revision + 1)
            self.watches[watch_id] = replace(watch, start_revision=start)


def similar_watches(watch):
    """Return `watch` three times, and variants that differ from it in one field."""
    changes = [
        {"no_put": True},
        {"no_delete": True},
        {"prev_kv": True},
        {"range_end": b""},
        {"key": b"\x00"},
        {"start_revision": watch.start_revision + 1},
    ]
    return [watch] * 3 + [replace(watch, **change) for change in changes]


def put_keys(member, keys):
    """Put the keys with different leases, in transactions of 128 at most."""
    puts = [Put(key, b"%d" % n, (0, *LEASE_IDS)[n % 4]) for n, key in enumerate(keys)]
    member.apply(*(txn(puts[n : n + 128]) for n in range(0, len(puts), 128)))


@effort(3)
@given(HISTORIES, LIMITS)
@example(History(seed=1, step_items=1), SMALL_LIMITS)
def test_live_watchers_match_the_model(history, limits):
    """Stream 0 keeps up, and stream 1 is slow. Watchers come and go.

    Shortcuts:
        watch/matching (2 events): watchers share one batch, or events are matched to
            watchers in steps.
        watch/watcher_group (2 watchers of a key): the watchers are stored in a set.
        watch/outbox (128 responses): the watchers of a full stream become victims.
        watch/step_costs (16 steps): many small batches are counted in later steps.
        watch/watch_stream (step size): events are encoded in batches.
        watch/event_batch (128 bytes): the key follows varints of several bytes.
    """
    with open_member(history) as member:
        rng, watchers = member.rng, Watchers(member, **limits)
        for watch in similar_watches(Watch(history.keys[1], b"\x00", 2)):
            watchers.add(watch, stream=rng.randrange(2), fragment=rng.random() < 0.5)
        for request in member.requests:
            if isinstance(request, Compact):
                watchers.check()
            work = Work(member.apply_steps(request))
            for _ in pauses(work, "the write"):
                watchers.read(0)
                watchers.store.step_victims()
            watchers.read(0)
            watchers.store.step_backlog()
            if rng.random() < 0.1:
                watchers.read(1, limit=2)
                watchers.store.step_victims()
                watchers.store.step_unsynced()
            if rng.random() < 0.05:
                watchers.cancel(rng.choice(list(watchers.watches)))
                watchers.add(Watch(*history.some_range(rng), 0, prev_kv=True))
        watchers.check()


@effort(3)
@given(HISTORIES, LIMITS)
@example(History(step_items=1), SMALL_LIMITS)
@example(History(step_items=1), {"watch_batch_revisions_max": 20})
@example(History(step_items=8), {})
def test_watchers_that_catch_up_together_match_the_model(history, limits):
    """Write during a catch-up pass, which extends batches that watchers share.

    Shortcuts:
        watch/catch_up (2 equal watchers): a shared batch, copied on write.
        watch/passes (16,384 watchers): watchers wait for a later pass.
    """
    with open_member(history) as member:
        member.apply_history()
        rng, watchers = member.rng, Watchers(member, **limits)
        oldest, recent = member.model.compact_revision + 1, member.model.revision - 3
        watches = similar_watches(Watch(history.keys[1], b"\x00", oldest))
        watches += [Watch(*ALL_KEYS, recent)] * 3
        rng.shuffle(watches)
        for watch in watches:
            watchers.add(watch, stream=rng.randrange(2), fragment=rng.random() < 0.5)
        work, waiting = Work(watchers.store.unsynced_steps()), len(watches)
        for _ in pauses(work, "the pass over the history"):
            if watchers.store.statistics().unsynced_count < waiting:
                waiting = watchers.store.statistics().unsynced_count
                put_keys(member, rng.sample(history.keys, 2))
        watchers.check()


@effort(3)
@given(HISTORIES, st.integers(1, 12), st.integers(1, 30), st.integers(1, 9000))
@example(History(), 3, 1000, 1 << 20)
@example(History(), 1000, 3, 1 << 20)
@example(History(), 1000, 1000, 300)
def test_catch_up_batch_ends_with_the_revision_that_reaches_its_size_limit(
    history, revisions_max, events_max, bytes_max
):
    """Shortcuts:

    watch/passes (PASS_EVENTS_MAX): a pass ends early.
    watch/passes (PASS_BYTES_MAX): a pass ends early.
    watch/event_batch (1,000 revisions): a batch is full.
    """
    with open_member(history) as member:
        member.apply_history()
        watchers = Watchers(
            member,
            watch_batch_revisions_max=revisions_max,
            pass_events_max=events_max,
            pass_bytes_max=bytes_max,
        )
        watch = Watch(*ALL_KEYS, member.model.compact_revision + 1)
        expected = [[]]
        for _, events in groupby(watchers.expected(watch), revision_of):
            batch = expected[-1]
            if (
                len(set(map(revision_of, batch))) >= revisions_max
                or len(batch) >= events_max
                or sum(map(len, batch)) >= bytes_max
            ):
                expected.append([])
            expected[-1] += events
        watchers.add(watch)
        watchers.read(0)
        for batch in expected:
            watchers.store.step_unsynced()
            assert [each.events for each in watchers.streams[0].take(2)] == [batch]
        assert watchers.store.statistics().synced_count == 1


LATE_COUNT_MAX = _LATE_WORK_MAX // 250 - WATCHERS_PER_ITEM
"""The most watchers that can be created during a txn of 250 events and stay synced.

The txn's events are read again for them.
"""


@effort(3)
@given(event_count=st.integers(4, 40), late_count=st.integers(1, 12))
@example(event_count=250, late_count=LATE_COUNT_MAX)
@example(event_count=250, late_count=LATE_COUNT_MAX + 1)
def test_watchers_created_during_a_txn_get_all_its_events(event_count, late_count):
    """Shortcuts:

    watch/matching (_LATE_WORK_MAX): the txn's events are read again for the new
        watchers, or those watchers become unsynced.
    """
    history = History(key_count=event_count)
    first, *others = history.keys
    with open_member(history) as member:
        put_keys(member, history.keys)
        member.apply(Compact(member.model.revision))
        watchers = Watchers(member)
        watchers.add(Watch(*ALL_KEYS, 0))
        request = txn([Put(first, b"v", LEASE_IDS[0]), DeleteRange(others[0], b"\x00")])
        steps = member.apply_steps(request)
        for _ in range(3):  # the deletion, then two events
            next(steps)
        late = similar_watches(Watch(first, b"\x00", member.model.revision + 1))
        late += [Watch(others[0], b"", 0)] * late_count
        for watch in late[:late_count]:
            watchers.add(watch, stream=1)
        watchers.cancel(watchers.add(Watch(*ALL_KEYS, 0)))
        list(steps)
        is_too_long = late_count > LATE_COUNT_MAX
        assert watchers.store.statistics().unsynced_count == late_count * is_too_long
        member.apply(Put(first, b"next"))
        watchers.check()


@effort(3)
@given(st.sampled_from(around(_CONTROLS_MAX)))
def test_watch_created_responses_are_not_lost_when_their_queue_is_full(count):
    """Shortcuts:

    watch/registry (_CONTROLS_MAX): the stream stops accepting requests.
    """
    with open_member(History()) as member:
        watchers = Watchers(member, buffer_responses_max=1)
        stream = watchers.streams[0]
        watch_ids = [watchers.add(Watch(*ALL_KEYS, 0)) for _ in range(count)]
        assert stream.accepts_requests == (count < _CONTROLS_MAX)
        member.apply(Put(b"k", b"v", LEASE_IDS[0]), DeleteRange(b"k"))
        assert [each.watch_id for each in stream.take(count)] == watch_ids
        assert stream.accepts_requests
        watchers.check()


@effort(2)
@given(room=st.integers(1, 3), count=st.integers(1, 6))
@example(room=2, count=5)
def test_compaction_notices_wait_for_space_in_the_stream_buffer(room, count):
    """Shortcuts:

    watch/watcher_places (128 responses): compacted watchers wait for buffer space.
    """
    with open_member(History(step_items=2)) as member:
        member.apply(Put(b"k", b"v", LEASE_IDS[0]), DeleteRange(b"k"), Compact(3))
        watchers = Watchers(member, buffer_responses_max=room)
        watch_ids = [watchers.add(Watch(*ALL_KEYS, 2)) for _ in range(count)]
        watchers.read(0)
        notices = []
        for _ in range(count):
            watchers.store.step_unsynced()
            check_invariants(watchers.store)
            notices += watchers.streams[0].take(1)
        assert notices == [
            WatchResponse(watch_id, 0, canceled=True, compact_revision=3)
            for watch_id in watch_ids
        ]


@effort(3)
@given(step_items=st.integers(1, 3), excess=st.integers(-1, 1))
@example(step_items=3, excess=0)
@example(step_items=3, excess=1)
def test_very_large_batches_match_the_model(step_items, excess):
    """A very large batch is counted in later steps, and emptied after it is sent.

    Shortcuts:
        watch/undelivered (_EVENTS_PER_ITEM steps): a batch is counted and freed in
            steps.
        watch/catch_up (16 steps): equal watchers get copies.
    """
    count = step_items * _EVENTS_PER_ITEM + excess
    history = History(key_count=count, step_items=step_items)
    with open_member(history) as member:
        put_keys(member, history.keys)
        member.apply(Compact(member.model.revision))
        watchers = Watchers(member, buffer_responses_max=1, watch_batch_revisions_max=1)
        watch = Watch(*ALL_KEYS, member.model.revision + 1)
        watchers.add(replace(watch, prev_kv=True), stream=1)
        member.apply(DeleteRange(*ALL_KEYS))
        assert watchers.store.has_backlog == (excess > 0)
        member.apply(Put(history.keys[0], b"for the next batch", LEASE_IDS[0]))
        for stream in (0, 1, 0):  # the second becomes a victim
            watchers.add(watch, stream=stream)
        for _ in watchers.store.unsynced_steps():
            if watchers.streams[0].has_output:
                watchers.read(0)
                check_invariants(watchers.store)
        watchers.check()


@effort(3)
@given(
    sizes=st.lists(st.integers(0, 200), min_size=3, max_size=8), back=st.integers(0, 3)
)
# The cache overflows and is cleared.
@example(sizes=[BYTES_MAX // 2, 1, BYTES_MAX // 2, 2], back=3)
@example(sizes=[1, BYTES_MAX, 2], back=1)  # one value is too large for the cache
def test_cached_previous_values_match_the_model(sizes, back):
    """Stream 0 fills the cache; stream 1 reads the same events after a compaction.

    Shortcuts:
        watch/registry (2 watchers): prev_kv is cached.
        watch/previous_pairs (BYTES_MAX): the cache is cleared, or skips a value.
    """
    with open_member(History()) as member:
        model, watchers = member.model, Watchers(member)
        watch = Watch(*ALL_KEYS, 2, prev_kv=True)
        early, late = (watchers.add(watch, stream=stream) for stream in (0, 1))
        for number, size in enumerate(sizes):
            lease = (0, *LEASE_IDS)[number % 4]
            member.apply(txn([Put(b"a", b"%d" % size), Put(b"b", bytes(size), lease)]))
        member.apply(DeleteRange(*ALL_KEYS))
        events = model.watch(watch).events
        cache = watchers.store.undelivered.previous_pairs
        for _ in rounds(lambda: watchers.streams[0].has_output, "the watch stream"):
            watchers.read(0, limit=1)
            assert sum(map(len, cache._pairs.values())) <= cache.byte_count <= BYTES_MAX
        assert cache.byte_count
        assert watchers.received[early] == watchers.expected(watch)

        compacted = model.revision - back
        member.apply(Compact(compacted))
        watchers.read(1)
        assert watchers.received[late] == [
            encoded_event(change, previous if change.revision > compacted else None)
            for change, previous in events
        ]
        assert not cache.byte_count


def test_very_large_batch_leaves_no_previous_values_cached():
    history = History(key_count=_EVENTS_PER_ITEM + 1, step_items=1)
    with open_member(history) as member:
        put_keys(member, history.keys)
        watchers = Watchers(member)
        watchers.add(Watch(*ALL_KEYS, 0, prev_kv=True))
        member.apply(DeleteRange(*ALL_KEYS))
        watchers.check()
        assert watchers.store.undelivered.previous_pairs.byte_count == 0
