"""Storage that tracemalloc does not see, so that records do not show up as growth."""

import mmap
from struct import Struct

_ROW = Struct("4I")
_ID_BYTES = 8
_EMPTY, _REMOVED = 0, 1  # no object has these IDs


def untraced(size_bytes: int) -> memoryview:
    """Return zeroed memory that a forked child does not share."""
    return memoryview(mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY))


class Rows:
    """A hash table from an object to four unsigned numbers; it does not grow.

    It stores only an object's `id`, so `pop` the object before it is freed.

    Memory: 36 bytes for each row that fits, resident only where rows were written.
    """

    def __init__(self, count_max: int) -> None:
        # IDs are multiples of 16, so only an odd number of slots spreads them out.
        self._slot_count = (3 * count_max // 2 + 1) | 1
        self._ids = untraced(self._slot_count * _ID_BYTES).cast("Q")
        self._numbers = untraced(self._slot_count * _ROW.size).cast("I")

    def get(self, owner: object) -> memoryview | None:
        """Return an object's row as a writable view, or None if it has none."""
        slot = self._find(id(owner))
        return self._numbers[4 * slot : 4 * slot + 4] if self._ids[slot] else None

    def put(self, owner: object, row: tuple[int, ...]) -> None:
        """Add or replace an object's row."""
        slot = self._find(id(owner))
        self._ids[slot] = id(owner)
        _ROW.pack_into(self._numbers, slot * _ROW.size, *row)

    def pop(self, owner: object) -> tuple[int, ...] | None:
        """Remove an object's row, and return it; None if it has none."""
        slot = self._find(id(owner))
        if not self._ids[slot]:
            return None
        self._ids[slot] = _REMOVED
        return _ROW.unpack_from(self._numbers, slot * _ROW.size)

    def _find(self, wanted: int) -> int:
        """Return the slot with this ID, or else the free slot where it belongs."""
        slot = wanted % self._slot_count
        while (found := self._ids[slot]) != wanted and found != _EMPTY:
            slot = (slot + 1) % self._slot_count
        return slot
