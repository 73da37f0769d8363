"""`first_expiries`: spreads out lease expiries after this member becomes primary."""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final

from miniet.lease.lease import Lease

REVOKE_RATE: Final = 1000
"""Maximum number of leases that may expire per second, or half as many per 500 ms."""

_WINDOW_EXPIRIES: Final = 3 * REVOKE_RATE // 4
"""Leases that may expire in each `_WINDOW_S` after a leader change. This is below
`REVOKE_RATE`, to leave room for other leases."""

_WINDOW_S: Final = 1.0


def first_expiries(leases: Sequence[Lease], start_s: float) -> Iterator[float]:
    """Yield an expiry time for each lease; postpone some if too many would coincide.

    A promotion gives every lease its full TTL from the same moment, so all leases with
    the same TTL would expire together. After the first `_WINDOW_EXPIRIES` leases of a
    window, each further lease gets a little more time than the one before.

    Args:
        leases: sorted by full TTL. With fewer than `REVOKE_RATE`, none is postponed.
        start_s: time from which the TTLs count.
    Source: etcd v3.4.9 lease/lessor.go, lessor.Promote.
    """
    base_s = window_end_s = -inf
    expiries = 0
    for lease in leases:
        expiry_s = start_s + lease.full_ttl_s
        if expiry_s > window_end_s:
            base_s, window_end_s, expiries = expiry_s, expiry_s + _WINDOW_S, 0
        expiries += 1
        if expiries > _WINDOW_EXPIRIES and len(leases) >= REVOKE_RATE:
            delay_s = _WINDOW_S * expiries / _WINDOW_EXPIRIES - (expiry_s - base_s)
            window_end_s = base_s + delay_s
            expiry_s += delay_s
        yield expiry_s
