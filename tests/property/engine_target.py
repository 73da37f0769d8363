"""Runs a history on a whole engine, while the test schedules the background work.

Besides the responses, the target checks internal state: the contents of the index and
the backend after each compaction.
"""

from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from unittest.mock import patch

from hypothesis import strategies as st

from miniet.engine import state
from miniet.engine.requests import RequestKind
from miniet.engine.results import (
    DeleteRangeResult,
    LeaseGrantResult,
    PutResult,
    TxnResult,
)
from miniet.errors import RequestError
from miniet.mvcc import RangeResult
from miniet.pb import rpc_pb2
from miniet.releases import CURRENT, release_of
from miniet.server.services import convert
from miniet.testing import api, wire
from miniet.testing.known_issues import LOST_DELETION
from miniet.testing.model import Model
from miniet.testing.properties import CrashError, play
from miniet.watch import WatchableStore
from tests.property.engine_stream import EngineStream
from tests.property.reports import describe_error
from tests.support.engine_rig import EngineRig
from tests.support.model_bridge import REFUSALS, query
from tests.support.retained import retained_counts, retained_names
from tests.support.settling import settle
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
    stream_capacity: how many responses are buffered for a client that does not read.
    watch_batch: the maximum revisions per response to an unsynced watcher.
    watch_pace: rounds of event delivery after each request.
    """

    release: str = "3.6"
    batch_limit: int = 1
    step_items: int = 1024
    snapshot_count: int = 1000
    pace: int = ALL
    resumed_pace: int = ALL
    last_steps: int = 0
    stream_capacity: int = 128
    watch_batch: int = 1000
    watch_pace: int = 20


SETUPS = st.builds(
    Setup,
    st.sampled_from(["3.6", *CURRENT]),
    batch_limit=st.sampled_from([1, 2, 3, 1000]),
    step_items=st.sampled_from([1024, 1]),
    snapshot_count=st.sampled_from([1000, 3]),
    pace=st.sampled_from([2, 3, 4, 1, 0, ALL]),
    resumed_pace=st.sampled_from([ALL, ALL, 0]),
    last_steps=st.sampled_from([ALL, ALL, 1, 3, 0]),
    stream_capacity=st.sampled_from([2, 1, 5, 128]),
    watch_batch=st.sampled_from([1, 2, 1000]),
    watch_pace=st.sampled_from([1, 0, 20]),
)


class EngineTarget:
    """Sends a history's requests to an engine.

    An exception or a failed internal check is reported as a crash.
    """

    may_get_snapshots = False

    def __init__(self, setup):
        self.setup, self.release = setup, release_of(setup.release)
        self.model = Model(release=self.release)
        self.hashed = []  # compactions that were accepted since the startup
        self.stream = None
        with self._running():
            self.rig = self._start(
                release=self.release,
                compaction_batch_limit=setup.batch_limit,
                snapshot_count=setup.snapshot_count,
            )

    def _start(self, **config):
        return EngineRig(**config).started()

    def violations(self, history):
        """Play a history, and yield its violations.

        Skip the delete events that etcd 3.4 loses, because miniet emulates that bug.
        """
        for found in play(
            history,
            self,
            release=self.release,
            may_get_snapshots=self.may_get_snapshots,
        ):
            if found.issue is not LOST_DELETION:
                yield replace(found, issue=None)

    def send(self, request):
        return self._guarded(self._send, request)

    def watch(self, request, until):
        return self._guarded(self._watch, request)

    def open_stream(self):
        self.stream = EngineStream(self.rig.engine)
        return Guarded(self.stream, self._running)

    @contextmanager
    def _running(self):
        small = partial(
            WatchableStore,
            buffer_responses_max=self.setup.stream_capacity,
            watch_batch_revisions_max=self.setup.watch_batch,
        )
        try:
            with (
                small_steps(self.setup.step_items),
                patch.object(state, "WatchableStore", small),
            ):
                yield
        except Exception as error:
            raise CrashError(describe_error(error)) from error

    def _guarded(self, carry_out, request):
        with self._running():
            self.model.apply(request)
            try:
                outcome = carry_out(request)
            except RequestError as error:
                outcome = REFUSALS[type(error)]
            is_restart = isinstance(request, api.Restart)
            self.step(self.setup.resumed_pace if is_restart else self.setup.pace)
            if self.stream and self.stream.is_open:
                self.stream.idle(self.setup.watch_pace)
            return outcome

    def _send(self, request):
        match request:
            case api.Range():
                return _outcome(self.rig.engine.store.read().range(query(request)))
            case api.HashKV():
                return self._hash(request.revision)
            case api.Defragment():
                # `LmdbMachine` tests real defragmentation.
                return self.rig.backend.commit()
            case api.Restart():
                for _ in range(self.setup.last_steps):
                    self.rig.backend.commit()
                    if not self.rig.engine.step_compaction():
                        break
                self._restart(request.kill)
                self.hashed.clear()
                return None
        answers = self.rig.ask(KINDS[type(request)], wire.message(request))
        self._apply()
        if isinstance(request, api.Compact):
            self._await_compaction(request, answers)
        [answer] = answers
        return _outcome(answer)

    def _restart(self, is_kill):
        self.rig = self.rig.restarted(crash=is_kill).started()

    def _apply(self):
        """Let the engine apply what was proposed."""
        settle(self.rig.turn, "raft's Ready loop")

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

    def _remembered_hashes(self):
        finished = self.rig.engine.store.finished_compact_revision
        known = [revision for revision in self.hashed if revision <= finished]
        return known[:-11:-1] * self.release.keeps_compaction_hashes

    def _hash(self, revision):
        store, known = self.rig.engine.store, self._remembered_hashes()
        assert store.hashed_revisions == known, (
            f"HashKV has cached hashes for the compactions at {store.hashed_revisions}"
            f", not {known}: only one that ran without a restart has hashed all records"
        )
        is_compact_revision = revision == self.model.compact_revision
        is_answered = revision in known or (
            is_compact_revision and self.release.hashes_compact_revision
        )
        try:
            found = store.hash_by_revision(revision)
        except RequestError:
            assert not is_answered, (
                f"HashKV refuses revision {revision}, that of a recent compaction"
            )
            raise
        assert is_answered or not is_compact_revision, (
            f"HashKV accepts the compaction revision {revision}, unlike this release"
        )
        current = self.model.revision
        _require_equal("the hashed revision", found.revision, revision or current)
        _require_equal("HashKV's current revision", found.current_revision, current)
        return api.HashAnswer(found.hash, found.compact_revision)

    def _watch(self, request):
        stream = EngineStream(self.rig.engine)
        stream.send(rpc_pb2.WatchRequest(create_request=wire.message(request)))
        stream.pump(ALL)
        stream.close()
        events = [wire.event(e) for each in stream.received for e in each.events]
        return api.WatchAnswer(events, stream.received[-1].compact_revision)

    def step(self, count):
        """Run up to `count` compaction steps; check the store if no work remains."""
        store = self.rig.engine.store
        for _ in range(count if store.compaction_pending else 0):
            before = store.compaction_deleted_total
            is_more = self.rig.engine.step_compaction()
            deleted = store.compaction_deleted_total - before
            assert deleted <= self.setup.batch_limit, (
                f"one compaction step deleted {deleted} records, "
                f"but the batch limit is {self.setup.batch_limit}"
            )
            if not is_more:
                self.check_retained()
                return
        assert count < ALL or not store.compaction_pending, (
            f"the compaction did not finish within {ALL} steps"
        )

    def check_retained(self):
        self.rig.check()
        check_retained(self.rig.engine.store, self.model)
        leases = {
            each.id: each.sorted_keys() for each in self.rig.engine.lessor.leases()
        }
        expected = {each: self.model.keys_of(each) for each in self.model.leases}
        _require_equal("the map from leases to their keys", leases, expected)


class Guarded:
    """A proxy that calls each method of a stream inside the `running` context."""

    def __init__(self, stream, running):
        self._stream, self._running = stream, running

    def __getattr__(self, name):
        return self._running()(getattr(self._stream, name))


def check_retained(store, model):
    """Check that the store retains exactly the expected records and counts.

    No compaction may be running.
    """
    rule = model, model.compact_revision, store.keeps_deletes
    stored, retained = stored_revisions(store), retained_names(*rule)
    assert stored == retained, (
        f"after the compaction at {model.compact_revision}, the database "
        f"lacks the records {[each for each in retained if each not in stored]} "
        f"and should not have {[each for each in stored if each not in retained]}"
    )
    statistics = store.statistics()
    for name, count in vars(retained_counts(*rule)).items():
        _require_equal(f"{name} after the compaction", getattr(statistics, name), count)


def _require_equal(subject, found, expected):
    assert found == expected, f"{subject} is {found}, but should be {expected}"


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
