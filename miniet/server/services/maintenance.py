"""The service `etcdserverpb.Maintenance`."""

import hashlib
from asyncio import Lock
from asyncio.tasks import create_task, sleep, wait
from collections.abc import Coroutine, Iterator
from functools import partial
from itertools import islice
from typing import Any

from miniet.backend import (
    Backend,
    BackendBusyError,
    BoltSnapshot,
    ReadTx,
)
from miniet.backend.hash import hash_buckets_steps
from miniet.backend.mapped_file import preload
from miniet.clock import monotonic
from miniet.engine.alarms import alarm_name
from miniet.engine.request_codec import encode_body
from miniet.engine.requests import AlarmType, RequestKind
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming, unary
from miniet.server.rpc.recorders import Durations
from miniet.server.rpc.rpc_errors import CallError, Code, text_of
from miniet.server.rpc.workers import in_thread, retrieve_error
from miniet.server.services.service import Service

_BUSY_PAUSE_S = 0.05
_TRANSFER_PAUSE_S = 0.05
_BATCH_BLOBS_MAX = 16
_BATCH_S_MAX = 0.001

MEMORY_ONLY = "miniet: memory-only mode; all data is lost when the server stops"


class MaintenanceService(Service):
    """Maintains this member: status, alarms, hashes, snapshots, defragmentation."""

    def __init__(
        self,
        driver: Driver,
        backend: Backend,
        durations: Durations,
        *,
        is_durable: bool,
    ) -> None:
        super().__init__(driver)
        self._backend = backend
        self._durations = durations
        self._is_durable = is_durable
        self._defragmenting = Lock()

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        status = self._callers.only(self._release.status_caller)
        leadership = self._callers.only(self._release.leadership_caller)
        file_root = self._check_root_of_file
        by_request = Unchecked.BY_REQUEST
        rows = [
            unary("/etcdserverpb.Maintenance/Alarm", by_request, self.alarm),
            unary("/etcdserverpb.Maintenance/Status", status, self.status),
            unary("/etcdserverpb.Maintenance/Defragment", file_root, self.defragment),
            unary("/etcdserverpb.Maintenance/Hash", file_root, self.hash),
            unary("/etcdserverpb.Maintenance/HashKV", file_root, self.hash_kv),
            unary("/etcdserverpb.Maintenance/MoveLeader", leadership, self.move_leader),
            streaming(
                "/etcdserverpb.Maintenance/Snapshot",
                file_root,
                self.snapshot,
                encode=list,
                is_endless=False,
            ),
        ]
        if self._release.has_downgrade:
            path = "/etcdserverpb.Maintenance/Downgrade"
            rows.append(unary(path, leadership, self.downgrade))
        return rows

    def _check_root_of_file(self, call: Call) -> None:
        """Require root for a call that reads or rewrites the whole backend.

        Up to 3.5, etcd rejects these calls with the raw error of its auth store: code
        Unknown, and the prefix `auth:` instead of `etcdserver:`.
        """
        try:
            self._callers.check_root(call)
        except RequestError as error:
            if self._release.maps_errors_of_file_calls:
                raise
            raise _as_in_auth_store(error) from error

    def _check_alarm(self, call: Call, action: int) -> None:
        release = self._release
        if not release.guards_compaction_and_alarms:
            try:
                self._callers.identity(call)  # a token is optional, but must be valid
            except RequestError as error:
                raise _as_in_auth_store(error) from error
        elif action == rpc_pb2.AlarmRequest.GET and release.list_caller == "user":
            self._callers.check_user(call)
        else:
            self._callers.check_root(call)

    async def alarm(
        self, call: Call, request: rpc_pb2.AlarmRequest
    ) -> rpc_pb2.AlarmResponse:
        """List, raise or clear alarms."""
        self._check_alarm(call, request.action)
        result = await self._driver.propose(
            RequestKind.ALARM, request.SerializeToString()
        )
        has_header = self._release.alarm_answers_have_header
        answer = rpc_pb2.AlarmResponse(header=self._header() if has_header else None)
        for member_id, kind in result.alarms:
            answer.alarms.add(memberID=member_id, alarm=kind)
        return answer

    async def status(
        self, call: Call, request: rpc_pb2.StatusRequest
    ) -> rpc_pb2.StatusResponse:
        """Return the status of this member; works without a leader."""
        engine = self._engine
        backend = self._backend.statistics()
        answer = rpc_pb2.StatusResponse(
            header=self._header(),
            version=self._release.name,
            dbSize=backend.size_bytes,
            dbSizeInUse=backend.size_in_use_bytes,
            leader=engine.leader_id,
            raftIndex=engine.committed_index,
            raftTerm=engine.term,
            raftAppliedIndex=engine.applied_index,
        )
        if not engine.leader_id:
            answer.errors.append("etcdserver: no leader")
        for member_id, kind in engine.alarms.matching(AlarmType.NONE):
            end = " " if self._release.alarm_texts_end_in_blank else ""
            answer.errors.append(f"memberID:{member_id} alarm:{alarm_name(kind)}{end}")
        answer.isLearner = engine.is_learner
        if self._release.has_storage_version:
            answer.storageVersion = engine.versions.storage
            answer.dbSizeQuota = engine.quota.quota_bytes
            target = engine.versions.downgrade_target
            answer.downgradeInfo.enabled = bool(target)
            answer.downgradeInfo.targetVersion = target
            answer.downgradeInfo.SetInParent()
        if not self._is_durable:
            answer.errors.append(MEMORY_ONLY)
        return answer

    async def downgrade(
        self, call: Call, request: rpc_pb2.DowngradeRequest
    ) -> rpc_pb2.DowngradeResponse:
        """Validate, enable or cancel a downgrade; return the cluster version."""
        versions = self._engine.versions
        await self._driver.read_point()
        wanted = versions.downgrade_request(request.action, request.version)
        version = self._engine.membership.cluster_version
        if wanted is not None:
            await self._driver.propose(*encode_body(wanted))
        if self._release.has_storage_version:
            version = version.rpartition(".")[0]
        return rpc_pb2.DowngradeResponse(header=self._header(), version=version)

    async def defragment(
        self, call: Call, request: rpc_pb2.DefragmentRequest
    ) -> rpc_pb2.DefragmentResponse:
        """Return free pages to the file system; the response has no header."""
        # As in etcd, the defragmentation still runs if the client times out while it
        # waits.
        await _detached(self._defragment_when_free())
        return rpc_pb2.DefragmentResponse()

    async def _defragment_when_free(self) -> None:
        # Take a lock, so that only one waiting request at a time polls the backend.
        await self._defragmenting.acquire()
        try:
            while not await self._try_defragment():
                await sleep(_BUSY_PAUSE_S)
        finally:
            self._defragmenting.release()

    async def _try_defragment(self) -> bool:
        """Defragment; return False if a snapshot or hash still reads the file."""
        # Apply the committed entries first. They may include a compaction that another
        # member has already acknowledged to the client.
        await self._driver.wait_caught_up()
        await self._driver.wait_compaction_batch()
        begun_s = monotonic()
        try:
            await self._driver.run_exclusive(self._backend.defragment_steps())
        except BackendBusyError:
            return False
        await in_thread(partial(preload, self._backend.path))
        self._durations.backend_defrag_s.observe(monotonic() - begun_s)
        return True

    async def hash(
        self, call: Call, request: rpc_pb2.HashRequest
    ) -> rpc_pb2.HashResponse:
        """Hash the whole backend."""
        begun_s = monotonic()
        with await self._read_tx(call) as read_tx:
            value = await self._driver.run(hash_buckets_steps(read_tx))
        self._durations.hash_s.observe(monotonic() - begun_s)
        return rpc_pb2.HashResponse(header=self._header(), hash=value)

    async def hash_kv(
        self, call: Call, request: rpc_pb2.HashKVRequest
    ) -> rpc_pb2.HashKVResponse:
        """Hash the key space as of a revision."""
        found = await self._driver.hash_kv(request.revision)
        # Check again, because a leader's snapshot may have restarted the read and
        # changed the permissions.
        self._check_root_of_file(call)
        return rpc_pb2.HashKVResponse(
            header=self._header(found.current_revision),
            hash=found.hash,
            compact_revision=found.compact_revision,
            hash_revision=found.revision if self._release.has_storage_version else 0,
        )

    async def move_leader(
        self, call: Call, request: rpc_pb2.MoveLeaderRequest
    ) -> rpc_pb2.MoveLeaderResponse:
        """Transfer leadership to a voter, and wait until it is the leader."""
        engine, target = self._engine, request.targetID
        if target != engine.leader_id:
            engine.peers.transfer_leader(target)
            self._driver.wake()
        while engine.leader_id != target:
            await sleep(_TRANSFER_PAUSE_S)
        return rpc_pb2.MoveLeaderResponse()

    async def snapshot(
        self, stream: Stream[rpc_pb2.SnapshotRequest, list[bytes]]
    ) -> None:
        """Stream the backend as a bbolt file, then its SHA-256."""
        begun_s = monotonic()
        with await self._read_tx(stream) as read_tx:
            file = await in_thread(lambda: BoltSnapshot(read_tx))
            responses = _snapshot_responses(file, self._engine.versions.storage)
            while batch := _next_batch(responses):
                await stream.send(batch)
        self._durations.backend_snapshot_s.observe(monotonic() - begun_s)

    async def _read_tx(self, call: Call) -> ReadTx:
        """Open a read transaction with all applied changes; a thread may use it."""
        await self._driver.wait_compaction_batch()
        await self._driver.wait_idle()
        # Check again, because the caller may have lost the root role during the wait.
        self._check_root_of_file(call)
        self._backend.commit()
        return self._backend.read_tx()


async def _detached(work: Coroutine[Any, Any, None]) -> None:
    """Await `work`, which keeps running even if the caller is cancelled."""
    task = create_task(work)
    task.add_done_callback(retrieve_error)
    await wait([task])
    task.result()


def _snapshot_responses(file: BoltSnapshot, version: str) -> Iterator[bytes]:
    """Yield an encoded response for each blob of the file, then one with its hash."""
    remaining, digest = file.size_bytes, hashlib.sha256()
    for blob in file:
        remaining -= len(blob)
        digest.update(blob)
        yield rpc_pb2.SnapshotResponse(
            remaining_bytes=remaining, blob=blob, version=version
        ).SerializeToString()
    last = rpc_pb2.SnapshotResponse(blob=digest.digest(), version=version)
    yield last.SerializeToString()


def _next_batch(responses: Iterator[bytes]) -> list[bytes]:
    """Take the next snapshot responses to send together; an empty list at the end.

    Sending several at once saves system calls. A batch also has a time limit, because
    other clients wait while it is built, and many small keys make that slow.
    """
    batch, due_s = [], monotonic() + _BATCH_S_MAX
    for response in islice(responses, _BATCH_BLOBS_MAX):
        batch.append(response)
        if monotonic() > due_s:
            break
    return batch


def _as_in_auth_store(error: RequestError) -> CallError:
    """Return `error` as etcd's auth store reports it: code Unknown, prefix `auth:`."""
    return CallError(Code.UNKNOWN, text_of(error).replace("etcdserver:", "auth:"))
