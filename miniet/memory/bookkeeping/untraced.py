"""Storage that tracemalloc does not see, so that records do not show up as growth."""

import mmap
from struct import Struct

_ROW = Struct("4I")
_ID_BYTES = 8
_SMALL_ROWS = 1024
_EMPTY, _REMOVED = 0, 1  # no object has these IDs


def untraced(size_bytes: int) -> memoryview:
    """Return zeroed memory that a forked child does not share."""
    return memoryview(mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY))


class Rows:
    """A hash table from an object to four unsigned numbers.

    It stores only an object's `id`, so `pop` the object before it is freed. It grows
    only once, while it is still small, so that no call copies many rows.

    Memory: 36 bytes for each row that fits, resident only where rows were written.
    """

    def __init__(self) -> None:
        self._small = _new_slots(_SMALL_ROWS)
        self.clear()

    def clear(self, count_max: int = 0) -> None:
        """Remove all rows, and allow `count_max` calls of `put`."""
        self._ids, self._numbers = self._small
        self._ids[:] = _NO_IDS
        self._put_count, self._count_max = 0, count_max

    def get(self, owner: object) -> memoryview | None:
        """Return an object's row as a writable view, or None if it has none."""
        slot = self._find(id(owner))
        return self._numbers[4 * slot : 4 * slot + 4] if self._ids[slot] else None

    def put(self, owner: object, row: tuple[int, ...]) -> None:
        """Add the row of an object that has none."""
        if self._put_count == _SMALL_ROWS:
            self._ids, self._numbers = _new_slots(self._count_max)
            ids, numbers = self._small
            for owner_id, old in zip(ids, _ROW.iter_unpack(numbers), strict=True):
                if owner_id > _REMOVED:
                    self._write(owner_id, old)
        self._put_count += 1
        self._write(id(owner), row)

    def pop(self, owner: object) -> tuple[int, ...] | None:
        """Remove an object's row, and return it; None if it has none."""
        slot = self._find(id(owner))
        if not self._ids[slot]:
            return None
        self._ids[slot] = _REMOVED
        return _ROW.unpack_from(self._numbers, slot * _ROW.size)

    def _write(self, owner_id: int, row: tuple[int, ...]) -> None:
        slot = self._find(owner_id)
        self._ids[slot] = owner_id
        _ROW.pack_into(self._numbers, slot * _ROW.size, *row)

    def _find(self, wanted: int) -> int:
        """Return the slot with this ID, or else the free slot where it belongs."""
        ids = self._ids
        slot = wanted % len(ids)
        while (found := ids[slot]) != wanted and found != _EMPTY:
            slot = (slot + 1) % len(ids)
        return slot


def _new_slots(row_count: int) -> tuple[memoryview, memoryview]:
    """Return the IDs and the numbers of an empty table."""
    # IDs are multiples of 16, so only an odd number of slots spreads them out.
    count = (3 * row_count // 2 + 1) | 1
    return untraced(count * _ID_BYTES).cast("Q"), untraced(count * _ROW.size).cast("I")


_NO_IDS = _new_slots(_SMALL_ROWS)[0]
