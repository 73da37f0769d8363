"""Invariants of the raft log, keyIndex, backend, leases, watchers, WAL and auth.

The checks read private attributes.
"""

from tests.support.invariants import (  # noqa: F401
    auth,
    backend,
    lease,
    mvcc,
    raft,
    wal,
    watch,
)
from tests.support.invariants.dispatch import check_invariants

__all__ = ["check_invariants"]
