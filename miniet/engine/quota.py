"""`Quota`: the space quota, and how much space a write is assumed to take."""

from typing import Final

from miniet.engine.requests import PutRequest, TxnOp, TxnRequest
from miniet.releases import QUOTA_BYTES

LEASE_GRANT_COST_BYTES: Final = 64
_PUT_OVERHEAD_BYTES: Final = 256


def put_cost_bytes(request: PutRequest) -> int:
    """Return the bytes that a put is assumed to add to the backend file."""
    return _PUT_OVERHEAD_BYTES + len(request.key) + len(request.value)


def txn_cost_bytes(request: TxnRequest, counts_nested: bool) -> int:
    """Return the bytes that the puts of a txn's larger branch are assumed to add.

    Args:
        counts_nested: whether to include the puts of nested txns; see `Release`.
    """
    return max(
        _puts_cost_bytes(request.success, counts_nested),
        _puts_cost_bytes(request.failure, counts_nested),
    )


def _puts_cost_bytes(operations: list[TxnOp], counts_nested: bool) -> int:
    cost_bytes = 0
    for operation in operations:
        if isinstance(operation, PutRequest):
            cost_bytes += put_cost_bytes(operation)
        elif counts_nested and isinstance(operation, TxnRequest):
            cost_bytes += txn_cost_bytes(operation, True)
    return cost_bytes


class Quota:
    """A limit for the allocated size of the backend file.

    Args:
        quota_bytes: 0 = etcd's default of 2 GiB; negative = no limit.
        overhead_bytes: a fixed part of miniet's file that etcd's file does not have. It
            is not counted, so that a small quota allows the same writes as in etcd.
    """

    def __init__(self, quota_bytes: int = 0, overhead_bytes: int = 0) -> None:
        self._overhead_bytes = overhead_bytes
        self.quota_bytes = quota_bytes or QUOTA_BYTES

    def allows(self, size_bytes: int, cost_bytes: int) -> bool:
        """Return whether a write of `cost_bytes` fits into a file of `size_bytes`."""
        size_bytes = max(0, size_bytes - self._overhead_bytes)
        return self.quota_bytes < 0 or size_bytes + cost_bytes < self.quota_bytes
