"""Automatic compaction, by period and by revision count."""

from functools import partial
from itertools import cycle

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.clock import ManualClock
from miniet.engine.compactor import PeriodicCompactor, RevisionCompactor
from miniet.engine.requests import RequestKind
from miniet.testing import wire
from miniet.testing.api import Put
from tests.property.compaction.rigs import engine_with_writes
from tests.property.machines import effort
from tests.property.reports import TRACE
from tests.support.engine_rig import EngineRig
from tests.support.served import eventually
from tests.support.settling import settle
from tests.support.stores import ETCD_3_6

TICKS = st.lists(st.sampled_from([1, 0, 0, 2]), min_size=1, max_size=7)
"""The number of puts before each tick. The list is repeated as needed."""


def automatic_compactions(make_compactor, tick_s, puts, ticks, leads_from, is_reset):
    """For each tick, yield (current revision, proposed compact revision or None)."""
    clock = ManualClock(1000.0)
    rig = EngineRig(clock=clock, compactor=make_compactor(clock), release=ETCD_3_6)
    TRACE.begin(f"an engine that leads from tick {leads_from}; a tick is {tick_s} s")
    if is_reset:  # activity before the reset must not affect the result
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
        settle(rig.turn, "raft's Ready loop")
        before = rig.engine.statistics()
        rig.engine.step_auto_compaction()
        is_proposed = rig.engine.statistics().proposals_pending
        settle(rig.turn, "raft's Ready loop")
        store = rig.engine.store
        TRACE.note(f"Tick {tick}: revision {store.current_revision}.")
        proposed = store.compact_revision if is_proposed else None
        yield before.store.current_revision, proposed
        clock.advance(tick_s)


@pytest.mark.extended
@effort(20)
@given(
    st.sampled_from([100, 3600, 9000]),
    TICKS,
    st.sampled_from([0, 0, 8, 27]),
    st.booleans(),
)
@example(100, [1], 27, False)
def test_periodic_compaction_keeps_exactly_the_retention_period(
    period_s, puts, leads_from, is_reset
):
    """The first compaction runs after one period.

    Later compactions run once per period, but at least once per hour.
    """
    interval, leads_from = 20, 0 if is_reset else leads_from  # in ticks
    tick_s = min(period_s, 3600) / interval
    period = round(period_s / tick_s)
    make = partial(PeriodicCompactor, period_s=period_s)
    ticks = period + 2 * interval + 1
    # The compactor checks only on every second tick.
    first = max(period, leads_from + leads_from % 2)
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
def test_compaction_by_revision_keeps_exactly_the_configured_revision_count(
    retention, puts, leads_from, is_reset
):
    """The compactor runs every five minutes, if there is something to compact."""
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
def test_server_applies_the_auto_compaction_flags(etcd_factory, mode, retention, kept):
    etcd = etcd_factory(
        clock="frozen", auto_compaction_mode=mode, auto_compaction_retention=retention
    )
    TRACE.begin(f"a server in mode {mode}, retention {retention}, and a put per 10 min")
    for _ in range(18):
        revision = etcd.client().put("a")
        etcd.advance(600)
    # The last put is already ten minutes old, so periodic mode retains one put fewer
    # than revision mode.
    assert etcd.statistics().store.compact_revision == (
        revision - kept + (mode == "periodic")
    )


def test_periodic_compaction_forgets_the_revisions_from_before_a_reset():
    clock = ManualClock()
    rig = engine_with_writes(5, clock=clock, compactor=PeriodicCompactor(clock, 100))
    rig.engine.step_auto_compaction()
    rig.engine.reset()
    for seconds in (15, 100):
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


@pytest.mark.extended
def test_server_compacts_automatically(etcd_factory):
    etcd = etcd_factory(
        auto_compaction_mode="periodic", auto_compaction_retention="1ms"
    )
    TRACE.begin("a server in mode periodic, retention 1ms, and one put")
    revision = etcd.client().put("a")
    assert eventually(
        lambda: etcd.statistics().store.finished_compact_revision == revision
    )
