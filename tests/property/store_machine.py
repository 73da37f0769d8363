"""State machines that compare `Store` with the model; `compaction/` runs them.

Hypothesis interleaves writes, reads, leases, watchers, open reads, overlapping
compactions, single compaction steps and crashes. Steps hold only a few items, so that
small histories reach the thresholds that need thousands of keys in a server.
"""

from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import event
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
)

from miniet.backend import Backend
from miniet.clock import ManualClock
from miniet.engine.lease_store import BackendLeaseStore
from miniet.engine.results import DeleteRangeResult, PutResult, TxnResult
from miniet.errors import DataError
from miniet.lease import Lessor
from miniet.mvcc import EventType, Store
from miniet.mvcc.errors import StorePoisonedError
from miniet.testing.api import DeleteRange, Put, Range, Txn
from miniet.testing.model import Model
from tests.property.engine_target import check_retained
from tests.property.reports import TRACE
from tests.support.invariants import check_invariants
from tests.support.invariants.messages import changed_fields, check_count
from tests.support.invariants.mvcc import check_key_logs
from tests.support.memory_backend import MemoryBackend
from tests.support.model_bridge import outcome, plain, query
from tests.support.retained import retained_counts
from tests.support.small_steps import small_steps
from tests.support.stores import ETCD_3_4, ETCD_3_6
from tests.support.strategies import (
    BURSTS,
    DELETES,
    ENDS,
    KEYS,
    LEASE_IDS,
    LEASED_PUTS,
    LIVES,
    MANY_KEYS,
    ranges,
)
from tests.support.watch_rig import Rig

# Inside a write txn, read only the current revision. The engine handles other cases.
READS = ranges().map(lambda request: replace(request, revision=0))
PLAIN_DELETES = DELETES.map(lambda request: replace(request, prev_kv=False))
CHANGES = st.lists(st.one_of(LEASED_PUTS, LEASED_PUTS, PLAIN_DELETES), max_size=5)
STEPS = st.lists(st.one_of(LEASED_PUTS, LEASED_PUTS, PLAIN_DELETES, READS), max_size=5)
SHAPES = st.one_of(LIVES, BURSTS, MANY_KEYS)
TRANSACTIONS = st.one_of(st.lists(STEPS, min_size=1, max_size=3), SHAPES)
BACK = st.sampled_from([0, 0, 0, -1, 1, 2, 5, 9, 33])
"""How many revisions before the current revision to compact."""
BATCH_LIMITS = st.sampled_from([1, 2, 3, 7, 1000])
STEP_COUNTS = st.sampled_from([1, 0, 2, 4, 1000, 1000])

REACHED = Counter()
"""How often each situation passed to `reach` has occurred."""


def reach(situation, condition=True):
    """Count a situation; `--hypothesis-show-statistics` shows it as an event."""
    if condition:
        event(situation)
        REACHED[situation] += 1


class StoreMachine(RuleBasedStateMachine):
    """The rules for any backend; a subclass supplies `first_backend` and `crashed`."""

    def __init__(self):
        super().__init__()
        self.cleanup = ExitStack()
        self.model = Model()
        self.committed = self.model.copy()  # the state that survives a crash

    def teardown(self):
        self.cleanup.close()

    @initialize(
        release=st.sampled_from((ETCD_3_6, ETCD_3_4)),
        step_items=st.sampled_from([1, 2, 5, 1024]),
        history=st.tuples(MANY_KEYS, BURSTS, LIVES).flatmap(st.permutations),
        back=BACK,
        is_read=st.booleans(),
        count=STEP_COUNTS,
    )
    def begin(self, release, step_items, history, back, is_read, count):
        """Write an initial history, add a lagging watcher, and start a compaction."""
        self.cleanup.enter_context(small_steps(step_items))
        self.release, self.step_items = release, step_items
        TRACE.begin(f"the rules of {release.line} and steps of {step_items} items")
        self.open(self.first_backend())
        for transactions in history:
            self.write(transactions)
        self.watch(b"a", b"\0", 0)
        if is_read:
            self.open_read()
        self.compact(back, 1000, count)

    def open(self, backend):
        """Start from the committed state. Clients and open reads are gone."""
        self.backend, self.model = backend, self.committed.copy()
        backend.before_commit = self.note_commit
        self.lessor = Lessor(ManualClock(), BackendLeaseStore(backend))
        self.store = self.lessor.range_deleter = Store(
            backend, self.lessor, self.release
        )
        self.lessor.restore()
        self.store.restore()
        self.client = Rig(
            release=self.release,
            store=self.store,
            model=self.model,
            buffer_responses_max=3,
            watch_batch_revisions_max=7,
        ).client()
        self.open_reads = []
        self.hashes = {}  # compaction revision -> HashKV just before the compaction
        # Of several unfinished compactions, a restart repeats only the newest.
        self.unfinished = self.model.compactions[-1:] * self.store.compaction_pending
        reach("restart during a compaction", self.unfinished)

    def note_commit(self):
        self.committed = self.model.copy()

    # ---- writes, reads and leases

    def execute(self, txn, step):
        if isinstance(step, Put):
            return PutResult(txn.put(step.key, step.value, step.lease))
        if isinstance(step, DeleteRange):
            deleted, revision = txn.delete_range(step.key, step.range_end)
            return DeleteRangeResult(revision, deleted, [])
        return txn.range(query(step)).own()

    def grant_leases(self, steps):
        for step in steps:
            if isinstance(step, Put) and step.lease not in (0, *self.model.leases):
                self.lessor.grant(step.lease, self.model.grant(step.lease, 60))

    @rule(transactions=TRANSACTIONS)
    def write(self, transactions):
        reach("write during a compaction", self.unfinished)
        for steps in transactions:
            self.grant_leases(steps)
            expected = self.model.txn(Txn(success=tuple(steps)))
            TRACE.write(steps, self.model.revision)
            with self.store.write() as txn:
                results = [self.execute(txn, step) for step in steps]
            result = TxnResult(self.store.current_revision, True, results)
            assert plain(result) == plain(expected)

    @rule(requests=st.lists(ranges(), min_size=4, max_size=8))
    def read(self, requests):
        for request in requests:
            self.check_range(self.store.read(), request, self.model)

    def check_range(self, view, request, model):
        expected = outcome(partial(model.range, request))
        is_long = model is not self.model
        remark = (
            f"In the long read from revision {model.revision}:" if is_long else None
        )
        with TRACE.reading(request, remark):
            assert outcome(partial(view.range, query(request))) == expected

    @rule(key=KEYS, lease=st.sampled_from(LEASE_IDS))
    def revoke_lease(self, key, lease):
        self.write([[Put(key, b"leased", lease)]])
        TRACE.note(f"Revoke lease {lease}.")
        self.model.revoke(lease)
        self.lessor.revoke(lease)

    @precondition(lambda self: len(self.open_reads) < 2)
    @rule()
    def open_read(self):
        """Begin a long read, which must keep seeing the store as it is now."""
        TRACE.note("Begin a long read.")
        self.open_reads.append((self.store.pin().__enter__(), self.model.copy()))

    @precondition(lambda self: self.open_reads)
    @rule(newest=st.booleans())
    def close_read(self, newest):
        TRACE.note(f"End the {'newest' if newest else 'oldest'} long read.")
        view, _ = self.open_reads.pop(-newest)
        view.__exit__(None, None, None)

    # ---- watchers

    @rule(key=KEYS, end=ENDS, offset=st.sampled_from([0, 0, -1, 1, 3, 40]))
    def watch(self, key, end, offset):
        """Create a watcher near the compact revision, but do not read its events."""
        start = max(self.model.compact_revision + offset, 1)
        TRACE.note(f"Watch from {key} to {end} at revision {start}; read later.")
        self.client.create(key, end, start_revision=start)

    @precondition(lambda self: self.client.asked or self.client.heard)
    @rule()
    def watchers_catch_up(self):
        TRACE.note("Read all watches.")
        self.client.drain()
        self.client.check_complete()

    # ---- compaction

    @rule(transactions=TRANSACTIONS, back=BACK, limit=BATCH_LIMITS, count=STEP_COUNTS)
    def write_and_compact(self, transactions, back, limit, count):
        """Write before compacting, or most compactions would be rejected."""
        self.write(transactions)
        self.compact(back, limit, count)

    @rule(transactions=LIVES, limit=BATCH_LIMITS)
    def compact_at_a_deletion(self, transactions, limit):
        """Compact exactly at a deletion, where etcd bugs lost revisions and events."""
        while self.open_reads:
            self.close_read(newest=True)
        self.write_and_compact(transactions, 0, limit, 1000)

    @rule(transactions=LIVES, limit=BATCH_LIMITS, newest=st.booleans())
    def compact_between_two_reads(self, transactions, limit, newest):
        """Only the older read delays the compaction, whichever read ends first."""
        while self.open_reads:
            self.close_read(newest=True)
        self.open_read()
        self.write_and_compact(transactions, len(transactions) // 2, limit, 0)
        self.open_read()
        self.run_compaction(limit, 1000)
        self.close_read(newest)
        self.run_compaction(limit, 1000)

    @rule(back=BACK, batch_limit=BATCH_LIMITS, count=STEP_COUNTS)
    def compact(self, back, batch_limit, count):
        """Request a compaction, then run steps of the oldest unfinished compaction."""
        revision = self.model.revision - back
        TRACE.compact(revision)
        before = outcome(lambda: self.store.hash_by_revision(revision).hash)
        accepted = outcome(lambda: self.model.compact(revision))
        refused = outcome(lambda: self.store.compact(revision))
        assert refused == (None if accepted == self.model.revision else accepted)
        if refused is None:
            assert self.committed.compact_revision == revision
            reach("overlapping compactions", self.unfinished)
            reach("repeated compaction", len(self.model.compactions) > 1)
            watch = self.client.rig.watch
            reach("watcher behind a compaction", watch.has_unsynced)
            self.unfinished.append(revision)
            # Without live keys, a compaction changes the hash; see `miniet.mvcc.hash`.
            if self.model.pairs(revision):
                self.hashes[revision] = before
        self.run_compaction(batch_limit, count)

    @precondition(lambda self: self.unfinished)
    @rule(batch_limit=BATCH_LIMITS, count=STEP_COUNTS)
    def run_compaction(self, batch_limit, count):
        before = self.store.hash_by_revision(0)
        for _ in range(count):
            if not self.unfinished or not self.step_compaction(batch_limit):
                break
        else:
            assert count < 1000, "the compaction does not end"
        if self.model.pairs(self.model.revision) and self.model.compact_revision > 0:
            assert self.store.hash_by_revision(0) == before

    def step_compaction(self, batch_limit):
        """Run and check one step; return False if an open read blocks it."""
        TRACE.note(f"Run a compaction step (batch limit {batch_limit}).")
        store, revision = self.store, self.unfinished[0]
        are_older = {old.compact_revision < revision for _, old in self.open_reads}
        is_blocked = True in are_older
        reach("compaction waits for an open read", is_blocked)
        reach("open reads from before and after a compaction", len(are_older) == 2)
        reach("compaction runs beside a newer open read", are_older == {False})
        is_index_step, counts = store.is_compacting_index, store.statistics()
        index = self.index_contents() if is_index_step else {}
        is_more = store.step_compaction(batch_limit)
        after = store.statistics()
        deleted = after.compaction_deleted_total - counts.compaction_deleted_total
        if is_blocked:
            problem = f"the compaction at {revision} did not wait for an older read"
            assert not is_index_step, f"{problem}: it ran a step on the keyIndex"
            assert after == counts, f"{problem}: {changed_fields(counts, after)}"
        elif is_index_step:
            assert not deleted
            self.check_index_step(index, revision)
        else:
            assert deleted <= batch_limit
            assert after.index_revision_count == counts.index_revision_count
        if store.finished_compact_revision == revision:
            self.unfinished.pop(0)
            if revision in self.hashes and self.release.keeps_compaction_hashes:
                assert store.hash_by_revision(revision).hash == self.hashes[revision]
        assert is_more == bool(self.unfinished)
        return not is_blocked

    def index_contents(self):
        """Map each key to (revision count, buffer type, closed generation count)."""
        return {
            each.key: (
                each.revision_count,
                type(each.revisions),
                len(each.closed or ()),
            )
            for each in self.store.index.entries()
        }

    def check_index_step(self, before, revision):
        after = self.index_contents()
        changed = [key for key in before if after.get(key) != before[key]]
        assert len(changed) <= 2 * self.step_items
        for key in changed:
            _, newest, closed_count = before[key]
            reach(f"newest generation in {newest.__name__}")
            reach("no closed generation", closed_count == 0)
            reach("one closed generation", closed_count == 1)
            reach("several closed generations", closed_count > 1)
            reach("key removed", key not in after)
            if key in after:
                reach("only a tombstone left", self.is_lone_tombstone(key))
                closed_left = after[key][2]
                reach("several generations removed", closed_count - closed_left > 1)
                reach("several closed generations left", closed_left > 1)
        if self.store.is_compacting_index:
            reach("index compacted in several steps")
            return
        counts = self.store.statistics()
        left = retained_counts(self.model, revision, self.store.keeps_deletes)
        kept = counts.index_revision_count
        check_count("revisions after compaction", kept, left.index_revision_count)
        check_key_logs(self.store.index, revision)

    def is_lone_tombstone(self, key):
        entry = self.store.index.entry(key)
        return entry.revision_count == 1 and not entry.revisions

    # ---- crashes

    @rule(commit=st.booleans())
    def crash(self, commit):
        TRACE.note(f"{'Commit, then crash' if commit else 'Crash'} and restart.")
        before = self.store.hash_by_revision(0).hash
        if commit:
            self.backend.commit()
        self.open(self.crashed())
        if commit:
            assert self.store.hash_by_revision(0).hash == before

    # ---- invariants

    @invariant()
    def reads_are_those_of_the_model(self):
        check_invariants(self.store)
        assert self.store.current_revision == self.model.revision
        assert self.store.compact_revision == self.model.compact_revision
        assert self.store.statistics().compaction_count == len(self.unfinished)
        counter = self.store.index._counter
        logged_after = max(
            counter._creations.complete_after, counter._deletions.complete_after
        )
        for view, model in [(self.store.read(), self.model), *self.open_reads]:
            oldest, newest = max(model.compact_revision, 1), model.revision
            for at in {oldest - 1, oldest, oldest + 1, (oldest + newest) // 2, newest}:
                self.check_range(view, Range(b"\0", b"\0", revision=at), model)
                # With a limit, the index counts the keys without visiting them.
                self.check_range(view, Range(b"ab", b"\0", 1, at), model)
            reach("count from the key logs", logged_after <= oldest < newest)
            reach("count by scan", oldest < logged_after)

    @invariant()
    def history_above_the_compact_revision_is_whole(self):
        first = self.model.compact_revision + 1
        assert [
            (each.type == EventType.DELETE, each.key, each.mod_revision)
            for each in self.store.read_events(first, 10**9)
        ] == [
            (change.is_deletion, change.key, change.revision)
            for change in self.model.changes()
            if change.revision >= first
        ]

    @invariant()
    def leases_hold_the_keys_put_with_them(self):
        held = {each.id: each.sorted_keys() for each in self.lessor.leases()}
        assert held == {id: self.model.keys_of(id) for id in self.model.leases}

    @precondition(lambda self: not self.unfinished)
    @invariant()
    def nothing_else_is_retained(self):
        check_retained(self.store, self.model)


class MemoryMachine(StoreMachine):
    """Runs on an in-memory backend, which can simulate a disk error at any write."""

    def first_backend(self):
        return MemoryBackend()

    def crashed(self):
        return self.backend.crashed()

    @rule(steps=CHANGES, writes=st.integers(0, 4))
    def disk_fails_in_a_write(self, steps, writes):
        TRACE.note(f"The disk fails after {writes} writes of {steps}; restart.")
        self.grant_leases(steps)
        self.backend.batch_tx.writes_left = writes
        try:
            with self.store.write() as txn:
                for step in steps:
                    self.execute(txn, step)
        except DataError:
            hash_kv = partial(self.store.hash_by_revision, 0)
            for refused in (self.store.read, self.store.write, hash_kv):
                with pytest.raises(StorePoisonedError):
                    refused()
        self.open(self.crashed())

    @precondition(lambda self: self.unfinished and not self.open_reads)
    @rule(batch_limit=BATCH_LIMITS, writes=st.integers(0, 4))
    def disk_fails_in_a_compaction(self, batch_limit, writes):
        TRACE.note(f"The disk will fail after {writes} writes; then restart.")
        self.backend.batch_tx.writes_left = writes
        with suppress(DataError):
            self.run_compaction(batch_limit, 1000)
        self.open(self.crashed())


class LmdbMachine(StoreMachine):
    """Runs on the real LMDB backend, and adds a rule for defragmentation."""

    def first_backend(self):
        directory = Path(self.cleanup.enter_context(TemporaryDirectory()))
        backend = Backend(directory / "db", quota_bytes=1 << 20, durable=False)
        backend.open()
        self.cleanup.callback(backend.close, commit=False)
        return backend

    def crashed(self):
        self.backend.close(commit=False)
        self.backend.open()
        return self.backend

    @rule()
    def defragment(self):
        TRACE.note("Defragment.")
        reach("defragmentation during a compaction", self.unfinished)
        self.backend.defragment()
        check_invariants(self.backend)
