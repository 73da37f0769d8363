"""`Permission`, and `KeyRanges`: many permissions merged into one set of keys."""

from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum

FROM_KEY = b"\x00"
"""The `range_end` value that means the range has no upper bound."""


class PermissionType(IntEnum):
    """What a permission allows; an unknown number allows nothing."""

    READ = 0
    WRITE = 1
    READWRITE = 2


@dataclass(slots=True, frozen=True)
class Permission:
    """Lets a role read or write the keys of a range.

    range_end: empty for the single key `key`; a single zero byte for no upper bound.
    """

    type: int
    key: bytes
    range_end: bytes = b""

    @property
    def is_valid(self) -> bool:
        """Whether the key is non-empty and the range end, if any, is above the key."""
        end = self.range_end
        return bool(self.key) and (not end or end == FROM_KEY or end > self.key)


class KeyRanges:
    """A set of keys, stored as ranges that neither overlap nor touch.

    A range of keys is therefore in the set if and only if a single stored range covers
    it.

    Memory: two list items and two keys per range. Cost: O(log n) per lookup.
    """

    __slots__ = ("_begins", "_ends")

    def __init__(self, permissions: Iterable[Permission]) -> None:
        # Invariant: sorted, and each range ends before the next begins. Only the last
        # range may have no end, which is None.
        self._begins: list[bytes] = []
        self._ends: list[bytes | None] = []
        for permission in sorted(permissions, key=lambda each: each.key):
            end = end_of(permission.key, permission.range_end)
            # Skip empty and inverted ranges, which older releases of etcd stored.
            if end is None or end > permission.key:
                self._add(permission.key, end)

    def __repr__(self) -> str:
        return f"KeyRanges({len(self._begins)} ranges)"

    def _add(self, begin: bytes, end: bytes | None) -> None:
        """Add a range that starts at or after the start of the last stored range."""
        if self._ends:
            last = self._ends[-1]
            if last is None or begin <= last:
                if last is not None and (end is None or end > last):
                    self._ends[-1] = end
                return
        self._begins.append(begin)
        self._ends.append(end)

    def covers(self, key: bytes, range_end: bytes) -> bool:
        """Return whether `key` and all other keys of the range are in the set.

        Args:
            range_end: as in `Permission`.
        """
        place = bisect_right(self._begins, key) - 1
        if place < 0:
            return False
        last, end = self._ends[place], end_of(key, range_end)
        return last is None or (end is not None and key < last and end <= last)


def end_of(key: bytes, range_end: bytes) -> bytes | None:
    """Return the first key after a range, or None if the range has no upper bound."""
    if range_end == FROM_KEY:
        return None
    return range_end or key + b"\x00"
