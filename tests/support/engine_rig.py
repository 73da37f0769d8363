"""A whole engine on a simulated disk, which the test drives synchronously."""

from random import Random
from typing import Any

from google.protobuf.message import Message as Body

from miniet.clock import ManualClock
from miniet.common.schema import ALARM_BUCKET, MEMBERS_BUCKET
from miniet.engine import Engine, EngineConfig
from miniet.engine.alarms import _encode
from miniet.engine.compactor import Compactor
from miniet.engine.membership import Member
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.raft import Entry, HardState, MemoryStorage, Message, Ready, Snapshot
from tests.support.invariants import check_invariants
from tests.support.memory_backend import MemoryBackend
from tests.support.settling import settle
from tests.support.stores import ETCD_3_4

CLUSTER_ID = 0xCDF818194E3A8C32
MEMBER = Member(
    0x8E9E05C52164694D,
    ("http://localhost:2380",),
    "default",
    ("http://localhost:2379",),
)


class MemoryLog:
    """An in-memory WAL that tracks which contents would survive a power failure."""

    def __init__(self) -> None:
        self.snapshot = Snapshot()
        self.hard_state = HardState()
        self.entries: list[Entry] = []
        self._durable = (self.snapshot, self.hard_state, self.entries)

    def write(self, ready: Ready) -> None:
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        if ready.entries:
            first = ready.entries[0].index
            kept = [entry for entry in self.entries if entry.index < first]
            self.entries = kept + ready.entries
        if ready.must_sync:
            self.sync()

    def sync(self) -> None:
        self._durable = (self.snapshot, self.hard_state, self.entries)

    def save_snapshot(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self.entries = [entry for entry in self.entries if entry.index > snapshot.index]
        self.sync()

    def crashed(self) -> MemoryLog:
        """Return a copy with only the synced contents, as after a power failure."""
        left = MemoryLog()
        left.snapshot, left.hard_state, left.entries = self._durable
        left.sync()
        return left

    def storage(self) -> MemoryStorage:
        """Return a raft storage loaded from this log, as at startup."""
        storage = MemoryStorage()
        if not self.snapshot.is_empty:
            storage.apply_snapshot(self.snapshot)
        storage.set_hard_state(self.hard_state)
        storage.append(self.entries)
        return storage


class EngineRig:
    """An engine, its log, its backend and its clock.

    `ask` only submits a request. `propose` and its wrappers, such as `put`, also run
    the engine until it is idle, and return the response.
    """

    def __init__(
        self,
        log: MemoryLog | None = None,
        backend: MemoryBackend | None = None,
        clock: ManualClock | None = None,
        compactor: Compactor | None = None,
        *,
        rng: Random | None = None,
        joins: bool = False,
        **config: Any,
    ) -> None:
        self.log = log or MemoryLog()
        self.backend = MemoryBackend() if backend is None else backend
        self.clock = clock or ManualClock()
        self._config = config
        self._compactor = compactor
        storage = self.log.storage()
        settings: dict[str, Any] = {
            "release": ETCD_3_4,
            "cluster_id": CLUSTER_ID,
            "member": MEMBER,
        }
        settings |= config
        self.engine = Engine(
            EngineConfig(**settings),
            self.clock,
            storage,
            self.backend,
            rng or Random(1),
            compactor,
        )
        self.outbox: list[Message] = []
        """Messages to other members, in the order of sending."""
        self.databases: dict[int, Any] = {}
        """The backend contents received with each raft snapshot, by snapshot index."""
        self.engine.restore()
        if storage.last_index() == 0 and not joins:
            self.engine.bootstrap()

    # ---- driving

    def started(self) -> EngineRig:
        """Campaign and run until idle, as a server does before it accepts clients."""
        self.engine.campaign_soon()
        self.run()
        assert self.engine.is_serving
        return self

    def turn(self) -> bool:
        """Run one iteration of the Ready loop; return whether raft had any work."""
        ready = self.engine.ready()
        if ready is None:
            return False
        leads = self.engine.is_leader
        if leads:
            self.outbox += ready.messages
        if ready.snapshot is not None:
            self.log.save_snapshot(ready.snapshot)
        self.log.write(ready)
        if ready.snapshot is not None:
            self.backend.replace(self.databases.pop(ready.snapshot.index))
            self.engine.begin_install(ready.snapshot)
            self.engine.finish_apply()
        self.engine.apply(ready)
        if not leads:
            self.outbox += ready.messages
        self.engine.persisted(ready)
        if self.engine.is_snapshot_due:
            snapshot = self.engine.make_snapshot()
            self.log.save_snapshot(snapshot)
            self.engine.snapshot_saved(snapshot)
        return True

    def run(self) -> None:
        """Run the Ready loop until the engine is idle, then check all invariants."""
        settle(self.turn, "raft's Ready loop")
        self.check()

    def restarted(self, *, crash: bool = True) -> EngineRig:
        """Return a new, unstarted rig with this rig's durable state and clock.

        Args:
            crash: simulate a power failure, which loses unsynced and uncommitted data.
        """
        if not crash:
            self.backend.commit()
            self.log.sync()
        backend = self.backend.crashed()
        backend.size_bytes = self.backend.size_bytes
        return EngineRig(
            self.log.crashed(), backend, self.clock, self._compactor, **self._config
        )

    # ---- requests

    def ask(self, kind: RequestKind, message: Body) -> list[Any]:
        """Propose a request. Return a list to which its response will be appended."""
        answers: list[Any] = []
        self.engine.propose(kind, message.SerializeToString(), answers.append)
        return answers

    def propose(self, kind: RequestKind, message: Body) -> Any:
        answers = self.ask(kind, message)
        self.run()
        [answer] = answers
        return answer

    def put(self, key: bytes, value: bytes = b"v", **fields: Any) -> Any:
        return self.propose(
            RequestKind.PUT, rpc_pb2.PutRequest(key=key, value=value, **fields)
        )

    def delete(self, key: bytes, **fields: Any) -> Any:
        return self.propose(
            RequestKind.DELETE_RANGE, rpc_pb2.DeleteRangeRequest(key=key, **fields)
        )

    def compact(self, revision: int, *, physical: bool = False) -> Any:
        return self.propose(
            RequestKind.COMPACTION,
            rpc_pb2.CompactionRequest(revision=revision, physical=physical),
        )

    def grant(self, lease_id: int, ttl_s: int) -> Any:
        return self.propose(
            RequestKind.LEASE_GRANT, rpc_pb2.LeaseGrantRequest(ID=lease_id, TTL=ttl_s)
        )

    def revoke(self, lease_id: int) -> Any:
        return self.propose(
            RequestKind.LEASE_REVOKE, rpc_pb2.LeaseRevokeRequest(ID=lease_id)
        )

    def alarm(self, action: int, kind: int, member_id: int = MEMBER.member_id) -> Any:
        message = rpc_pb2.AlarmRequest(memberID=member_id)
        message.action, message.alarm = action, kind  # type: ignore[assignment]
        return self.propose(RequestKind.ALARM, message)

    def renew(self, lease_id: int) -> list[Any]:
        """Request a lease renewal. Return a list that will receive the response."""
        answers: list[Any] = []
        self.engine.renew(lease_id, answers.append)
        return answers

    def read(self) -> list[Any]:
        """Request a read index. Return a list that will receive the response."""
        answers: list[Any] = []
        self.engine.read(answers.append)
        return answers

    # ---- inspection

    def state(self) -> dict[str, Any]:
        """Return the replicated state, as a dict for comparisons."""
        engine = self.engine
        return {
            "revision": engine.store.current_revision,
            "compact_revision": engine.store.compact_revision,
            "hash": engine.store.hash_by_revision(0),
            "leases": sorted(
                (lease.id, lease.ttl_s, lease.sorted_keys())
                for lease in engine.lessor.leases()
            ),
            "members": engine.membership.members,
            "version": engine.membership.cluster_version,
            "alarms": sorted(engine.alarms.matching(0)),
        }

    def check(self) -> None:
        """Check each component's invariants, and its consistency with the backend."""
        engine, batch_tx = self.engine, self.backend.batch_tx
        check_invariants(engine._raft)
        check_invariants(engine._raft_storage)
        check_invariants(engine.store)
        check_invariants(engine.lessor)
        check_invariants(engine.watch)
        members = [
            (b"%x" % member.member_id, member.to_json())
            for member in engine.membership.members
        ]
        assert _pairs(batch_tx.range(MEMBERS_BUCKET, b"")) == sorted(members)
        alarms = [(_encode(alarm), b"") for alarm in engine.alarms.matching(0)]
        assert _pairs(batch_tx.range(ALARM_BUCKET, b"")) == sorted(alarms)
        statistics = engine.statistics()
        assert statistics.snapshot_index <= engine.applied_index
        assert engine.applied_index <= engine.committed_index


def _pairs(walk: Any) -> list[tuple[bytes, bytes]]:
    return [(bytes(key), bytes(value)) for key, value in walk]
