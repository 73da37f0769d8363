"""Results of applied requests, before they are converted to etcd's messages.

`revision` is the revision for the header of the response. Key-value pairs are encoded
`mvccpb.KeyValue`s, as they are stored.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from miniet.mvcc import RangeResult


@dataclass(slots=True)
class PutResult:
    """Result of a put; `prev_kv` is the old key-value pair, if any and requested."""

    revision: int
    prev_kv: bytes | None

    def __init__(self, revision: int, prev_kv: bytes | None = None) -> None:
        self.revision = revision
        self.prev_kv = prev_kv


@dataclass(slots=True)
class DeleteRangeResult:
    """The number of deleted keys, and their old key-value pairs if requested."""

    revision: int
    deleted: int
    prev_kvs: Sequence[bytes | memoryview]


@dataclass(slots=True)
class TxnResult:
    """Whether the comparisons were true, and one result per operation, in order."""

    revision: int
    succeeded: bool
    responses: list[OpResult]


OpResult = PutResult | DeleteRangeResult | RangeResult | TxnResult


@dataclass(slots=True)
class CompactionResult:
    """An accepted compaction. The response to a physical one waits until it ends."""

    revision: int
    is_physical: bool = False


@dataclass(slots=True)
class LeaseGrantResult:
    """The id of the lease and its granted TTL."""

    revision: int
    lease_id: int
    ttl_s: int


@dataclass(slots=True)
class LeaseRevokeResult:
    """The lease and its keys are deleted."""

    revision: int


@dataclass(slots=True)
class AlarmResult:
    """The alarms that the request asked for or changed, as (member id, alarm type)."""

    alarms: list[tuple[int, int]]


@dataclass(slots=True)
class AuthResult:
    """The return value of the `AuthStore` method that executed an `Auth` call."""

    revision: int
    value: Any


@dataclass(slots=True)
class DoneResult:
    """The request is applied; there is nothing to return."""


ApplyResult = (
    PutResult
    | DeleteRangeResult
    | TxnResult
    | CompactionResult
    | LeaseGrantResult
    | LeaseRevokeResult
    | AlarmResult
    | AuthResult
    | DoneResult
)
