"""Random writes, compactions, watchers and slow readers against the model.

A watcher must receive every matching change exactly once and in order, or be canceled
by a compaction. The test client checks the order, headers, IDs and progress
notifications of each response as it arrives. This file adds the checks for when
delivery has finished, and for delivery under load.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from miniet.common.steps import Work
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.watch import WatchCreate
from tests.property.machines import effort
from tests.support.engine_rig import EngineRig
from tests.support.settling import pauses, rounds, settle
from tests.support.small_steps import small_steps
from tests.support.watch_rig import Client, Rig, decode

KEYS = st.sampled_from([b"a", b"ab", b"b", b"c"])
ENDS = st.sampled_from([b"", b"", b"\x00", b"b", b"ab"])
VALUES = st.sampled_from([b"1", b"x" * 60, None])
WRITES = st.dictionaries(KEYS, VALUES, min_size=1, max_size=4)
SINGLE_WRITES = st.dictionaries(KEYS, VALUES, min_size=1, max_size=1)
PLACES = st.integers(0, 99)
OPTIONS = st.fixed_dictionaries(
    {},
    optional={
        "progress_notify": st.booleans(),
        "no_put": st.booleans(),
        "no_delete": st.booleans(),
        "prev_kv": st.booleans(),
        "fragment": st.booleans(),
        "watch_id": st.integers(0, 3),
    },
)


class WatchDelivery(RuleBasedStateMachine):
    """Uses small limits, so that each of them is reached often."""

    def __init__(self) -> None:
        super().__init__()
        self.rig = Rig(
            buffer_responses_max=3,
            watch_batch_revisions_max=3,
            watchers_per_sync_max=2,
            pass_events_max=5,
            fragment_bytes=200,
            progress_interval_s=1.0,
        )
        self.clients: list[Client] = []
        self.compactions = self.rig.model.compactions

    def client(self, place: int) -> Client:
        """Return one of up to three clients, first adding one if there are fewer."""
        if len(self.clients) < 3:
            self.clients.append(self.rig.client())
        return self.clients[place % len(self.clients)]

    @rule(changes=WRITES)
    def write(self, changes: dict[bytes, bytes | None]) -> None:
        self.rig.write(changes)

    @rule(between=st.lists(SINGLE_WRITES | WRITES, max_size=6), place=PLACES)
    def step_unsynced_between_writes(self, between, place) -> None:
        with small_steps(1):
            work = Work(self.rig.watch.unsynced_steps())
            for _ in pauses(work, "the pass over the history"):
                if between:
                    self.rig.write(between.pop())
                    self.client(place).read(1)

    @rule(place=PLACES)
    def compact(self, place: int) -> None:
        store = self.rig.store
        lowest = max(store.compact_revision + 1, 1)
        if lowest <= store.current_revision:
            revision = lowest + place % (store.current_revision + 1 - lowest)
            self.rig.begin_compaction(revision)

    @rule()
    def step_compaction(self) -> None:
        self.rig.store.step_compaction(batch_limit=2)

    @rule(place=PLACES, key=KEYS, end=ENDS, start=st.integers(-12, 3), options=OPTIONS)
    def create(
        self, place: int, key: bytes, end: bytes, start: int, options: dict[str, int]
    ) -> None:
        """Create a watcher, with `start` relative to the current revision.

        The value -12 stands for start revision 0, which means "from now on".
        """
        client = self.client(place)
        if not client.stream.accepts_requests:
            return
        first = 0 if start == -12 else max(self.rig.store.current_revision + start, 1)
        client.create(key, end, start_revision=first, **options)

    @rule(place=PLACES, watch_id=st.integers(0, 5))
    def cancel(self, place: int, watch_id: int) -> None:
        client = self.client(place)
        if client.stream.accepts_requests:
            client.cancel(watch_id)

    @rule(place=PLACES)
    def request_progress(self, place: int) -> None:
        client = self.client(place)
        if client.stream.accepts_requests:
            client.stream.request_progress()

    @rule(place=PLACES, limit=st.integers(1, 4))
    def read(self, place: int, limit: int) -> None:
        client = self.client(place)
        client.read(limit)
        self.check_previous(client)

    @rule()
    def step_unsynced(self) -> None:
        self.rig.watch.step_unsynced()

    @rule()
    def step_victims(self) -> None:
        self.rig.watch.step_victims()

    @rule()
    def tick(self) -> None:
        self.rig.clock.advance(0.6)
        self.rig.watch.step_progress()

    @rule(place=PLACES)
    def close(self, place: int) -> None:
        client = self.client(place)
        client.stream.close()
        self.clients.remove(client)

    @rule(changes=st.lists(WRITES, max_size=3), reset_first=st.booleans())
    def receive_snapshot(
        self, changes: list[dict[bytes, bytes | None]], reset_first: bool
    ) -> None:
        """Apply changes without notifying the watchers, as a raft snapshot does."""
        if reset_first:
            self.rig.watch.reset()
        self.rig.store.on_changes = None
        for each in changes:
            self.rig.write(each)
        self.rig.store.on_changes = self.rig.watch.notify
        if not reset_first:
            self.rig.watch.reset()

    @rule()
    def quiet(self) -> None:
        """Drain all streams, and check that each watcher has all its events."""
        settle(lambda: any(each.drain() for each in self.clients), "the watch streams")
        assert not self.rig.watch.has_unsynced
        assert not self.rig.watch.has_victims
        assert self.rig.watch.statistics().held_event_count == 0
        for client in self.clients:
            self.check_previous(client)
            client.check_complete()

    def check_previous(self, client: Client) -> None:
        """Check each event's `prev_kv`. It may be missing only after a compaction."""
        for heard in client.heard.values():
            for change in heard.changes:
                before = self.rig.value_before(change)
                if not heard.request.prev_kv:
                    assert change.previous is None
                elif not (change.previous is None and self.compactions):
                    assert change.previous == before

    @invariant()
    def accounts_agree(self) -> None:
        self.rig.check()
        for client in self.clients:
            assert bool(client.call_count) or not client.stream.has_output


TestWatchDelivery = WatchDelivery.TestCase
TestWatchDelivery.settings = effort(45, 50)


RANGES = st.sampled_from([(b"a", b""), (b"b", b""), (b"a", b"c"), (b"a", b"\x00")])


@pytest.mark.extended
@effort(25)
@given(
    watched=st.lists(st.tuples(RANGES, st.booleans()), min_size=1, max_size=5),
    writes=st.lists(st.tuples(KEYS, st.booleans()), min_size=2, max_size=8),
    repeats=st.sampled_from([1, 40]),
)
def test_stream_that_keeps_up_gets_one_revision_per_response_in_order(
    watched, writes, repeats
):
    """As in etcd, this holds even if many writes are applied together.

    So no response is larger than etcd's would be, even with `prev_kv`.
    """
    rig = EngineRig().started()
    engine, stream = rig.engine, rig.engine.watch.new_stream(lambda: None)
    for (key, end), prev_kv in watched:
        stream.create(WatchCreate(key, end, prev_kv=prev_kv))
    for key, is_put in writes * repeats:
        if is_put:
            rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=key, value=b"v"))
        else:
            rig.ask(RequestKind.DELETE_RANGE, rpc_pb2.DeleteRangeRequest(key=key))
    responses = []
    for ready in rounds(engine.ready, "raft's Ready loop"):
        rig.log.write(ready)
        engine.begin_apply(ready)
        responses += stream.take(1000)
        for _ in rounds(lambda: engine.is_applying, "the apply of an entry"):
            engine.step_apply()
            responses += stream.take(1000)
        engine.persisted(ready)
    assert engine.watch.statistics().slow_watcher_count == 0
    revisions = [
        [decode(event).revision for event in response.events]
        for response in responses
        if response.events
    ]
    assert all(len(each) == 1 for each in revisions)
    assert revisions == sorted(revisions)


@effort(25)
@given(
    watched=st.lists(RANGES, min_size=8, max_size=30),
    history=st.lists(WRITES, min_size=1, max_size=10),
    written=st.sampled_from([b"a", b"0"]),
)
def test_watchers_of_a_reading_client_sync_while_writes_continue(
    watched, history, written
):
    rig = Rig()
    rig.put(b"a")
    for changes in history:
        rig.write(changes)
    client = rig.client()
    for key, end in watched:
        client.create(key, end, start_revision=2)
    with small_steps(4):
        work = Work(rig.watch.unsynced_steps())
        for _ in pauses(work, "the pass over the history"):
            rig.put(written)
            client.read()
    assert rig.watch.statistics().synced_count == len(watched)
    client.read()
    client.check_complete()
