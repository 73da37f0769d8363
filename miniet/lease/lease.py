"""`Lease`: the TTL of one lease, and the keys attached to it."""

from itertools import islice
from math import inf
from typing import Final

from miniet.common.steps import Steps, sort_steps

LEASE_TTL_S_MAX: Final = 9_000_000_000
"""Longest TTL that a client may request; in nanoseconds it still fits an int64."""

FOREVER_REMAINING_S: Final = 9_223_372_036
"""Remaining seconds reported by a member that is not primary: etcd's maximum
duration."""


class Lease:
    """One lease; only the lessor may change it.

    The set of keys is allocated with the first key: most leases have one key or none,
    and an empty set takes 216 bytes, more than the rest of the lease.

    Memory: 72 bytes, plus its id and its expiry time, plus a set once a key is
    attached.
    """

    __slots__ = ("_keys", "expiry_s", "id", "remaining_ttl_s", "ttl_s")

    def __init__(self, lease_id: int, ttl_s: int, remaining_ttl_s: int = 0) -> None:
        # Adding 0 creates a new int, which tracemalloc attributes to this file. The
        # caller's int would be attributed to the code that decoded the request.
        self.id = lease_id + 0  # int64, not 0
        self.ttl_s = ttl_s + 0  # granted, whole seconds, at least the minimum
        self.remaining_ttl_s = remaining_ttl_s  # from the last checkpoint; 0: none
        self.expiry_s = inf  # monotonic clock; inf: this member is not primary
        self._keys: set[bytes] | None = None  # Invariant: None, never empty

    @property
    def full_ttl_s(self) -> int:
        """TTL that a renewal grants: the checkpointed TTL if any, else `ttl_s`."""
        return self.remaining_ttl_s or self.ttl_s

    @property
    def key_count(self) -> int:
        """Number of keys attached."""
        return 0 if self._keys is None else len(self._keys)

    def copy_keys(self) -> list[bytes]:
        """Return the attached keys in no particular order."""
        return list(self._keys or ())

    def sorted_keys(self) -> list[bytes]:
        """Return the attached keys in byte order."""
        return sorted(self._keys or ())

    def some_keys(self, limit: int) -> list[bytes]:
        """Return up to `limit` attached keys, sorted, without visiting the others."""
        return sorted(islice(self._keys or (), limit))

    def sorted_keys_steps(self) -> Steps[list[bytes]]:
        """Return a sorted copy of the currently attached keys, sorting in steps."""
        return sort_steps(self.copy_keys())

    def add_key(self, key: bytes) -> None:
        """Attach `key` without copying it; the caller must pass a copy."""
        if self._keys is None:
            self._keys = {key}  # a lease's keys, until the last is detached
        else:
            self._keys.add(key)  # a lease's keys, until the last is detached

    def discard_key(self, key: bytes) -> None:
        """Detach `key`, which must be attached."""
        assert self._keys is not None
        self._keys.remove(key)
        if not self._keys:
            self._keys = None

    def refresh(self, now_s: float) -> None:
        """Set the expiry to `now_s` plus the full TTL."""
        self.expiry_s = now_s + self.full_ttl_s

    def stop(self) -> None:
        """Remove the expiry time, so that the lease cannot expire."""
        self.expiry_s = inf

    def has_expired(self, now_s: float) -> bool:
        """Return whether the lease has expired; it still exists until it is revoked."""
        return self.expiry_s <= now_s

    def remaining_s(self, now_s: float) -> int:
        """Return the seconds left, rounded towards zero; negative after the expiry."""
        if self.expiry_s == inf:
            return FOREVER_REMAINING_S
        return int(self.expiry_s - now_s)

    def __repr__(self) -> str:
        return f"<Lease {self.id:#x} ttl={self.ttl_s}s keys={self.key_count}>"
