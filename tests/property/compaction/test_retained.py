"""The contents of the index and the backend, during and after a compaction."""

from dataclasses import replace
from itertools import pairwise
from math import ceil

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.errors import InvariantError
from miniet.testing.api import DeleteRange, Put
from tests.property.compaction.cases import CASES, ENDS_IN_A_DELETION, Case
from tests.property.machines import effort
from tests.support.retained import retained_counts, retained_names
from tests.support.stores import ETCD_3_4, ETCD_3_6, stored_revisions


@effort(50)
@given(CASES)
def test_retained_records_and_counts_match_the_model(case):
    run = case.compacting().finished()
    statistics = run.store.statistics()
    for name, count in vars(retained_counts(*run.rule)).items():
        assert getattr(statistics, name) == count, name
    left = retained_names(*run.rule)
    assert stored_revisions(run.store) == left
    assert statistics.compaction_deleted_total == len(run.model.changes()) - len(left)
    assert statistics.index_revision_count == len(left)
    assert (statistics.compaction_count, statistics.compaction_keep_count) == (0, 0)


@effort(25)
@given(CASES, st.integers(1, 4))
@example(ENDS_IN_A_DELETION, 1)
def test_all_ways_of_compacting_the_index_keep_the_same_revisions(case, limit):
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
    # At the smallest step size, a batch reads 8 KiB. One of these value sizes makes a
    # record of exactly 8 KiB.
    for size in range(8192 - 32, 8192):
        history = [[Put(b"a", bytes(size))]] * 4
        run = Case(history, batch_limit=20).compacting()
        left = [len(stored_revisions(run.store)) for _ in run.steps()]
        assert all(before - after <= 2 for before, after in pairwise(left))
        assert left[-1] == 1


@effort(10)
@given(CASES)
def test_compact_revisions_are_stored_in_the_same_format_as_in_etcd(case):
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
        assert old == new or runs[0].revision == 0  # see `Run.contents`


def test_compaction_never_runs_inside_a_write_transaction():
    run = replace(ENDS_IN_A_DELETION, back=1).compacting()
    with run.store.write():
        with pytest.raises(InvariantError):
            run.store.compact(run.model.revision)
        with pytest.raises(InvariantError):
            run.store.step_compaction()
    assert run.store.compact_revision == run.revision
