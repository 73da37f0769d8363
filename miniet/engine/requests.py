"""Requests as plain records; `request_codec` encodes and decodes them.

Records that are created for every put have a hand-written `__init__`, because mypyc
does not compile the one that dataclass generates.
"""

from dataclasses import dataclass, field
from enum import IntEnum

from miniet.engine.auth_calls import AuthKind, AuthRequest
from miniet.mvcc import RangeQuery


class RequestKind(IntEnum):
    """Fields of `InternalRaftRequest` that miniet proposes; see `AuthKind` for more."""

    PUT = 4
    DELETE_RANGE = 5
    TXN = 6
    COMPACTION = 7
    LEASE_GRANT = 8
    LEASE_REVOKE = 9
    ALARM = 10
    LEASE_CHECKPOINT = 11
    CLUSTER_VERSION_SET = 1300
    MEMBER_ATTRIBUTES_SET = 1301
    DOWNGRADE_INFO_SET = 1302


@dataclass(slots=True)
class PutRequest:
    """Write one key; `value` may be a view of the client's message."""

    key: bytes
    value: bytes | memoryview
    lease: int
    prev_kv: bool
    ignore_value: bool
    ignore_lease: bool

    def __init__(
        self,
        key: bytes,
        value: bytes | memoryview = b"",
        lease: int = 0,
        prev_kv: bool = False,
        ignore_value: bool = False,
        ignore_lease: bool = False,
    ) -> None:
        self.key = key
        self.value = value
        self.lease = lease
        self.prev_kv = prev_kv
        self.ignore_value = ignore_value
        self.ignore_lease = ignore_lease


@dataclass(slots=True)
class DeleteRangeRequest:
    """Delete the keys in a range; `range_end` has the same rules as in the API."""

    key: bytes
    range_end: bytes = b""
    prev_kv: bool = False


class CompareResult(IntEnum):
    """The operator of a comparison; with an unknown operator, it is always true."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(IntEnum):
    """The field to compare; an unknown field is treated as equal to the operand."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


@dataclass(slots=True)
class Compare:
    """One condition of a txn, which every key in [key, range_end) must meet.

    `operand` is bytes for target VALUE and an int for all other targets. It is 0 or
    empty if the client set no operand, or that of another target.
    """

    key: bytes
    range_end: bytes = b""
    result: int = CompareResult.EQUAL
    target: int = CompareTarget.VERSION
    operand: int | bytes = 0


@dataclass(slots=True)
class TxnRequest:
    """Run `success` if every comparison is true, else `failure`, in one transaction."""

    compare: list[Compare] = field(default_factory=list)
    success: list[TxnOp] = field(default_factory=list)
    failure: list[TxnOp] = field(default_factory=list)


@dataclass(slots=True)
class EmptyOp:
    """A txn operation that contains no request; it is always rejected."""


TxnOp = PutRequest | DeleteRangeRequest | RangeQuery | TxnRequest | EmptyOp


@dataclass(slots=True)
class CompactionRequest:
    """Compact the history before `revision`."""

    revision: int
    physical: bool = False


@dataclass(slots=True)
class LeaseGrantRequest:
    """Create a lease; the client or the server has chosen its id."""

    lease_id: int
    ttl_s: int


@dataclass(slots=True)
class LeaseRevokeRequest:
    """Revoke a lease and delete its keys."""

    lease_id: int


@dataclass(slots=True)
class LeaseCheckpointRequest:
    """Record the remaining TTLs of leases, as (lease id, seconds) pairs."""

    checkpoints: list[tuple[int, int]]


class AlarmAction(IntEnum):
    """What an alarm request does."""

    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class AlarmType(IntEnum):
    """Kinds of alarm."""

    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


@dataclass(slots=True)
class AlarmRequest:
    """Get, activate or deactivate alarms."""

    action: int
    member_id: int
    alarm: int


@dataclass(slots=True)
class ClusterVersionSetRequest:
    """Set the cluster version, which all members support, for example `3.4.0`."""

    version: str


@dataclass(slots=True)
class DowngradeInfoSetRequest:
    """Begin a downgrade of the cluster to version `target`, or end it if empty."""

    target: str


@dataclass(slots=True)
class MemberAttributesSetRequest:
    """Publish the name and the client URLs of a member."""

    member_id: int
    name: str
    client_urls: tuple[str, ...]


@dataclass(slots=True)
class V2Request:
    """A write to an old etcd's v2 store, which miniet does not implement.

    Such requests are only found in the log of an etcd.
    """


AnyKind = RequestKind | AuthKind

Request = (
    PutRequest
    | DeleteRangeRequest
    | TxnRequest
    | CompactionRequest
    | LeaseGrantRequest
    | LeaseRevokeRequest
    | LeaseCheckpointRequest
    | AlarmRequest
    | AuthRequest
    | ClusterVersionSetRequest
    | DowngradeInfoSetRequest
    | MemberAttributesSetRequest
    | V2Request
)

OwnRequest = (
    CompactionRequest
    | LeaseRevokeRequest
    | LeaseCheckpointRequest
    | AlarmRequest
    | ClusterVersionSetRequest
    | DowngradeInfoSetRequest
    | MemberAttributesSetRequest
)
