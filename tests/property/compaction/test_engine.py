"""Compaction in the engine: responses, commits, alarms and cached hashes."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

import miniet
from miniet.engine.errors import CorruptError, StoppedError
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
from miniet.engine.results import CompactionResult
from miniet.server.member import driver
from miniet.testing import wire
from miniet.testing.api import (
    Compact,
    Put,
    Range,
    Txn,
)
from miniet.testing.generator import read_back
from tests.property.compaction.rigs import (
    engine_with_writes,
    on_engine,
)
from tests.property.engine_target import Setup
from tests.property.machines import effort
from tests.property.reports import TRACE, require
from tests.support.settling import rounds, settle
from tests.support.stores import (
    new_store,
)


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
    store = rig.engine.store
    assert store.compaction_pending
    for _ in rounds(lambda: store.compaction_pending, "the compaction"):
        assert rig.engine.step_compaction() == store.compaction_pending
        durable = new_store(rig.backend.crashed())
        for revision, answers in waiting.items():
            is_done = revision <= store.finished_compact_revision
            assert answers == [CompactionResult(9, True)] * is_done
            assert is_done == (revision <= durable.finished_compact_revision)
    assert all(waiting.values())


def test_intermediate_compaction_batches_do_not_commit():
    rig = engine_with_writes(8)
    rig.compact(9)
    commit_count = rig.backend.commit_count
    for _ in rounds(rig.engine.step_compaction, "the compaction"):
        assert rig.backend.commit_count == commit_count


@pytest.mark.parametrize("ending", ["stop", "reset"])
def test_physical_compaction_responds_even_if_a_stop_or_reset_interrupts_it(ending):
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
    settle(rig.engine.step_compaction, "the compaction")
    rig.check()
    assert rig.engine.store.finished_compact_revision == (-1 if is_stopped else 4)
    assert rig.engine.alarms.is_up(alarm)


def test_hashes_of_the_last_ten_compactions_are_kept():
    history = [r for n in range(2, 14) for r in (Put(b"a"), Compact(n, physical=True))]
    setup = Setup()
    require(history + read_back(history), on_engine(setup), setup)


def test_txn_read_at_a_negative_revision_fails_only_after_a_compaction():
    read = Txn(success=(Range(b"a", revision=-1),))
    history, setup = [Put(b"a"), read, Compact(1), read], Setup()
    require(history, on_engine(setup), setup)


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
