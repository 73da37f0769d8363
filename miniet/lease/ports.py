"""Protocols of the stores that the lessor uses."""

from collections.abc import Iterable, Iterator
from typing import Protocol


class LeaseStore(Protocol):
    """Keeps leases across restarts, in bucket `lease` of the backend."""

    def save(self, lease_id: int, ttl_s: int, remaining_ttl_s: int) -> None:
        """Write or overwrite one lease."""
        ...

    def delete(self, lease_id: int) -> None:
        """Delete one lease."""
        ...

    def load(self) -> Iterator[tuple[int, int, int]]:
        """Yield all stored leases as (id, ttl_s, remaining_ttl_s)."""
        ...


class RangeDeleter(Protocol):
    """The part of the key-value store that deletes the keys of a revoked lease."""

    def delete_keys(self, keys: Iterable[bytes]) -> None:
        """Delete `keys` in the given order, all in one main revision.

        Keys that do not exist are skipped; if none exists, there is no new revision.
        Each deletion detaches the key from its lease.
        """
        ...
