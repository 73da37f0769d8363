"""The invariants of the five structures. The checks read private attributes."""

from tests.support.invariants import backend, lease, mvcc, raft, watch  # noqa: F401
from tests.support.invariants.dispatch import check_invariants

__all__ = ["check_invariants"]
