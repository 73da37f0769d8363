"""A crash during a compaction or a defragmentation; see also `test_basics.py`."""

from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.testing import histories
from miniet.testing.api import Compact, DeleteRange, Put, Restart, Watch
from miniet.testing.generator import read_back
from miniet.testing.shrinking import without
from tests.property.compaction.cases import CASES, ENDS_IN_A_DELETION, LONG_HISTORY
from tests.property.compaction.rigs import model_after, on_engine
from tests.property.engine_target import SETUPS
from tests.property.interrupted.interruptions import disk_errors, kills, stops
from tests.property.interrupted.law import require_repeatable
from tests.property.interrupted.works import COMPACTION, DEFRAGMENTATION
from tests.property.machines import effort
from tests.property.reports import require
from tests.support.stores import ETCD_3_4, stored_revisions


@pytest.mark.parametrize("interruptions", [kills, disk_errors, stops])
def test_interrupted_defragmentation_can_be_repeated(interruptions):
    """Interrupt it at any step, restart, write, compact, defragment, and restart."""
    require_repeatable(DEFRAGMENTATION, interruptions)


@pytest.mark.parametrize("interruptions", [kills, stops])
def test_interrupted_compaction_can_be_repeated(interruptions):
    require_repeatable(COMPACTION, interruptions)


@pytest.mark.parametrize(("options", "left"), [({}, 32), ({"commit": False}, 33)])
def test_committed_compaction_batch_survives_a_crash(options, left):
    run = LONG_HISTORY.compacting()
    run.store.step_compaction()  # the first step compacts the index
    run.store.step_compaction(1, **options)
    assert len(stored_revisions(run.crashed().store)) == left


@pytest.mark.extended
@effort(30)
@given(CASES)
@example(replace(ENDS_IN_A_DELETION, release=ETCD_3_4))
def test_revision_never_decreases_after_a_crash(case):
    """etcd issue 17780: the compaction had deleted the newest record, a tombstone."""
    for restarted in case.compacting().crashes():
        assert restarted.store.current_revision == restarted.model.revision


@pytest.mark.extended
@effort(60, shrink=False)
@given(
    histories(min_steps=4, restarts=False, all_fields=True),
    st.sampled_from([DeleteRange(b"a"), Put(b"a", b"2")]),
    st.sampled_from([0, 0, 1, 2]),
    SETUPS,
)
def test_compaction_properties_hold_after_a_kill_during_a_compaction(
    history, last, back, setup
):
    """etcd issue 15919: a resumed compaction hashed only the remaining records."""
    history = [*without(history, (Watch,)), Put(b"a", b"1"), last]
    history += [Compact(model_after(history).revision - back), Restart(kill=True)]
    history += read_back(history)
    require(history, on_engine(setup), setup)
