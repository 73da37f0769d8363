"""What a compaction guarantees, for any history.

`REACH` lists all that a compaction concerns, and the tests that reach each.

The first tests play the histories of `miniet check compaction` on a whole engine, a
cluster and a server. The next ones each state one property of `Store`: they compact a
history once, and check between all steps of the compaction, often after a crash there.
The state machines at the end interleave compactions with everything else.

The oracle is `miniet/testing/model.py`, which keeps every change in a dictionary, and
the rule in `tests/support/retained.py`. Neither imports the engine.

`make compaction-mutants` checks that this file alone catches planted bugs.
"""

import asyncio
import json
import re
import threading
from contextlib import aclosing, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, cycle, pairwise
from math import ceil
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

import miniet
from miniet.client import ClientError
from miniet.clock import ManualClock, monotonic
from miniet.directories import TemporaryDirectory
from miniet.embedded.hosting.process import pause
from miniet.engine.compactor import PeriodicCompactor, RevisionCompactor
from miniet.engine.errors import CorruptError, StoppedError
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
from miniet.engine.results import CompactionResult
from miniet.errors import InvariantError
from miniet.mvcc import CompactedError, FutureRevisionError, Store
from miniet.pb import rpc_pb2, v3election_pb2
from miniet.releases import NEWEST_RELEASE, Release, release_of
from miniet.server.member import data_checks, driver
from miniet.server.member.data_checks import DataChecks
from miniet.server.member.peer_answers import PeerAnswers
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.services.contest import Contest
from miniet.testing import histories, remote, wire
from miniet.testing.api import (
    Compact,
    Compare,
    CompareTarget,
    Defragment,
    DeleteRange,
    Done,
    Grant,
    HashKV,
    OpenWatcher,
    Put,
    Range,
    ReadEvents,
    Restart,
    Revoke,
    SortOrder,
    SortTarget,
    Txn,
    Watch,
    WatchAnswer,
)
from miniet.testing.hashes import expected_hash
from miniet.testing.model import Model
from miniet.testing.properties import UndecidedError, play
from miniet.testing.remote import EmbeddedHost, Remote
from miniet.testing.responses import describe
from miniet.testing.shrinking import without
from tests.property import server_views as views
from tests.property.cluster_target import ClusterTarget
from tests.property.engine_target import (
    ALL,
    KINDS,
    SETUPS,
    EngineTarget,
    Setup,
)
from tests.property.machines import effort
from tests.property.reports import TRACE, require
from tests.property.store_machine import REACHED, LmdbMachine, MemoryMachine
from tests.support.api_client import ApiClient
from tests.support.engine_cluster import member
from tests.support.engine_rig import EngineRig
from tests.support.invariants import check_invariants
from tests.support.model_bridge import key_value
from tests.support.retained import retained_by_key, retained_counts, retained_names
from tests.support.server_cluster import ServerCluster
from tests.support.small_steps import small_steps
from tests.support.stores import (
    ETCD_3_4,
    ETCD_3_6,
    decoded,
    everything,
    new_store,
    stored_revisions,
)
from tests.support.strategies import BURSTS, CHANGES, HISTORY, LIVES, MANY_KEYS
from tests.support.watch_rig import Rig

ENGINE = "engine_keeps_every_property"
MEMBER = "member_that_falls_behind_keeps_every_property"
SERVER = "server_keeps_every_property"
VIEWS = "every_view_of_a_server_agrees_with_the_model"
SERVERS = "servers_agree_after_one_was_sent_a_database_that_is_being_compacted"
LONG_READS = "long_read_is_whole_or_rejected_if_a_compaction_overtakes_it"
CALLERS = "only_root_compacts_and_authentication_survives_it"
WAITERS = "waiting_contender_wins_or_gets_an_error_after_a_compaction"
RESUMES = "compaction_resumes_after_a_crash_at_any_step_with_the_same_result"
INTERLEAVED = "any_interleaving_matches_the_model"
REACH = {
    # Each RPC that reads revisions, or requests, refuses or follows a compaction.
    "KV/Range": [ENGINE, SERVER, VIEWS, LONG_READS],
    "KV/RangeStream": [VIEWS, "range_stream_never_mixes_revisions"],
    "KV/Put": [ENGINE, SERVER],
    "KV/DeleteRange": [ENGINE, SERVER],
    "KV/Txn": [ENGINE, SERVER, LONG_READS],
    "KV/Compact": [ENGINE, SERVER, MEMBER, CALLERS],
    "Watch/Watch": [ENGINE, SERVER, MEMBER, LONG_READS],
    "Lease/LeaseGrant": [ENGINE, SERVER],
    "Lease/LeaseRevoke": [ENGINE, SERVER],
    "Lease/LeaseTimeToLive": [VIEWS],
    "Lease/LeaseLeases": [VIEWS],
    "Maintenance/Alarm": ["only_the_corrupt_alarm_stops_a_compaction"],
    "Maintenance/Status": [VIEWS, "defragmentation_shrinks_only_the_file"],
    "Maintenance/Defragment": [SERVER, VIEWS, INTERLEAVED],
    "Maintenance/Hash": [VIEWS],
    "Maintenance/HashKV": [ENGINE, SERVER, MEMBER, VIEWS, LONG_READS],
    "Maintenance/Snapshot": [VIEWS],
    "Memory/Capture": [VIEWS],
    "Memory/Inspect": [VIEWS],
    "Lock/Lock": [WAITERS],
    "Election/Campaign": [WAITERS],
    "Election/Observe": ["observer_follows_the_leader_across_compactions"],
    # Each kind of stored state.
    "keyIndex": [ENGINE, "generations_shrink_exactly_by_the_rule"],
    "key logs, for counts": [ENGINE, INTERLEAVED],
    "records in the backend": [ENGINE, RESUMES],
    "compaction marks": [RESUMES, "compaction_marks_have_the_format_of_etcd"],
    "remembered hashes": [ENGINE, "hashes_of_the_last_ten_compactions_are_kept"],
    "leases and their keys": [ENGINE, MEMBER, VIEWS],
    "users and roles": [CALLERS],
    "members and alarms": [ENGINE, "only_the_corrupt_alarm_stops_a_compaction"],
    "WAL and raft snapshots": [ENGINE, SERVER],
    "snapshot files": [VIEWS],
    "synced, unsynced and victim watchers": [ENGINE, MEMBER, SERVER],
    "open reads": [LONG_READS, "only_a_read_from_before_the_compaction_delays_it"],
    # Each role of a member.
    "only member": [ENGINE, SERVER],
    "leader": [MEMBER, SERVERS],
    "new leader": ["periodic_compaction_keeps_exactly_its_period"],
    "follower": [MEMBER, SERVERS],
    "learner": [MEMBER],
    "member that is sent the database": [MEMBER, SERVERS],
    "member that restarts": [ENGINE, MEMBER, SERVER],
    "member that stops": ["physical_compaction_responds_even_if_it_never_finishes"],
    # Each kind of caller.
    "root, other users and anonymous clients": [CALLERS],
    "JSON gateway": [VIEWS],
    "metrics": [VIEWS],
    "automatic compaction": [CALLERS, "server_compacts_by_its_flags"],
    "lease expiry": [VIEWS],
    "corruption checks": [SERVERS, "corruption_checks_accuse_only_a_corrupt_member"],
    "a test's controls": [CALLERS, VIEWS],
}
UNCONCERNED = re.compile(
    r"(Auth|Cluster|Health)/|Lease/LeaseKeepAlive|Maintenance/(MoveLeader|Downgrade)"
    r"|Memory/SetTracing|Lock/Unlock|Election/(Proclaim|Leader|Resign)"
)
"""RPCs that name no revision, or only call those above at the current one."""


def test_reach_names_every_rpc_and_only_tests_that_exist():
    async def methods():
        async with miniet.AsyncServer(emulate=NEWEST_RELEASE) as server:
            return {path.rpartition(".")[2] for path in server._calls}

    concerned = {each for each in asyncio.run(methods()) if not UNCONCERNED.match(each)}
    assert concerned == {name for name in REACH if "/" in name}
    assert {f"test_{name}" for name in chain(*REACH.values())} <= globals().keys()


@dataclass(frozen=True)
class Case:
    """A history of transactions, compacted `back` revisions before its end."""

    history: list[list[Put | DeleteRange]]
    back: int = 0
    batch_limit: int = 1
    release: Release = ETCD_3_6

    def __repr__(self):
        fields = f"{self.history}, {self.back}, {self.batch_limit}"
        return f"Case({fields}, ETCD_3_{4 if self.release is ETCD_3_4 else 6})"

    def written(self):
        """Return a store with the history, not compacted yet."""
        TRACE.begin(f"the rules of {self.release.line}")
        run = Run(self, new_store(release=self.release), Model())
        for changes in self.history:
            run.write(changes)
        run.revision = max(run.model.revision - self.back, 0)
        return run

    def compacting(self):
        """Return the store just after it has accepted the compaction."""
        run = self.written()
        run.compact(run.revision)
        return run


@dataclass
class Run:
    """A store and its model."""

    case: Case
    store: Store
    model: Model
    revision: int = 0

    def write(self, changes):
        self.model.txn(Txn(success=tuple(changes)))
        TRACE.write(changes, self.model.revision)
        with self.store.write() as txn:
            for change in changes:
                if isinstance(change, Put):
                    txn.put(change.key, change.value)
                else:
                    txn.delete_range(change.key, change.range_end)

    def compact(self, revision):
        TRACE.compact(revision)
        self.revision = revision
        self.model.compact(revision)
        self.store.compact(revision)

    def steps(self):
        """Run the compaction; yield before its first step and after each step."""
        yield
        # Each step visits at least one key or record, so it must end by then.
        for _ in range(2 * len(self.model.changes()) + 2):
            TRACE.note(f"Run a compaction step (batch limit {self.case.batch_limit}).")
            with small_steps(1):
                is_more = self.store.step_compaction(self.case.batch_limit)
            yield
            if not is_more:
                return
        pytest.fail("the compaction does not end")

    def finished(self):
        for _ in self.steps():
            pass
        check_invariants(self.store)
        return self

    def crashed(self):
        """Return a second store, started on what the first has committed."""
        TRACE.note("Start a second store on what a crash would leave now.")
        backend = self.store.backend.crashed()
        return replace(self, store=new_store(backend, release=self.case.release))

    def crashes(self):
        """Yield a restarted store for a crash at each point of the compaction."""
        for _ in self.steps():
            yield self.crashed()
        self.store.backend.commit()
        yield self.crashed()

    @property
    def rule(self):
        """The arguments of the functions in `retained`."""
        return self.model, self.revision, self.store.keeps_deletes

    def check_reads(self):
        """Compare each revision that is not compacted with the model."""
        view = self.store.read()
        for at in range(max(self.revision, 1), self.model.revision + 1):
            expected = [key_value(pair) for pair in self.model.pairs(at)]
            assert decoded(view.range(everything(at)).kvs) == expected

    def contents(self):
        """Return everything that a compaction leaves, in comparable form."""
        store = self.store
        return {
            "index": {
                entry.key: [
                    (life.created_main, life.dropped_count, life.pairs())
                    for life in entry.generations()
                ]
                for entry in store.index.entries()
            },
            "bucket": stored_revisions(store),
            "marks": [
                (bytes(key), bytes(value))
                for key, value in store.batch_tx.range(b"meta", b"")
            ],
            "revisions": (
                store.current_revision,
                store.compact_revision,
                store.finished_compact_revision,
            ),
            # As in etcd, 0 may also name the last compaction, if that was at 0.
            "hash": store.compact_revision and store.hash_by_revision(0),
        }


HISTORIES = st.lists(
    st.one_of(HISTORY, HISTORY, HISTORY, LIVES, BURSTS, MANY_KEYS),
    min_size=1,
    max_size=4,
).map(lambda parts: [*chain(*parts)])
CASES = st.builds(
    Case,
    HISTORIES,
    back=st.sampled_from([0, 0, 0, 1, 1, 2, 3, 4, 5, 33]),
    batch_limit=st.sampled_from([1, 2, 3, 5, 20]),
    release=st.sampled_from((ETCD_3_6, ETCD_3_4)),
)

# Boundaries that every run must try, whatever else Hypothesis generates.
ENDS_IN_A_DELETION = Case([[Put(b"a")], [Put(b"b")], [DeleteRange(b"a")]])
DELETES_AND_PUTS_AGAIN = Case([[Put(b"a")], [DeleteRange(b"a"), Put(b"a")]])
THEN_DELETES_AGAIN = Case([*DELETES_AND_PUTS_AGAIN.history, [DeleteRange(b"a")]], 1)
THEN_LIVES_AGAIN = Case(
    [*THEN_DELETES_AGAIN.history, [Put(b"a")], [DeleteRange(b"a")]], 3
)
LONG_HISTORY = Case([[Put(b"a", b"%d" % n)] for n in range(33)], batch_limit=20)


# ---- histories of API requests


def audit(history):
    """Return requests that read all that is left of a history, and just beyond."""
    model = model_after(history)
    oldest = max(model.compact_revision, 1)
    edges = sorted({oldest - 1, oldest, oldest + 1, model.revision, model.revision + 1})
    keys = sorted(model.histories)
    shapes = [
        {"count_only": True},
        {"keys_only": True},
        {"limit": 1},
        {"sort_order": SortOrder.DESCEND, "sort_target": SortTarget.CREATE},
        {"max_mod_revision": oldest, "min_create_revision": 3},
    ]
    return [
        *(Range(b"a", b"\0", revision=at) for at in edges),
        *(
            Range(b"a", b"\0", revision=at, **shape)
            for at in (max(oldest - 1, 1), oldest)
            for shape in shapes
        ),
        *(Range(key, revision=at) for key in keys for at in (oldest - 1, oldest)),
        *(Txn(success=(Range(b"a", b"\0", revision=at),)) for at in edges),
        *(HashKV(at) for at in sorted({*edges, *model.compactions})),
        *(
            Txn(success=(Put(b"a"), Txn(success=(Range(b"a", revision=at),))))
            for at in (max(oldest - 1, 1), model.revision + 9)
        ),
        *(Txn(tuple(comparisons(pair))) for pair in model.pairs(model.revision)),
        *(Put(key, b"again", prev_kv=True) for key in keys[::2]),
        *(Put(key, ignore_value=True, ignore_lease=True) for key in keys[1:2]),
        *map(Revoke, model.leases),
        Put(b"z"),
        DeleteRange(b"a", b"\0", prev_kv=True),
        Watch(b"a", b"\0", oldest, prev_kv=True),
        Watch(b"a", b"\0", oldest + 1, no_put=True, prev_kv=True),
        Watch(b"a", b"\0", max(oldest - 1, 1), no_delete=True),
        ReadEvents(),
    ]


def model_after(history):
    model = Model()
    for request in history:
        model.apply(request)
    return model


def comparisons(pair):
    """Yield what a txn can ask about the past of a key; all of it holds."""
    yield Compare(pair.key, target=CompareTarget.VERSION, operand=pair.version)
    yield Compare(pair.key, target=CompareTarget.CREATE, operand=pair.create_revision)
    yield Compare(pair.key, target=CompareTarget.MOD, operand=pair.revision)
    yield Compare(pair.key, target=CompareTarget.LEASE, operand=pair.lease)


def on_engine(setup):
    return lambda history: EngineTarget(setup).violations(history)


@effort(120, shrink=False)
@given(histories(min_steps=8, watchers=True), SETUPS)
def test_engine_keeps_every_property(history, setup):
    require(history + audit(history), on_engine(setup), setup)


@effort(60, shrink=False)
@given(
    histories(min_steps=4, restarts=False),
    st.sampled_from([DeleteRange(b"a"), Put(b"a", b"2")]),
    st.sampled_from([0, 0, 1, 2]),
    SETUPS,
)
def test_engine_keeps_every_property_after_a_kill_during_a_compaction(
    history, last, back, setup
):
    """etcd issue 15919: the resumed compaction stored the hash of what was left."""
    history = [*without(history, (Watch,)), Put(b"a", b"1"), last]
    history += [Compact(model_after(history).revision - back), Restart(kill=True)]
    history += audit(history)
    require(history, on_engine(setup), setup)


@effort(30, shrink=False)
@given(
    histories(min_steps=12, watchers=True),
    SETUPS,
    st.sampled_from(["follower", "follower", "learner"]),
    st.lists(st.sampled_from([12, 5, 2, 30]), min_size=2, max_size=4),
    st.sampled_from([1, 1, ALL]),
)
def test_member_that_falls_behind_keeps_every_property(
    history, setup, role, spans, log_entries
):
    """Its watchers stay open, also when the leader sends it the database."""
    # Watchers from the start, and from the future: the generator's may come too late.
    first = [OpenWatcher(-1, b"a", b"\0"), OpenWatcher(-2, b"b", b"\0", 9, True)]
    cluster = role, spans, log_entries
    history = [*first, *history, Defragment(), *audit(history), Defragment()]
    require(
        history,
        lambda history: ClusterTarget(setup, *cluster).violations(history),
        (setup, *cluster),
    )


PATIENCE_S = 15
"""For a server in this process, on a busy machine."""


class Settled(Remote):
    """Also checks that the server finishes its compactions by itself."""

    def __init__(self, server):
        super().__init__(EmbeddedHost(server))
        self.server = server

    def send(self, request):
        try:
            outcome = super().send(request)
        except UndecidedError as error:
            return str(error)
        is_physical = isinstance(request, Compact) and request.physical
        if is_physical and isinstance(outcome, Done) and self.is_compacting():
            return "it responded before the compaction was finished"
        waits = isinstance(request, Restart) or request == HashKV()
        if waits and not eventually(lambda: not self.is_compacting()):
            return "the compaction does not finish"
        return outcome

    def is_compacting(self):
        return self.server.statistics().store.compaction_count > 0


def eventually(claim):
    """Return whether a server's background work makes `claim` true."""
    deadline_s = monotonic() + PATIENCE_S
    while not claim() and monotonic() < deadline_s:
        pause(0.002)
    return claim()


@effort(12, shrink=False)
@given(histories(min_steps=20, watchers=True), st.sampled_from(["3.6", "3.5", "3.7"]))
def test_server_keeps_every_property(history, release):
    settings = {"emulate": release, "compaction_batch_limit": 2}

    def violations(history):
        with (
            patch.object(remote, "TIMEOUT_S", PATIENCE_S),
            TemporaryDirectory(1 << 28) as directory,
            miniet.Server(
                directory, compaction_sleep_interval_s=0.001, **settings
            ) as s,
        ):
            found = next(play(history, Settled(s), release=release_of(release)), None)
        return iter([found] if found else [])

    require([*history, *audit(history), HashKV()], violations, settings)


@effort(6, shrink=False)
@given(histories(min_steps=10, restarts=False), st.integers(0, 3))
def test_every_view_of_a_server_agrees_with_the_model(tmp_path_factory, history, back):
    """Also in a snapshot that was taken during the last compaction."""
    history = [request for request in history if type(request) in KINDS]
    history += [Grant(9), Put(b"a", b"1", 9), Put(b"b"), Put(b"b"), DeleteRange(b"b")]
    model, path = model_after(history), tmp_path_factory.mktemp("views") / "snapshot"
    settings = {"compaction_batch_limit": 1, "compaction_sleep_interval_s": 0.002}
    with miniet.Server(emulate="3.7", clock="frozen", **settings) as etcd:
        TRACE.begin("a server around it")
        for request in history:
            TRACE.write([request], None)
            Remote(EmbeddedHost(etcd)).send(request)
        whole_hash = partial(
            etcd.client().call,
            "Maintenance/Hash",
            rpc_pb2.HashRequest(),
            rpc_pb2.HashResponse,
        )
        before = whole_hash().hash
        model.compact(model.revision - back)
        TRACE.compact(model.compact_revision)
        views.post(etcd, "kv/compaction", {"revision": model.compact_revision})
        copy = views.restored(etcd, path)
        etcd.client().defragment()
        left = retained_names(model, model.compact_revision, True)
        for server in (etcd, copy):
            with nullcontext() if server is etcd else copy:
                views.check_read_methods(server, model)
                assert eventually(partial(has_compacted, server))
                views.check_reads(server, model)
                views.check_gateway(server, model)
                assert server.statistics().store.index_revision_count == len(left)
        views.check_reports(etcd, model, len(model.changes()) - len(left))
        assert whole_hash().hash != before
        TRACE.note("Restart, and let the leases expire.")
        etcd.restart()
        views.check_read_methods(etcd, model)
        etcd.advance(4000)
        unleased = [p for p in model.pairs(model.revision) if not p.lease]
        assert etcd.dump(b"") == {pair.key: pair.value for pair in unleased}
        etcd.reset()
        assert etcd.statistics().store.compact_revision == -1


def has_compacted(server):
    store = server.statistics().store
    return store.finished_compact_revision == store.compact_revision


@pytest.mark.parametrize("turns", [0, 3, 30])
@pytest.mark.parametrize("kind", ["Range", "Txn", "HashKV", "Watch"])
def test_long_read_is_whole_or_rejected_if_a_compaction_overtakes_it(kind, turns):
    """The read takes one step per key; the compaction comes after `turns` of them."""
    keys, everything = [b"%03d" % n for n in range(120)], Range(b"0", b"\0", revision=2)
    read = {
        "Range": everything,
        "Txn": Txn(success=(everything, everything)),
        "HashKV": HashKV(2),
        "Watch": Watch(b"0", b"\0", 2),
    }[kind]
    writes = [Txn(success=tuple(Put(k, v) for k in keys)) for v in (b"old", b"new")]
    model = model_after(writes)

    async def ask(server, request):
        client = LocalClient(each.method for each in server._calls.values())
        caller = SimpleNamespace(metadata={}, certificate_name="")
        if isinstance(request, Watch):
            create = rpc_pb2.WatchRequest(create_request=wire.message(request))
            events = []
            stream = client.stream(caller, "/etcdserverpb.Watch/Watch", create)
            async with aclosing(stream):
                async for response in stream:
                    events += map(wire.event, response.events)
                    if response.canceled or len(events) >= 2 * len(keys):
                        return WatchAnswer(events, response.compact_revision)
        path = f"/etcdserverpb.{wire.METHODS[type(request)][0]}"
        return wire.outcome(await client.call(caller, path, wire.message(request)))

    async def main():
        async with miniet.AsyncServer(compaction_sleep_interval_s=0.0001) as server:
            for request in writes:
                await ask(server, request)
            with small_steps(1):
                reading = asyncio.create_task(ask(server, read))
                for _ in range(turns + 1):
                    await asyncio.sleep(0)
                await ask(server, Compact(3, physical=True))
                return (await asyncio.gather(reading, return_exceptions=True))[0]

    TRACE.begin(f"120 keys, written twice, and compacted {turns} turns into {read}")
    found = asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
    if isinstance(found, Exception):
        assert views.COMPACTED in str(found)
        return
    expected = expected_hash(model, 2, found) if kind == "HashKV" else model.apply(read)
    assert describe(found) in (describe(expected), describe(WatchAnswer([], 3)))


def test_only_root_compacts_and_authentication_survives_it(etcd_factory):
    etcd = etcd_factory(
        users={"user": "secret"},
        clock="frozen",
        auto_compaction_mode="revision",
        auto_compaction_retention="1",
    )
    TRACE.begin("a server with authentication, and six puts of one key")
    for _ in range(6):
        etcd.client("user").put("a")
    for user, error in [("user", "permission denied"), ("", "user name is empty")]:
        with pytest.raises(ClientError, match=error):
            etcd.client(user).compact(2)
        assert etcd.statistics().store.compact_revision == -1
    etcd.client("root").compact(2)
    assert etcd.compact(3) == etcd.statistics().store.compact_revision == 3
    with etcd.no_space():
        etcd.advance(300)
    assert etcd.statistics().store.finished_compact_revision == 6
    etcd.restart()
    assert etcd.client("user").get("a", revision=6) == b""
    for user, error in [("user", "compacted"), ("", "user name is empty")]:
        with pytest.raises(ClientError, match=error):
            etcd.client(user).get("a", revision=5)


@pytest.mark.patching
@pytest.mark.parametrize("is_too_late", [False, True])
@pytest.mark.parametrize("method", ["Lock", "Campaign"])
def test_waiting_contender_wins_or_gets_an_error_after_a_compaction(
    etcd, monkeypatch, method, is_too_late
):
    """If it is too late, the compaction comes between its read and its watch."""
    TRACE.begin(f"a server, and a {method} call that waits during a compaction")
    changes, has_read, may_watch = Contest.changes, threading.Event(), threading.Event()

    async def delayed(*arguments):
        has_read.set()
        await asyncio.to_thread(may_watch.wait, PATIENCE_S)
        async with aclosing(changes(*arguments)) as responses:
            async for response in responses:
                yield response

    monkeypatch.setattr(Contest, "changes", delayed)
    with ApiClient(etcd.endpoint) as client:
        first, second = client.grant(600), client.grant(600)
        client.call(method, name=b"job", lease=first)
        waiting = client.begin(method, name=b"job", lease=second)
        assert has_read.wait(PATIENCE_S)
        if not is_too_late:
            may_watch.set()
            assert eventually(lambda: etcd.statistics().watch.synced_count)
        client.put(b"a")
        client.compact(client.put(b"a"), physical=True)
        assert not waiting.done()
        may_watch.set()
        if is_too_late:
            assert views.COMPACTED in waiting.exception(PATIENCE_S).details()
        else:
            client.call("LeaseRevoke", ID=first)
            assert waiting.exception(PATIENCE_S) is None


def test_observer_follows_the_leader_across_compactions(etcd):
    TRACE.begin("a server, and an observer that comes after a compaction")
    with ApiClient(etcd.endpoint) as client:
        won = client.call("Campaign", name=b"job", lease=client.grant(600), value=b"0")
        client.compact(max(client.put(b"a") for _ in range(3)), physical=True)
        request = v3election_pb2.LeaderRequest(name=b"job").SerializeToString()
        observer = client.stream("/v3electionpb.Election/Observe", [request])
        for value in (b"0", b"1", b"2"):
            assert (
                v3election_pb2.LeaderResponse.FromString(next(observer)).kv.value
                == value
            )
            assert eventually(lambda: etcd.statistics().watch.synced_count)
            client.compact(max(client.put(b"a") for _ in range(2)), physical=True)
            client.call("Proclaim", leader=won.leader, value=b"%d" % (int(value) + 1))


def test_servers_agree_after_one_was_sent_a_database_that_is_being_compacted(tmp_path):
    TRACE.begin("two peers, one of which misses a compaction and is sent the database")
    settings = {
        "election_timeout_ms": 1000,
        "snapshot_count": 5,
        "snapshot_catchup_entries": 2,
        "compaction_batch_limit": 1,
        "compact_hash_check_enabled": True,
        "compact_hash_check_time_s": 0.05,
    }
    with ServerCluster(tmp_path, **settings) as cluster:
        absent, follower = cluster.followers()
        client, model = cluster.clients[follower], Model()

        def write_and_compact(count, *, physical):
            for number in range(count):
                model.put(put := Put(b"a%d" % (number % 3)))
                client.put(put.key)
            model.compact(model.revision - 1)
            client.compact(model.compact_revision, physical=physical)

        write_and_compact(4, physical=True)
        assert has_compacted(cluster.servers[follower])
        cluster.stop(absent)
        write_and_compact(60, physical=False)
        cluster.start([absent])
        for name, server in cluster.servers.items():
            views.check_reads(server, model)
            assert eventually(partial(has_compacted, server))
            assert not cluster.clients[name].call("Alarm").alarms


@effort(25)
@given(
    st.lists(
        st.tuples(st.integers(0, 2), st.sampled_from([ALL, 0, 1])),
        min_size=3,
        max_size=3,
    ),
    st.booleans(),
)
@example([(2, ALL)] * 3, True)
@example([(1, ALL), (2, ALL), (2, ALL)], False)
def test_corruption_checks_accuse_only_a_corrupt_member(progress, is_corrupt):
    """Each member has applied some of two compactions, and run some of their steps."""
    TRACE.begin(f"two peers; compactions and steps: {progress}; corrupt: {is_corrupt}")
    drivers, accused = {}, []
    for number, (count, steps) in enumerate(sorted(progress, reverse=True), 1):
        rig = EngineRig(release=ETCD_3_6, member=member(number)).started()
        for key in b"abab":
            rig.put(bytes([key]), b"wrong" if is_corrupt and number == 3 else b"right")
        for revision in (3, 5)[:count]:
            rig.compact(revision)
        for _ in range(steps):
            rig.engine.step_compaction()
        rig.put(b"c")
        drivers[number] = SimpleNamespace(
            engine=rig.engine,
            hash_kv=AsyncMock(side_effect=rig.engine.store.hash_by_revision),
            read_point=AsyncMock(),
            propose=AsyncMock(side_effect=lambda kind, body: accused.append(body)),
        )

    async def fetch(member_id, method, path, body):
        peer = SimpleNamespace(
            _driver=drivers[member_id], _engine=drivers[member_id].engine
        )
        return await PeerAnswers.hash_kv(peer, json.loads(body)["revision"])

    checks = DataChecks(drivers[1], SimpleNamespace(fetch=fetch), lambda: [2, 3])
    is_comparable = set(progress) in ({(1, ALL)}, {(2, ALL)})
    with patch.object(data_checks, "sleep", AsyncMock()):
        for check in (checks.of_now, checks.of_compactions):
            accused.clear()
            asyncio.run(check())
            ids = {rpc_pb2.AlarmRequest.FromString(each).memberID for each in accused}
            assert ids <= ({3, data_checks.WHOLE_CLUSTER} if is_corrupt else set())
            assert ids == {3} or not (is_corrupt and is_comparable)


# ---- the engine's own part


def engine_with_writes(count, **config):
    rig = EngineRig(release=ETCD_3_6, compaction_batch_limit=1, **config).started()
    TRACE.begin(f"an engine around it, and {count} puts of one key")
    for _ in range(count):
        rig.put(b"a")
    return rig


def ask_to_compact(rig, revision):
    TRACE.write([Compact(revision, physical=True)], None)
    answers = rig.ask(RequestKind.COMPACTION, wire.message(Compact(revision, True)))
    rig.run()
    return answers


@effort(15)
@given(st.sets(st.integers(1, 9), min_size=1, max_size=4))
def test_each_physical_compaction_responds_when_its_own_deletions_are_durable(chosen):
    rig = engine_with_writes(8)
    waiting = {revision: ask_to_compact(rig, revision) for revision in sorted(chosen)}
    store, is_more = rig.engine.store, True
    while is_more:
        assert store.compaction_pending
        is_more = rig.engine.step_compaction()
        durable = new_store(rig.backend.crashed())
        for revision, answers in waiting.items():
            is_done = revision <= store.finished_compact_revision
            assert answers == [CompactionResult(9, True)] * is_done
            assert is_done == (revision <= durable.finished_compact_revision)
    assert all(waiting.values())


def test_batches_leave_the_commit_to_the_periodic_one():
    rig = engine_with_writes(8)
    rig.compact(9)
    commit_count = rig.backend.commit_count
    while rig.engine.step_compaction():
        assert rig.backend.commit_count == commit_count


@pytest.mark.parametrize("ending", ["stop", "reset"])
def test_physical_compaction_responds_even_if_it_never_finishes(ending):
    rig = engine_with_writes(3)
    first, second = ask_to_compact(rig, 2), ask_to_compact(rig, 4)
    getattr(rig.engine, ending)()
    if ending == "reset":
        rig.engine.step_compaction()
    expected = StoppedError if ending == "stop" else CompactionResult
    assert [type(answer) for answer in first + second] == [expected] * 2


@pytest.mark.parametrize("alarm", [AlarmType.NOSPACE, AlarmType.CORRUPT])
def test_only_the_corrupt_alarm_stops_a_compaction(alarm):
    rig = engine_with_writes(3)
    rig.alarm(AlarmAction.ACTIVATE, alarm)
    is_stopped = alarm is AlarmType.CORRUPT
    assert isinstance(rig.compact(4), CorruptError if is_stopped else CompactionResult)
    while rig.engine.step_compaction():
        pass
    rig.check()
    assert rig.engine.store.finished_compact_revision == (-1 if is_stopped else 4)
    assert rig.engine.alarms.is_up(alarm)


def test_hashes_of_the_last_ten_compactions_are_kept():
    history = [r for n in range(2, 14) for r in (Put(b"a"), Compact(n, physical=True))]
    setup = Setup()
    require(history + audit(history), on_engine(setup), setup)


def test_negative_revision_in_a_txn_is_compacted_only_after_a_compaction():
    read = Txn(success=(Range(b"a", revision=-1),))
    history, setup = [Put(b"a"), read, Compact(1), read], Setup()
    require(history, on_engine(setup), setup)


# ---- automatic compaction

TICKS = st.lists(st.sampled_from([1, 0, 0, 2]), min_size=1, max_size=7)
"""Puts before each tick; the list repeats."""


def automatic_compactions(make_compactor, tick_s, puts, ticks, leads_from, is_reset):
    """Yield the revision at each tick, and the revision of a proposed compaction."""
    clock = ManualClock(1000.0)
    rig = EngineRig(clock=clock, compactor=make_compactor(clock), release=ETCD_3_6)
    TRACE.begin(f"an engine that leads from tick {leads_from}; a tick is {tick_s} s")
    if is_reset:  # its earlier life must not matter
        rig.started()
        for _ in range(ticks):
            rig.put(b"a")
            clock.advance(tick_s)
            rig.engine.step_auto_compaction()
        rig.run()
        rig.engine.reset()
        TRACE.note("Run for a while, then reset.")
    for tick, count in zip(range(ticks), cycle(puts), strict=False):
        if tick == leads_from and not is_reset:
            rig.started()
        for _ in range(count if rig.engine.is_leader else 0):
            rig.ask(RequestKind.PUT, wire.message(Put(b"a")))
        while rig.turn():
            pass
        before = rig.engine.statistics()
        rig.engine.step_auto_compaction()
        is_proposed = rig.engine.statistics().proposals_pending
        while rig.turn():
            pass
        store = rig.engine.store
        TRACE.note(f"Tick {tick}: revision {store.current_revision}.")
        proposed = store.compact_revision if is_proposed else None
        yield before.store.current_revision, proposed
        clock.advance(tick_s)


@effort(20)
@given(
    st.sampled_from([100, 3600, 9000]),
    TICKS,
    st.sampled_from([0, 0, 8, 27]),
    st.booleans(),
)
@example(100, [1], 27, False)
def test_periodic_compaction_keeps_exactly_its_period(
    period_s, puts, leads_from, is_reset
):
    """It runs after one period, and then once per period, but at least every hour."""
    interval, leads_from = 20, 0 if is_reset else leads_from  # in ticks
    tick_s = min(period_s, 3600) / interval
    period = round(period_s / tick_s)
    make = partial(PeriodicCompactor, period_s=period_s)
    ticks = period + 2 * interval + 1
    first = max(period, leads_from + leads_from % 2)  # it looks at every second tick
    revisions, due = [], range(first, ticks, interval)
    for tick, (revision, compacted) in enumerate(
        automatic_compactions(make, tick_s, puts, ticks, leads_from, is_reset)
    ):
        revisions.append(revision)
        assert compacted == (revisions[tick - period] if tick in due else None)


@effort(25)
@given(st.integers(1, 6), TICKS, st.sampled_from([0, 0, 3]), st.booleans())
@example(1, [1, 0, 0, 0, 0, 0, 0], 0, False)
@example(4, [3, 3, 2], 0, True)  # the same revision as before the reset
def test_compaction_by_revision_keeps_exactly_its_count(
    retention, puts, leads_from, is_reset
):
    """It runs every five minutes, if there is something to compact."""
    make, last = partial(RevisionCompactor, retention=retention), 0
    for tick, (revision, compacted) in enumerate(
        automatic_compactions(make, 150, puts, 9, leads_from, is_reset)
    ):
        is_due = tick > 0 and tick % 2 == 0 and revision - retention > last
        assert compacted == (revision - retention if is_due else None)
        last = compacted or last


@pytest.mark.parametrize(
    ("mode", "retention", "kept"),
    [("periodic", "1h", 6), ("periodic", "2", 12), ("revision", "4", 4)],
)
def test_server_compacts_by_its_flags(etcd_factory, mode, retention, kept):
    etcd = etcd_factory(
        clock="frozen", auto_compaction_mode=mode, auto_compaction_retention=retention
    )
    TRACE.begin(f"a server in mode {mode}, retention {retention}, and a put per 10 min")
    for _ in range(18):
        revision = etcd.client().put("a")
        etcd.advance(600)
    # The last put is ten minutes old, so a period ends one put later than a count.
    assert etcd.statistics().store.compact_revision == (
        revision - kept + (mode == "periodic")
    )


def test_periodic_compaction_forgets_the_revisions_from_before_a_reset():
    clock = ManualClock()
    rig = engine_with_writes(5, clock=clock, compactor=PeriodicCompactor(clock, 100))
    rig.engine.step_auto_compaction()
    rig.engine.reset()
    for seconds in (15, 90):
        clock.advance(seconds)
        rig.engine.step_auto_compaction()
        for _ in range(5):
            rig.put(b"a")
    assert rig.engine.store.compact_revision == 1


def test_server_compacts_as_soon_as_its_clock_completes_a_period(etcd_factory):
    etcd = etcd_factory(
        clock="frozen", auto_compaction_mode="periodic", auto_compaction_retention="1h"
    )
    TRACE.begin("a server with a retention of 1h, and one put")
    revision = etcd.client().put("a")
    for seconds, compacted in [(3599, -1), (1, revision)]:
        etcd.advance(seconds)
        assert etcd.statistics().store.compact_revision == compacted


@pytest.mark.patching
@pytest.mark.parametrize("limit", [1, 4])
def test_server_pauses_between_the_batches_of_deletions(monkeypatch, limit):
    pauses, pause_s = [], 0.001234

    async def sleep(seconds):
        pauses.append(seconds)
        await asyncio.sleep(seconds)

    monkeypatch.setattr(driver, "sleep", sleep)
    settings = {"compaction_batch_limit": limit, "compaction_sleep_interval_s": pause_s}
    TRACE.begin(f"a server with {settings}, and 20 puts of one key")
    with miniet.Server(**settings) as etcd:
        etcd.client().compact(max(etcd.client().put("a") for _ in range(20)))
    assert pauses.count(pause_s) in (20 // limit, 20 // limit + 1)


def test_server_compacts_without_being_asked(etcd_factory):
    etcd = etcd_factory(
        auto_compaction_mode="periodic", auto_compaction_retention="1ms"
    )
    TRACE.begin("a server in mode periodic, retention 1ms, and one put")
    revision = etcd.client().put("a")
    assert eventually(
        lambda: etcd.statistics().store.finished_compact_revision == revision
    )


# ---- reads


@effort(40)
@given(CASES)
@example(LONG_HISTORY)
@example(DELETES_AND_PUTS_AGAIN)
@example(THEN_DELETES_AGAIN)
@example(THEN_LIVES_AGAIN)
def test_reads_at_or_above_the_compact_revision_never_change(case):
    run = case.compacting()
    for _ in run.steps():
        run.check_reads()


@effort(25)
@given(CASES)
def test_reads_below_the_compact_revision_fail_as_soon_as_it_is_accepted(case):
    run = case.compacting()
    for _ in run.steps():
        for below in range(1, run.revision):
            with pytest.raises(CompactedError) as refused:
                run.store.read().range(everything(below))
            assert refused.value.compact_revision == run.revision


@effort(25)
@given(CASES)
def test_compacted_and_future_revisions_are_rejected_without_effect(case):
    run = case.compacting().finished()
    before = run.contents()
    with pytest.raises(CompactedError):
        run.store.compact(run.revision)
    with pytest.raises(FutureRevisionError):
        run.store.compact(run.model.revision + 1)
    assert not run.store.step_compaction()
    assert run.contents() == before


@effort(30)
@given(CASES, st.lists(CHANGES, min_size=1, max_size=4))
def test_writes_between_the_steps_are_kept(case, writes):
    run = case.compacting()
    for _, changes in zip(run.steps(), writes, strict=False):
        run.write(changes)
        check_invariants(run.store)
    run.finished().check_reads()
    assert stored_revisions(run.store) == retained_names(*run.rule)


def test_compaction_never_runs_inside_a_write_transaction():
    run = replace(ENDS_IN_A_DELETION, back=1).compacting()
    with run.store.write():
        with pytest.raises(InvariantError):
            run.store.compact(run.model.revision)
        with pytest.raises(InvariantError):
            run.store.step_compaction()
    assert run.store.compact_revision == run.revision


@effort(10)
@given(CASES)
def test_only_a_read_from_before_the_compaction_delays_it(case):
    run = case.written()
    run.compact(0)
    run.finished()
    with run.store.pin() as before:
        run.compact(run.model.revision)
        with run.store.pin():  # a newer read must not hide the older one
            for _ in range(3):
                assert run.store.step_compaction()
        assert len(stored_revisions(run.store)) == len(run.model.changes())
        assert before.range(everything(1)).kvs == []
    with run.store.pin():
        assert stored_revisions(run.finished().store) == retained_names(*run.rule)


@pytest.mark.parametrize("parts_before", [1, 2, 3])
def test_range_stream_never_mixes_revisions(parts_before):
    keys = [b"%03d" % number for number in range(100)]

    async def read(server):
        async def call(path, request):
            await server._calls[f"/etcdserverpb.KV/{path}"].method.handler(
                caller, wire.message(request)
            )

        async def write(value):
            await call("Txn", Txn(success=tuple(Put(key, value) for key in keys)))

        async def receive():
            return wire.message(Range(b"\0", b"\0"))

        async def send(part):
            parts.append(decoded(part.kvs))
            if len(parts) == parts_before:
                await write(b"new")
                await call("Compact", Compact(3, physical=True))

        caller = SimpleNamespace(
            metadata={}, certificate_name="", receive=receive, send=send
        )
        await write(b"old")
        await server._calls["/etcdserverpb.KV/RangeStream"].method.handler(caller)

    async def main():
        async with miniet.AsyncServer(emulate="3.7") as server:
            with suppress(CompactedError):
                await read(server)

    parts = []
    TRACE.begin(f"100 keys, overwritten and compacted after {parts_before} parts")
    asyncio.run(main())
    assert len(parts) >= parts_before
    assert {pair.value for pair in chain(*parts)} == {b"old"}


# ---- what is retained


@effort(50)
@given(CASES)
@example(ENDS_IN_A_DELETION)
def test_generations_shrink_exactly_by_the_rule(case):
    run = case.compacting().finished()
    expected = {}
    for key, history in retained_by_key(*run.rule).items():
        generations = expected[key] = [[]]
        for change in history:
            generations[-1].append((change.revision, change.sub))
            if change.is_deletion:
                generations.append([])
    assert expected == {
        entry.key: [each.pairs() for each in entry.generations()]
        for entry in run.store.index.entries()
    }


@effort(50)
@given(CASES)
def test_retained_records_and_counts_are_those_of_the_model(case):
    run = case.compacting().finished()
    statistics = run.store.statistics()
    for name, count in vars(retained_counts(*run.rule)).items():
        assert getattr(statistics, name) == count, name
    left = retained_names(*run.rule)
    assert stored_revisions(run.store) == left
    assert statistics.compaction_deleted_total == len(run.model.changes()) - len(left)
    assert statistics.index_compacted_revision_count == len(left)
    assert (statistics.compaction_count, statistics.compaction_keep_count) == (0, 0)


@effort(25)
@given(CASES, st.integers(1, 4))
@example(ENDS_IN_A_DELETION, 1)
def test_index_is_compacted_alike_at_once_key_by_key_and_in_steps(case, limit):
    runs = [replace(case, release=ETCD_3_4).written() for _ in range(3)]
    at_once, by_key, in_steps = (run.store.index for run in runs)
    revision, keeps = runs[0].revision, (set(), set(), set())
    assert at_once.compact(revision, keeps[0]) is None
    for entry in by_key.entries():
        entry.compact(revision, keeps[1])
    start = b""
    for _ in range(max(ceil(len(in_steps) / limit), 1)):
        start = in_steps.compact(revision, keeps[2], start, limit)
    assert start is None
    assert keeps[0] == keeps[1] == keeps[2]
    assert len(keeps[0]) == len(runs[0].model.pairs(revision))


def test_large_values_end_a_batch_early_but_not_the_compaction():
    # With the smallest step, a batch reads 8 KiB. One size fills that exactly.
    for size in range(8192 - 32, 8192):
        history = [[Put(b"a", bytes(size))]] * 4
        run = Case(history, batch_limit=20).compacting()
        left = [len(stored_revisions(run.store)) for _ in run.steps()]
        assert all(before - after <= 2 for before, after in pairwise(left))
        assert left[-1] == 1


@effort(10)
@given(CASES)
def test_compaction_marks_have_the_format_of_etcd(case):
    run = case.compacting().finished()
    mark = run.revision.to_bytes(8) + b"_" + bytes(8)
    assert run.contents()["marks"] == [
        (b"finishedCompactRev", mark),
        (b"scheduledCompactRev", mark),
    ]


@effort(15)
@given(CASES)
@example(Case([[Put(b"a")], [DeleteRange(b"a")]]))
@example(Case([[Put(b"a")], [DeleteRange(b"a")], [Put(b"b")], [DeleteRange(b"b")]], 2))
def test_hash_is_the_same_whether_or_not_a_release_keeps_deletions(case):
    runs = [replace(case, release=each).compacting() for each in (ETCD_3_4, ETCD_3_6)]
    stores = [run.finished().store for run in runs]
    for at in (0, *range(runs[0].revision + 1, runs[0].model.revision + 1)):
        old, new = (store.hash_by_revision(at).hash for store in stores)
        assert old == new or runs[0].revision == 0  # see `contents`


# ---- crashes


@effort(30)
@given(CASES)
@example(ENDS_IN_A_DELETION)
@example(DELETES_AND_PUTS_AGAIN)
def test_compaction_resumes_after_a_crash_at_any_step_with_the_same_result(case):
    expected = case.compacting().finished().contents()
    for restarted in case.compacting().crashes():
        assert restarted.finished().contents() == expected
    restarted.check_reads()


@pytest.mark.parametrize(("options", "left"), [({}, 32), ({"commit": False}, 33)])
def test_deleted_batch_stays_deleted_after_a_crash_if_committed(options, left):
    run = LONG_HISTORY.compacting()
    run.store.step_compaction()  # the index
    run.store.step_compaction(1, **options)
    assert len(stored_revisions(run.crashed().store)) == left


@effort(30)
@given(CASES)
@example(replace(ENDS_IN_A_DELETION, release=ETCD_3_4))
def test_revision_never_decreases_after_a_crash(case):
    """etcd issue 17780: the compaction had deleted the newest record, a tombstone."""
    for restarted in case.compacting().crashes():
        assert restarted.store.current_revision == restarted.model.revision


# ---- watchers


def check_watch_from_the_compact_revision(run):
    client = Rig(release=run.case.release, store=run.store, model=run.model).client()
    client.create(b"\0", b"\0", start_revision=max(run.revision, 1))
    client.drain()
    assert client.changes(0) == client.expected(client.heard[0])


@effort(25)
@given(CASES)
@example(ENDS_IN_A_DELETION)
def test_watcher_from_the_compact_revision_gets_its_deletions(case):
    """etcd issue 18089: the compaction dropped a tombstone at its own revision."""
    case = replace(case, release=ETCD_3_6, history=[*map(one_per_key, case.history)])
    run = case.compacting()
    for _ in run.steps():
        check_watch_from_the_compact_revision(run)


@effort(25)
@given(CASES)
@example(ENDS_IN_A_DELETION)
def test_watcher_from_the_compact_revision_gets_its_deletions_after_a_crash(case):
    """etcd issue 19179: a restart did not index a tombstone whose puts were deleted."""
    case = replace(case, release=ETCD_3_6, history=[*map(one_per_key, case.history)])
    for restarted in case.compacting().crashes():
        check_watch_from_the_compact_revision(restarted.finished())


@effort(40)
@given(st.integers(1, 12), st.integers(0, 12), st.integers(1, 3), st.integers(0, 3))
@example(12, 0, 1, 1)
def test_watcher_of_a_slow_client_gets_every_event_or_is_canceled(
    count, back, capacity, turns
):
    rig = Rig(
        release=ETCD_3_6, buffer_responses_max=capacity, watch_batch_revisions_max=2
    )
    TRACE.begin(f"{count} puts, and two watchers on a stream of {capacity} responses")
    revision = max(rig.put_many(b"a", count) - back, 1)
    client = rig.client()
    for _ in range(2):
        client.create(b"a", start_revision=2)
    for _ in range(turns):
        rig.watch.step_unsynced()
    TRACE.compact(revision)
    rig.compact(revision)
    for _ in range(turns):
        rig.watch.step_unsynced()
    TRACE.note("Only now read the stream.")
    client.drain()
    client.check_complete()


@pytest.mark.parametrize("release", [ETCD_3_4, ETCD_3_6], ids=["3.4", "3.6"])
@pytest.mark.parametrize("offset", [-1, 0, 1])
def test_lagging_watcher_is_canceled_only_if_it_could_miss_an_event(release, offset):
    rig = Rig(release=release, pass_events_max=1)
    TRACE.begin(f"the rules of {release.line}, and a key that is put and deleted")
    for value in (b"1", None) * 4:
        rig.write({b"a": value})
    client = rig.client()
    client.create(b"a", start_revision=2)
    rig.watch.step_unsynced()
    client.read()
    needed = client.changes(0)[-1].revision + 1
    TRACE.note(f"A watcher from revision 2 needs revision {needed} next.")
    TRACE.compact(needed + offset)
    rig.compact(needed + offset)
    client.drain()
    is_lost = offset > 0 or (offset == 0 and release is ETCD_3_4)
    assert client.heard[0].is_over == is_lost
    client.check_complete()


def one_per_key(changes):
    """Cut a transaction so that it changes no key twice, as etcd's API requires."""
    if all(isinstance(change, Put) for change in changes):
        return list({change.key: change for change in changes}.values())
    return [change for change in changes if isinstance(change, DeleteRange)]


# ---- memory


def serve(etcd, history):
    """Write a history to an empty server; return its client and the model."""
    etcd.reset()
    TRACE.begin("a server around it, and values padded to 2,000 bytes")
    client, model = etcd.client(), Model()
    for change in chain(*history):
        TRACE.write([change], None)
        if isinstance(change, Put):
            change = replace(change, value=change.value.ljust(2000))
            client.put(change.key, change.value)
        else:
            client.delete(change.key, change.range_end)
        model.txn(Txn(success=(change,)))
    return client, model


@effort(15)
@given(history=HISTORIES, burst=BURSTS)
def test_compaction_shrinks_the_index_but_never_the_raft_log_or_the_file(
    etcd_server, history, burst
):
    client, model = serve(etcd_server, history + burst)
    client.compact(1)  # deletes nothing, but commits: the file now has every write
    before = etcd_server.capture().counts
    TRACE.compact(model.revision)
    client.compact(model.revision)
    after = etcd_server.capture().counts
    left = retained_counts(model, model.revision, keeps_deletes=True)
    assert before.index_revision_count > after.index_revision_count
    assert after.index_revision_count == left.index_revision_count
    assert after.raft_first_index == before.raft_first_index
    assert after.raft_payload_bytes > before.raft_payload_bytes
    assert after.backend_size_bytes >= before.backend_size_bytes


@effort(15)
@given(history=HISTORIES, burst=BURSTS)
def test_defragmentation_shrinks_only_the_file(etcd_server, history, burst):
    client, model = serve(etcd_server, history + burst)
    client.compact(1)  # it commits
    in_use_bytes = client.status().dbSizeInUse
    client.compact(model.revision)
    assert client.status().dbSizeInUse < in_use_bytes
    before, data = etcd_server.capture().counts, etcd_server.dump(b"")
    TRACE.compact(model.revision)
    TRACE.note("Defragment.")
    client.defragment()
    after = etcd_server.capture().counts
    assert after.backend_size_bytes < before.backend_size_bytes
    assert after.index_revision_count == before.index_revision_count
    assert after.index_key_bytes == before.index_key_bytes
    assert after.raft_entry_count == before.raft_entry_count
    assert after.raft_payload_bytes == before.raft_payload_bytes
    assert etcd_server.dump(b"") == data


# ---- everything at once

SITUATIONS = {
    # Each representation of a key's history that a compaction must shorten.
    "newest generation in bytes",
    "newest generation in bytearray",
    "closed generations in NoneType",
    "closed generations in bytes",
    "closed generations in list",
    "only a tombstone left",
    "key removed",
    "several generations removed",
    "several closed generations left",
    # Both sides of the index's thresholds.
    "index compacted in several steps",
    "count from the key logs",
    "count by scan",
    # What happens at the same time.
    "repeated compaction",
    "overlapping compactions",
    "write during a compaction",
    "restart during a compaction",
    "compaction waits for an open read",
    "open reads from before and after a compaction",
    "compaction runs beside a newer open read",
    "watcher behind a compaction",
}


@pytest.mark.parametrize(
    ("machine", "examples", "further_situations"),
    [
        (MemoryMachine, 80, set()),
        (LmdbMachine, 60, {"defragmentation during a compaction"}),
    ],
    ids=["memory", "lmdb"],
)
def test_any_interleaving_matches_the_model(machine, examples, further_situations):
    REACHED.clear()
    run_state_machine_as_test(machine, settings=effort(examples, steps=20))
    assert set(REACHED) == SITUATIONS | further_situations
