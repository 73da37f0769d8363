"""A store with a real backend and lessor, and the model that it must match."""

from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from miniet.backend import Backend
from miniet.clock import ManualClock
from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import finish
from miniet.engine.lease_store import BackendLeaseStore
from miniet.lease import Lessor
from miniet.mvcc import Store
from miniet.mvcc.revision import revision_key, tombstone_key
from miniet.pb import kv_pb2
from miniet.releases import release_of
from miniet.testing.api import Compact, Grant, Put, Reason, Revoke, Txn
from miniet.testing.model import Model
from tests.property.shortcuts.histories import LEASE_IDS
from tests.support.invariants import check_invariants
from tests.support.retained import retained_by_key
from tests.support.settling import rounds
from tests.support.small_steps import small_steps


def message(change):
    """Convert a change in the model to a protobuf `KeyValue`."""
    return kv_pb2.KeyValue(
        key=change.key,
        create_revision=change.create_revision,
        mod_revision=change.revision,
        version=change.version,
        value=change.value,
        lease=change.lease,
    )


def record(change):
    """Return the backend key and value that store a change."""
    if change.is_deletion:
        value = kv_pb2.KeyValue(key=change.key).SerializeToString()
        return tombstone_key(change.revision, change.sub), value
    value = message(change).SerializeToString()
    return revision_key(change.revision, change.sub), value


def copied(pairs):
    return [(bytes(key), bytes(value)) for key, value in pairs]


@contextmanager
def open_backend(**settings):
    settings = {"quota_bytes": 1 << 26, "durable": False, **settings}
    with (
        TemporaryDirectory() as directory,
        closing(Backend(Path(directory, "db"), **settings)) as backend,
    ):
        backend.open()
        yield backend


@contextmanager
def open_member(history, **settings):
    """Yield an empty member that uses the step size of `history`."""
    with small_steps(history.step_items), open_backend(**settings) as backend:
        yield Member(history, backend)


class Member:
    def __init__(self, history, backend):
        self.backend, self.rng = backend, Random(history.seed)
        self.release = release_of(history.release)
        self.clock = ManualClock()
        self.model = Model(release=self.release, now_s=self.clock.monotonic_s())
        self.lessor = Lessor(
            self.clock,
            BackendLeaseStore(backend),
            checkpoints=True,
            persist_checkpoints=True,
        )
        self.store = self.lessor.range_deleter = Store(
            backend, self.lessor, self.release
        )
        self.store.restore()
        self.apply(*map(Grant, LEASE_IDS))
        self.requests = history.requests(self.model)

    def apply_history(self):
        for request in self.requests:
            self.apply(request)

    def apply(self, *requests):
        for request in requests:
            finish(self.apply_steps(request))

    def apply_steps(self, request):
        """Apply a request as the engine does; the model changes in the last step."""
        match request:
            case Grant():
                self.lessor.grant(request.lease_id, request.ttl_s)
            case Revoke():
                lease = self.lessor.lookup(request.lease_id)
                keys = yield from lease.sorted_keys_steps()
                yield from self.store.delete_keys_steps(keys)
                self.lessor.revoke(request.lease_id)
            case Compact():
                yield from self._compact_steps(request.revision)
            case Txn():
                yield from self._write_steps(request.success)
            case _:
                yield from self._write_steps([request])
        assert not isinstance(self.model.apply(request), Reason)

    def _compact_steps(self, revision):
        end = revision_key(revision + 1, 0)
        record_count = len(list(self.store.batch_tx.keys(KEY_BUCKET, b"", end)))
        batch_limit, pause_count = self.rng.choice([1, 7, 1000, 1000]), 0
        self.store.compact(revision)
        for _ in rounds(
            lambda: self.store.step_compaction(batch_limit, commit=False),
            "the compaction",
        ):
            pause_count += self.store.is_compaction_pause_due
            yield 1
        assert pause_count == record_count // batch_limit

    def _write_steps(self, operations):
        with self.store.write() as txn:
            for each in operations:
                if isinstance(each, Put):
                    txn.put(each.key, each.value, each.lease)
                    continue
                live = self.model.pairs(self.model.revision, each.key, each.range_end)
                count, _ = yield from txn.delete_range_steps(each.key, each.range_end)
                assert count == len(live)
            yield from txn.prepare_end_steps()

    def restart(self, *, bulk):
        """Reload the store from the backend.

        With `bulk`, load it as at startup. Otherwise load it as after a raft snapshot.
        """
        finish(self.store.restore_steps(bulk=bulk, leases=self.lessor.restore_steps()))
        self.model.demote()

    def readable_revisions(self):
        return range(max(self.model.compact_revision, 1), self.model.revision + 1)

    def retained(self):
        """Return the model's changes that survive its compactions, by key."""
        keeps_deletes = self.release.keeps_deletes_at_compaction
        return retained_by_key(self.model, self.model.compact_revision, keeps_deletes)

    def expected_records(self):
        return sorted(record(c) for each in self.retained().values() for c in each)

    def check(self):
        """Compare the revisions, records, keyIndex and leases with the model."""
        store, model = self.store, self.model
        assert store.current_revision == model.revision
        assert store.finished_compact_revision == model.compact_revision
        assert copied(store.batch_tx.range(KEY_BUCKET, b"")) == self.expected_records()
        assert {
            entry.key: [pair for each in entry.generations() for pair in each.pairs()]
            for entry in store.index.entries()
        } == {
            key: [(change.revision, change.sub) for change in changes]
            for key, changes in self.retained().items()
        }
        keys_of = {lease_id: [] for lease_id in model.leases}
        for pair in model.pairs(model.revision):
            if pair.lease:
                keys_of[pair.lease].append(pair.key)
        assert {each.id: each.sorted_keys() for each in self.lessor.leases()} == keys_of
        # These check the counters, versions and create revisions against the records
        # and the index.
        check_invariants(store)
        check_invariants(self.lessor)
