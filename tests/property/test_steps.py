"""Compares multi-step reads and deletes with the model, on a real backend.

Each seed is one schedule: after every step, another read, write, compaction,
defragmentation, commit or crash may get its turn.
"""

from functools import partial
from random import Random

import pytest

from miniet.backend import Backend
from miniet.clock import ManualClock
from miniet.common.steps import Work
from miniet.engine import txn
from miniet.engine.lease_store import BackendLeaseStore
from miniet.engine.request_codec import txn_request
from miniet.errors import RequestError
from miniet.lease import Lessor
from miniet.mvcc import Store
from miniet.server.services.convert import txn_response
from miniet.server.services.large_responses import response_steps
from miniet.testing.api import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from miniet.testing.model import Model
from miniet.testing.wire import message
from tests.support.invariants import check_invariants
from tests.support.model_bridge import outcome, plain, query
from tests.support.small_steps import small_steps
from tests.support.stores import ETCD_3_4, ETCD_3_6

KEYS = [b"k%02d" % number for number in range(24)]
TURNS = 1200


class Schedule:
    """Any number of reads, and at most one exclusive job, as in the server."""

    def __init__(self, rng, path):
        self.rng, self.model = rng, Model()
        self.release = rng.choice((ETCD_3_4, ETCD_3_6))
        self.backend = Backend(path, quota_bytes=1 << 20, durable=False)
        self.reads, self.exclusive = [], None
        self.overtaken_reads = 0
        self.open()

    def open(self):
        self.backend.open()
        self.lessor = Lessor(ManualClock(), BackendLeaseStore(self.backend))
        self.store = Store(self.backend, self.lessor, self.release, returns_views=True)
        self.store.restore()

    def close(self):
        for work in filter(None, (*self.reads, self.exclusive)):
            work.close()
        self.reads, self.exclusive = [], None
        self.backend.close(commit=False)

    def turn(self):
        rng, draw = self.rng, self.rng.random()
        if draw < 0.002 and self.exclusive:
            self.close()  # a crash: no part of the running write may remain
            self.open()
        elif draw < 0.005 and self.reads:
            self.reads.pop().close()  # the client cancels
        elif draw < 0.1 and len(self.reads) < 3:
            begin = rng.choice((self.range, self.range, self.read_only_txn, self.hash))
            self.reads.append(Work(self.pinned(begin)))
        elif draw < 0.5 and self.reads:
            work = rng.choice(self.reads)
            if work.step():
                self.reads.remove(work)
        elif self.exclusive is None:
            self.backend.commit()
            jobs = (self.write, self.compact, self.backend.defragment_steps)
            self.exclusive = Work(rng.choices(jobs, (20, 8, 1))[0]())
        elif self.exclusive.step():
            self.exclusive = None
            check_invariants(self.store)

    # ---- requests

    def bounds(self):
        first, last = sorted(self.rng.sample(KEYS, 2))
        return self.rng.choice(((first, last), (first, b"\0"), (b"\0", b"\0")))

    def some_range(self, revision=0):
        rng, maybe = self.rng, lambda value: self.rng.choice((0, 0, value))
        return Range(
            *self.bounds(),
            limit=rng.choice((0, 1, 7)),
            revision=revision,
            sort_order=rng.choice(list(SortOrder)),
            sort_target=maybe(rng.choice(list(SortTarget))),
            keys_only=bool(maybe(True)),
            count_only=rng.random() < 0.15,
            max_mod_revision=maybe(self.model.revision - 1),
        )

    def some_txn(self, *operations):
        target, operand = self.rng.choice(
            ((CompareTarget.VERSION, 4), (CompareTarget.VALUE, b"c"))
        )
        compare = Compare(*self.bounds(), CompareResult.LESS, target, operand)
        return Txn((compare,), operations, operations[:-1])

    def execute(self, request, view):
        record = txn_request(message(request))
        return txn.execute_steps(record, self.store, self.lessor, self.release, view)

    # ---- reads: each must see the store as it was when the read began

    def pinned(self, begin):
        with self.store.pin() as view:
            yield from begin(view)
            self.overtaken_reads += view.revision < self.store.current_revision

    def range(self, view):
        request = self.some_range(self.model.revision - self.rng.choice((0, 0, 1, 3)))
        expected = outcome(partial(self.model.range, request))
        try:
            result = yield from view.range_steps(query(request))
        except RequestError as error:
            result = error
        assert plain(result) == expected

    def read_only_txn(self, view):
        request = self.some_txn(self.some_range(), self.some_range())
        expected = plain(self.model.txn(request))
        assert plain((yield from self.execute(request, view))) == expected

    def hash(self, view):
        # Without live keys, a compaction changes the hash; see `miniet.mvcc.hash`.
        if self.model.pairs(self.model.revision):
            expected = self.store.hash_by_revision(0)
            assert (yield from self.store.hash_steps(0)) == expected

    def encode(self, result):
        expected = txn_response(b"header", result)
        assert (yield from response_steps(b"header", result)) == expected

    # ---- writes: the model changes in their last step

    def write(self):
        rng = self.rng
        if rng.random() < 0.3:
            delete = DeleteRange(*self.bounds(), prev_kv=rng.random() < 0.5)
            request = self.some_txn(delete, Txn(success=(self.some_range(),)))
        else:
            values = (b"", b"a", b"b" * 5000, b"c")
            puts = [Put(key, rng.choice(values)) for key in rng.sample(KEYS, 8)]
            request = Txn(success=tuple(puts))
        result = yield from self.execute(request, self.store.read())
        assert plain(result) == plain(self.model.txn(request))
        if request.compare:
            self.reads.append(Work(self.encode(result)))

    def compact(self):
        revision = self.model.revision - self.rng.choice((0, 0, 4))
        if revision > max(self.model.compact_revision, 0):
            self.store.compact(revision)
            self.model.compact(revision)
        for _ in range(self.rng.choice((1, 3, 50))):
            self.store.step_compaction(5)
        yield 0


@pytest.mark.extended
@pytest.mark.parametrize(
    "seed",
    [*range(12), *(pytest.param(n, marks=pytest.mark.slow) for n in range(12, 300))],
)
def test_interleaved_incremental_reads_and_deletes_match_the_model(seed, tmp_path):
    schedule = Schedule(Random(seed), tmp_path / "db")
    try:
        with small_steps(2 + seed % 4):
            for _ in range(TURNS):
                schedule.turn()
    finally:
        schedule.close()
    assert schedule.overtaken_reads
    assert not schedule.store._pins
