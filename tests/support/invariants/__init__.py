"""Invariants of the raft log, keyIndex, backend, leases and watchers.

The checks read private attributes.
"""

from tests.support.invariants import backend, lease, mvcc, raft, watch  # noqa: F401
from tests.support.invariants.dispatch import check_invariants

__all__ = ["check_invariants"]
