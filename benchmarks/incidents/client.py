"""The requests of an incident, and a record of what they add to the raft log."""

import random
from collections.abc import Iterable, Iterator
from typing import Any

from benchmarks.workloads.http2 import Connection
from miniet.pb import rpc_pb2 as pb

from .plan import MIB, OLD_RELEASES, Plan
from .servers import Member

Call = tuple[str, bytes]
USER, PASSWORD = "root", "incident"
_NOISE = random.Random(0).randbytes(MIB + MIB // 4)
_ENTRY_OVERHEAD = 80


def put(key: bytes, size: int) -> Call:
    """Build a put of a value of `size` bytes."""
    return "KV/Put", pb.PutRequest(key=key, value=_NOISE[:size]).SerializeToString()


def guarded_put(key: bytes, size: int, *, succeeds: bool = True) -> Call:
    """Build a put in a transaction that compares the revision, as Kubernetes does."""
    txn = pb.TxnRequest()
    result = pb.Compare.LESS if succeeds else pb.Compare.EQUAL
    txn.compare.add(key=key, target=pb.Compare.MOD, result=result, mod_revision=1 << 40)
    txn.success.add(request_put=pb.PutRequest(key=key, value=_NOISE[:size]))
    return "KV/Txn", txn.SerializeToString()


def put_batch(puts: Iterable[tuple[bytes, int, int]]) -> Call:
    """Build one txn with a put for each (key, value size, lease ID) tuple."""
    txn = pb.TxnRequest()
    for key, size, lease in puts:
        request = txn.success.add().request_put
        request.key, request.value, request.lease = key, _NOISE[:size], lease
    return "KV/Txn", txn.SerializeToString()


def grant(lease: int, ttl: int) -> Call:
    return "Lease/LeaseGrant", pb.LeaseGrantRequest(
        ID=lease, TTL=ttl
    ).SerializeToString()


def get(key: bytes, limit: int = 0, **options: Any) -> Call:
    """Build a read of a key, or of a prefix that ends in a slash."""
    request = pb.RangeRequest(
        key=key, range_end=_range_end(key), limit=limit, **options
    )
    return "KV/Range", request.SerializeToString()


def delete_prefix(prefix: bytes, *, prev_kv: bool = False) -> Call:
    """Build a deletion of all keys with a prefix."""
    request = pb.DeleteRangeRequest(
        key=prefix, range_end=prefix + b"\xff", prev_kv=prev_kv
    )
    return "KV/DeleteRange", request.SerializeToString()


def in_txn(call: Call) -> Call:
    """Wrap a read or a deletion in a transaction."""
    (method, request), txn = call, pb.TxnRequest()
    operation = txn.success.add()
    is_read = method == "KV/Range"
    inner = operation.request_range if is_read else operation.request_delete_range
    inner.MergeFromString(request)
    return "KV/Txn", txn.SerializeToString()


def watch(key: bytes, revision: int = 0, *, prev_kv: bool = False) -> Call:
    """Build a watch on a key, or on a prefix that ends in a slash."""
    create = pb.WatchCreateRequest(
        key=key, range_end=_range_end(key), start_revision=revision, prev_kv=prev_kv
    )
    return "Watch/Watch", pb.WatchRequest(create_request=create).SerializeToString()


def authenticate(name: str) -> Call:
    """Build an Authenticate request."""
    request = pb.AuthenticateRequest(name=name, password=PASSWORD)
    return "Auth/Authenticate", request.SerializeToString()


def add_user(name: str) -> Call:
    """Build a UserAdd request."""
    request = pb.AuthUserAddRequest(name=name, password=PASSWORD)
    request.options.no_password = False
    return "Auth/UserAdd", request.SerializeToString()


def _range_end(key: bytes) -> bytes:
    return key[:-1] + b"0" if key.endswith(b"/") else b""


class Client:
    """Makes all connections to the diagnosed member, and sends all writes."""

    def __init__(self, member: Member, plan: Plan) -> None:
        self.member = member
        self.entry_sizes: list[int] = []
        self._plan = plan
        self._token = ""
        self._connections: dict[str, list[Connection]] = {}
        self.reconnect()

    def reconnect(self) -> None:
        """Connect to a member that has just started."""
        self._first_index = self.member.snapshot_index()
        self.peak_log_bytes = 0
        self._main = self.connect("main")
        if self._token:
            self._log_in()

    def connect(self, owner: str, **options: int) -> Connection:
        """Open a connection that stays open until `disconnect(owner)` is called."""
        connection = Connection(f"127.0.0.1:{self.member.port}", self._token, **options)
        self._connections.setdefault(owner, []).append(connection)
        return connection

    def disconnect(self, owner: str | None = None) -> None:
        """Close the connections of `owner`, or all connections if `owner` is None."""
        for name in [owner] if owner else list(self._connections):
            for connection in self._connections.pop(name, []):
                connection.close()

    def drain(self, owner: str) -> None:
        """Read what has arrived on the connections of one owner."""
        for connection in self._connections.get(owner, []):
            connection.drain()

    def enable_auth(self) -> None:
        """Create the root user and log in."""
        role = pb.AuthRoleAddRequest(name="root")
        binding = pb.AuthUserGrantRoleRequest(user=USER, role="root")
        self._main.call(*add_user(USER))
        self._main.call("Auth/RoleAdd", role.SerializeToString())
        self._main.call("Auth/UserGrantRole", binding.SerializeToString())
        self._main.call("Auth/AuthEnable")
        self._log_in()

    def send(self, calls: Iterable[Call]) -> None:
        """Pipeline the calls, and meanwhile read the background watchers' events."""
        self._main.pipeline(self._recorded(calls))
        self.drain("background")
        self.peak_log_bytes = max(self.peak_log_bytes, self.log_bytes())

    def status(self) -> pb.StatusResponse:
        return pb.StatusResponse.FromString(self._main.call("Maintenance/Status"))

    def back_up(self) -> None:
        """Stream a snapshot, as `etcdctl snapshot save` does, and discard it."""
        self._main.pipeline([("Maintenance/Snapshot", b"")])

    def log_bytes(self) -> int:
        """Estimate the raft log's size from the requests that etcd still retains."""
        last = self.status().raftIndex
        is_old = self._plan.release in OLD_RELEASES
        truncated_at = self.member.snapshot_index() if is_old else last
        count = last - max(
            self._first_index, truncated_at - self._plan.catch_up_entries
        )
        return sum(self.entry_sizes[-max(count, 1) :]) + count * _ENTRY_OVERHEAD

    def _log_in(self) -> None:
        self._main.token = ""
        response = self._main.call(*authenticate(USER))
        self._token = pb.AuthenticateResponse.FromString(response).token
        self._main.token = self._token

    def _recorded(self, calls: Iterable[Call]) -> Iterator[Call]:
        for number, (method, request) in enumerate(calls, 1):
            if not method.startswith(("KV/Range", "Maintenance/")):
                self.entry_sizes.append(len(request))
            if number % 512 == 0:
                self.drain("background")
            yield method, request
