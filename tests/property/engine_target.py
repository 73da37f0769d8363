"""A whole engine as the target of a history, with its background work under control.

Besides the responses, it checks what no client can see: what the index and the backend
hold when a compaction is finished.
"""

from dataclasses import dataclass

from hypothesis import strategies as st

from miniet.engine.requests import RequestKind
from miniet.engine.results import (
    DeleteRangeResult,
    LeaseGrantResult,
    PutResult,
    TxnResult,
)
from miniet.errors import RequestError
from miniet.mvcc import RangeResult
from miniet.pb import kv_pb2, rpc_pb2
from miniet.releases import CURRENT, release_of
from miniet.server.services import convert
from miniet.testing import api, wire
from miniet.testing.model import Model
from miniet.testing.properties import CrashError
from miniet.watch import WatchCreate
from tests.property.reports import describe_error
from tests.support.engine_rig import EngineRig
from tests.support.model_bridge import REFUSALS, query
from tests.support.retained import retained_counts, retained_names
from tests.support.small_steps import small_steps
from tests.support.stores import new_store, stored_revisions

KINDS = {
    api.Put: RequestKind.PUT,
    api.DeleteRange: RequestKind.DELETE_RANGE,
    api.Txn: RequestKind.TXN,
    api.Compact: RequestKind.COMPACTION,
    api.Grant: RequestKind.LEASE_GRANT,
    api.Revoke: RequestKind.LEASE_REVOKE,
}
"""The requests that go through the raft log."""
_ENCODERS = {
    RangeResult: (convert.range_response, rpc_pb2.RangeResponse),
    PutResult: (convert.put_response, rpc_pb2.PutResponse),
    DeleteRangeResult: (convert.delete_range_response, rpc_pb2.DeleteRangeResponse),
    TxnResult: (convert.txn_response, rpc_pb2.TxnResponse),
}
ALL = 1000
"""More steps than any compaction here takes."""


@dataclass(frozen=True)
class Setup:
    """How the engine is configured, and how fast it compacts.

    pace: compaction steps after each request.
    resumed_pace: compaction steps after a restart.
    last_steps: compaction steps before a restart, each after a periodic commit. With
        `ALL`, a kill loses only the step that ends the compaction.
    """

    release: str = "3.6"
    batch_limit: int = 1
    step_items: int = 1024
    snapshot_count: int = 1000
    pace: int = ALL
    resumed_pace: int = ALL
    last_steps: int = 0


SETUPS = st.builds(
    Setup,
    st.sampled_from(["3.6", *CURRENT]),
    batch_limit=st.sampled_from([1, 2, 3, 1000]),
    step_items=st.sampled_from([1024, 1]),
    snapshot_count=st.sampled_from([1000, 3]),
    pace=st.sampled_from([2, 3, 4, 1, 0, ALL]),
    resumed_pace=st.sampled_from([ALL, ALL, 0]),
    last_steps=st.sampled_from([ALL, ALL, 1, 3, 0]),
)


class EngineTarget:
    """An exception or a failed internal check is reported as a crash."""

    def __init__(self, setup, rig=None):
        self.setup, self.model = setup, Model()
        self.release = release_of(setup.release)
        self.hashed = []  # compactions that were accepted since the startup
        self.rig = rig or (
            EngineRig(
                release=self.release,
                compaction_batch_limit=setup.batch_limit,
                snapshot_count=setup.snapshot_count,
            ).started()
        )

    def send(self, request):
        return self._guarded(self._send, request)

    def watch(self, request, until):
        return self._guarded(self._watch, request)

    def _guarded(self, carry_out, request):
        try:
            with small_steps(self.setup.step_items):
                self.model.apply(request)
                try:
                    outcome = carry_out(request)
                except RequestError as error:
                    outcome = REFUSALS[type(error)]
                is_restart = isinstance(request, api.Restart)
                self.step(self.setup.resumed_pace if is_restart else self.setup.pace)
                return outcome
        except Exception as error:
            raise CrashError(describe_error(error)) from error

    def _send(self, request):
        match request:
            case api.Range():
                return _outcome(self.rig.engine.store.read().range(query(request)))
            case api.HashKV():
                return self._hash(request.revision)
            case api.Defragment():
                return self.rig.backend.commit()  # see the LMDB machine for the rest
            case api.Restart():
                for _ in range(self.setup.last_steps):
                    self.rig.backend.commit()
                    if not self.rig.engine.step_compaction():
                        break
                self.rig = self.rig.restarted(crash=request.kill).started()
                self.hashed.clear()
                return None
        answers = self.rig.ask(KINDS[type(request)], wire.message(request))
        while self.rig.turn():
            pass
        if isinstance(request, api.Compact):
            self._await_compaction(request, answers)
        [answer] = answers
        return _outcome(answer)

    def _await_compaction(self, request, answers):
        if answers and isinstance(answers[0], RequestError):
            return
        self.hashed.append(request.revision)
        if not request.physical:
            assert answers, "a logical compaction waits for the deletions"
            return
        for _ in range(ALL):
            if not answers:
                self.rig.engine.step_compaction()
        durable = new_store(self.rig.backend.crashed(), release=self.release)
        assert not durable.compaction_pending, "a physical compaction responded early"
        self.check_retained()

    def _hash(self, revision):
        store = self.rig.engine.store
        finished = [r for r in self.hashed if r <= store.finished_compact_revision]
        known = finished[:-11:-1] * self.release.keeps_compaction_hashes
        assert store.hashed_revisions == known
        try:
            found = store.hash_by_revision(revision)
        except RequestError:
            is_answered = revision == self.model.compact_revision or revision in known
            assert not (is_answered and self.release.keeps_compaction_hashes)
            raise
        assert self.release.keeps_compaction_hashes or (
            revision != self.model.compact_revision
        )
        assert found.revision == (revision or self.model.revision)
        assert found.current_revision == self.model.revision
        return api.HashAnswer(found.hash, found.compact_revision)

    def _watch(self, request):
        watch = self.rig.engine.watch
        stream = watch.new_stream(lambda: None)
        stream.create(WatchCreate(**vars(request)))
        responses = []
        for _ in range(ALL):
            watch.step_unsynced()
            responses += stream.take(ALL)
            if not watch.has_unsynced:
                break
        stream.close()
        events = [kv_pb2.Event.FromString(e) for r in responses for e in r.events]
        return api.WatchAnswer(
            [*map(wire.event, events)], responses[-1].compact_revision
        )

    def step(self, count):
        """Run compaction steps; check everything if the last compaction ends."""
        store = self.rig.engine.store
        for _ in range(count if store.compaction_pending else 0):
            before = store.compaction_deleted_total
            is_more = self.rig.engine.step_compaction()
            assert store.compaction_deleted_total - before <= self.setup.batch_limit
            if not is_more:
                self.check_retained()
                return
        assert count < ALL or not store.compaction_pending, "it does not end"

    def check_retained(self):
        self.rig.check()
        check_retained(self.rig.engine.store, self.model)


def check_retained(store, model):
    """Check that a store without a running compaction holds no more than it must."""
    rule = model, model.compact_revision, store.keeps_deletes
    assert stored_revisions(store) == retained_names(*rule)
    statistics = store.statistics()
    for name, count in vars(retained_counts(*rule)).items():
        assert getattr(statistics, name) == count, name


def _outcome(result):
    if isinstance(result, RequestError):
        raise result
    if isinstance(result, LeaseGrantResult):
        return None
    if type(result) not in _ENCODERS:
        return api.Done(result.revision)
    encode, response_type = _ENCODERS[type(result)]
    header = rpc_pb2.PutResponse(header={"revision": result.revision})
    encoded = encode(header.SerializeToString(), result)
    return wire.outcome(response_type.FromString(encoded))
