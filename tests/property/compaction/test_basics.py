"""The basic properties of compaction, tested on a `Store`.

Hypothesis draws a `case`: some transactions, and a revision to compact at.
`case.compacting()` writes them, requests the compaction, and returns a `run` with

    run.store       the real `Store`, on LMDB
    run.model       a simple reference store, which forgets nothing
    run.revision    the revision of the compaction

A compaction works in steps. A loop over `run.steps()` checks the store before the first
step and after each; `run.finished()` runs them all. `run.crashes()` yields a restarted
run for a crash after each step. `run.contents()` returns the index and the backend, and
`run.check_reads()` compares the store's reads with the model's.

`@effort` sets the number of cases; `@example` adds a boundary case to the drawn ones.
The boundary cases, and the `CASES` of the other files, run on `MemoryBackend`, an
in-memory fake that is stricter than LMDB.
"""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.mvcc import CompactedError, FutureRevisionError
from tests.property.compaction import cases
from tests.property.compaction.cases import ON_LMDB
from tests.property.machines import effort
from tests.support.invariants import check_invariants
from tests.support.retained import retained_by_key, retained_names
from tests.support.stores import everything, stored_revisions
from tests.support.strategies import CHANGES


@pytest.fixture(autouse=True)
def _closes_files():
    yield
    cases.FILES.close()


@effort(40)
@given(ON_LMDB)
@example(cases.LONG_HISTORY)
@example(cases.DELETES_AND_PUTS_AGAIN)
@example(cases.THEN_DELETES_AGAIN)
@example(cases.THEN_LIVES_AGAIN)
def test_reads_at_or_above_the_compact_revision_never_change(case):
    run = case.compacting()
    for _ in run.steps():
        for revision in range(max(run.revision, 1), run.model.revision + 1):
            assert run.read_store(revision) == run.read_model(revision)


@effort(25)
@given(ON_LMDB)
def test_reads_below_the_compact_revision_fail_before_the_compaction_finishes(case):
    run = case.compacting()
    for _ in run.steps():
        for below in range(1, run.revision):
            with pytest.raises(CompactedError) as refused:
                run.store.read().range(everything(below))
            assert refused.value.compact_revision == run.revision


@effort(10)
@given(ON_LMDB)
@example(cases.ENDS_IN_A_DELETION)
def test_store_counts_each_compaction_and_the_tombstones_that_it_keeps(case):
    run = case.compacting().finished()
    retained = retained_by_key(run.model, run.revision, run.store.keeps_deletes)
    changes = (change for each in retained.values() for change in each)
    kept = [c for c in changes if c.is_deletion and c.revision == run.revision]
    assert run.store.kept_tombstone_count == len(kept)
    assert run.store.compactions_total == len(run.model.compactions)


@effort(50)
@given(ON_LMDB)
@example(cases.ENDS_IN_A_DELETION)
@example(cases.DELETES_AND_PUTS_AGAIN)
@example(cases.THEN_DELETES_AGAIN)
def test_key_keeps_the_put_visible_at_the_compact_revision_and_later_changes(case):
    """Each key keeps the put visible at the compact revision, and all later changes.

    With `keeps_deletes`, a tombstone at exactly the compact revision is kept too.
    """
    run = case.compacting().finished()
    retained = retained_by_key(run.model, run.revision, run.store.keeps_deletes)
    expected = {}
    for key, changes in retained.items():
        generations = expected[key] = [[]]
        for change in changes:
            generations[-1].append((change.revision, change.sub))
            if change.is_deletion:
                generations.append([])
    assert expected == {
        entry.key: [generation.pairs() for generation in entry.generations()]
        for entry in run.store.index.entries()
    }


@effort(25)
@given(ON_LMDB)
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
@given(ON_LMDB, st.lists(CHANGES, min_size=1, max_size=4))
def test_writes_made_during_a_compaction_are_kept(case, writes):
    run = case.compacting()
    # One write after each step, until the steps or the writes run out.
    for _, changes in zip(run.steps(), writes, strict=False):
        run.write(changes)
        check_invariants(run.store)
    run.finished().check_reads()
    retained = retained_names(run.model, run.revision, run.store.keeps_deletes)
    assert stored_revisions(run.store) == retained


@effort(30)
@given(ON_LMDB)
@example(cases.ENDS_IN_A_DELETION)
@example(cases.DELETES_AND_PUTS_AGAIN)
def test_compaction_resumes_after_a_crash_at_any_step_with_the_same_result(case):
    expected = case.compacting().finished().contents()
    for restarted in case.compacting().crashes():
        assert restarted.finished().contents() == expected
    restarted.check_reads()  # once is enough: all runs have the same contents
