"""What a compaction guarantees, for any history.

The first tests each state one property. They compact a generated history once, and
check the property between all steps of the compaction, often after a crash there.
The memory properties run on a real server. The state machines at the end interleave
compactions with everything else.

The oracle is `miniet/testing/model.py`, which keeps every change in a dictionary, and
the rule in `tests/support/retained.py`. Neither imports miniet.

`make compaction-mutants` checks that this file alone catches planted bugs.
"""

from dataclasses import dataclass, replace
from itertools import chain, pairwise
from math import ceil

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

from miniet.errors import InvariantError
from miniet.mvcc import CompactedError, FutureRevisionError, Store
from miniet.releases import Release
from miniet.testing.api import DeleteRange, Put, Txn
from miniet.testing.model import Model
from tests.property.machines import effort
from tests.property.store_machine import REACHED, LmdbMachine, MemoryMachine
from tests.property.strategies import BURSTS, CHANGES, HISTORY, LIVES, MANY_KEYS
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
        with self.store.write() as txn:
            for change in changes:
                if isinstance(change, Put):
                    txn.put(change.key, change.value)
                else:
                    txn.delete_range(change.key, change.range_end)

    def compact(self, revision):
        self.revision = revision
        self.model.compact(revision)
        self.store.compact(revision)

    def steps(self):
        """Run the compaction; yield before its first step and after each step."""
        yield
        # Each step visits at least one key or record, so it must end by then.
        for _ in range(2 * len(self.model.changes()) + 2):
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


def one_per_key(changes):
    """Cut a transaction so that it changes no key twice, as etcd's API requires."""
    if all(isinstance(change, Put) for change in changes):
        return list({change.key: change for change in changes}.values())
    return [change for change in changes if isinstance(change, DeleteRange)]


# ---- memory


def serve(etcd, history):
    """Write a history to an empty server; return its client and the model."""
    etcd.reset()
    client, model = etcd.client(), Model()
    for change in chain(*history):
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
