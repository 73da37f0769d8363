"""What a compaction guarantees, for any history.

The first tests play the histories of `miniet check compaction` on a whole engine, a
cluster and a server. The next ones each state one property of `Store`: they compact a
history once, and check between all steps of the compaction, often after a crash there.
The state machines at the end interleave compactions with everything else.

The oracle is `miniet/testing/model.py`, which keeps every change in a dictionary, and
the rule in `tests/support/retained.py`. Neither imports the engine.

`make compaction-mutants` checks that this file alone catches planted bugs.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, cycle, pairwise
from math import ceil
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

import miniet
from miniet.clock import ManualClock, monotonic
from miniet.directories import TemporaryDirectory
from miniet.embedded.hosting.process import pause
from miniet.engine.compactor import PeriodicCompactor, RevisionCompactor
from miniet.engine.errors import StoppedError
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
from miniet.engine.results import CompactionResult
from miniet.errors import InvariantError
from miniet.mvcc import CompactedError, FutureRevisionError, Store
from miniet.releases import Release
from miniet.server.member import driver
from miniet.testing import histories, remote, wire
from miniet.testing.api import (
    Compact,
    DeleteRange,
    Done,
    HashKV,
    Put,
    Range,
    Restart,
    Txn,
    Watch,
)
from miniet.testing.known_issues import LOST_DELETION
from miniet.testing.model import Model
from miniet.testing.properties import UndecidedError, play
from miniet.testing.remote import EmbeddedHost, Remote
from miniet.testing.shrinking import without
from tests.property.engine_target import (
    ALL,
    KINDS,
    SETUPS,
    EngineTarget,
    Setup,
    check_retained,
)
from tests.property.machines import effort
from tests.property.reports import TRACE, require
from tests.property.store_machine import REACHED, LmdbMachine, MemoryMachine
from tests.support.engine_cluster import EngineCluster
from tests.support.engine_rig import EngineRig
from tests.support.model_bridge import key_value
from tests.support.retained import retained_by_key, retained_counts, retained_names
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
        self.store._check()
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
    model = Model()
    for request in history:
        model.apply(request)
    oldest = max(model.compact_revision, 1)
    edges = sorted({oldest - 1, oldest, oldest + 1, model.revision, model.revision + 1})
    return [
        *(Range(b"a", b"\0", revision=at) for at in edges),
        *(Txn(success=(Range(b"a", b"\0", revision=at),)) for at in edges),
        *(HashKV(at) for at in sorted({*edges, *model.compactions})),
        *(
            Txn(success=(Put(b"a"), Txn(success=(Range(b"a", revision=at),))))
            for at in (max(oldest - 1, 1), model.revision + 9)
        ),
    ]


@effort(150, shrink=False)
@given(histories(min_steps=8), SETUPS)
def test_engine_keeps_every_property(history, setup):
    def violations(history):
        target = EngineTarget(setup)
        is_emulated = not target.release.keeps_deletes_at_compaction
        for found in play(history, target):
            if not (is_emulated and found.issue is LOST_DELETION):
                yield found

    require(history + audit(history), violations, setup)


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
    model = Model()
    for request in history:
        model.apply(request)
    history += [Compact(model.revision - back), Restart(kill=True)]
    history += audit(history)
    require(history, lambda history: play(history, EngineTarget(setup)), setup)


@effort(15, shrink=False)
@given(histories(min_steps=12, restarts=False), st.integers(0, 20), st.booleans())
def test_follower_that_missed_compactions_ends_with_the_same_data(
    history, missed_from, needs_snapshot
):
    writes = [request for request in history if type(request) in KINDS]
    kept_count = 1 if needs_snapshot else ALL
    cluster = EngineCluster(
        release=ETCD_3_6,
        compaction_batch_limit=2,
        snapshot_count=kept_count,
        catchup_entries=kept_count,
    ).serve()
    leader, model = cluster.rigs[cluster.leader_id], Model()
    follower_id = min(cluster.rigs.keys() - {cluster.leader_id})
    TRACE.begin(f"two peers, and a raft log of {kept_count} entries")
    for position, request in enumerate(writes):
        if position == min(missed_from, len(writes) - 1):
            TRACE.note("Stop a follower until the end.")
            cluster.stop(follower_id)
        if isinstance(request, Compact):
            request = Compact(request.revision)
        model.apply(request)
        TRACE.write([request], model.revision)
        cluster.ask(partial(leader.ask, KINDS[type(request)], wire.message(request)))
        for rig in cluster.rigs.values():
            rig.engine.step_compaction()
    if writes:
        cluster.restart(follower_id)
    applied_index = leader.engine.applied_index
    engines = [rig.engine for rig in cluster.rigs.values()]
    cluster.run_until(lambda: all(e.applied_index >= applied_index for e in engines))
    for engine in engines:
        for _ in range(ALL):
            engine.step_compaction()
        assert engine.store.compact_revision == model.compact_revision
        check_retained(engine.store, model)
    cluster.settle()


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
@given(histories(min_steps=20), st.sampled_from(["3.6", "3.5", "3.7"]))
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
            found = next(play(history, Settled(s)), None)
        return iter([found] if found else [])

    require([*history, *audit(history), HashKV()], violations, settings)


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


def test_compaction_works_while_the_quota_is_exceeded():
    rig = engine_with_writes(3)
    rig.alarm(AlarmAction.ACTIVATE, AlarmType.NOSPACE)
    assert rig.compact(4) == CompactionResult(4, False)


def test_hashes_of_the_last_ten_compactions_are_kept():
    history = [r for n in range(2, 14) for r in (Put(b"a"), Compact(n, physical=True))]
    setup = Setup()
    require(history + audit(history), lambda h: play(h, EngineTarget(setup)), setup)


def test_negative_revision_in_a_txn_is_compacted_only_after_a_compaction():
    read = Txn(success=(Range(b"a", revision=-1),))
    history, setup = [Put(b"a"), read, Compact(1), read], Setup()
    require(history, lambda h: play(h, EngineTarget(setup)), setup)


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
        run.store._check()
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
    client.compact(model.revision)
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
