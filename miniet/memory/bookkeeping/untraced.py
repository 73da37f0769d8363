"""Storage that tracemalloc does not see, so that records do not show up as growth."""

import mmap
from struct import Struct

type Row = tuple[int, ...]

_SLOT = Struct("Q4I")  # the `id` of an object, and its row
_EMPTY, _REMOVED = 0, 1  # no object has these IDs
_SCATTER = 2_654_435_761
"""Multiplying by this prime spreads out the IDs of adjacent objects."""


def untraced(size_bytes: int) -> mmap.mmap:
    """Return zeroed memory that a forked child does not share."""
    return mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY)


class Rows:
    """A hash table from an object to four unsigned numbers; it does not grow.

    It stores only an object's `id`, so `pop` the object before it is freed.

    Memory: 36 bytes for each row that fits, resident only where rows were written.
    """

    def __init__(self, count_max: int) -> None:
        self._slot_count = 3 * count_max // 2 + 1
        self._slots = untraced(self._slot_count * _SLOT.size)

    def get(self, owner: object) -> Row | None:
        """Return an object's row, or None."""
        slot = self._find(owner)[1]
        return slot[1:] if slot[0] else None

    def put(self, owner: object, row: Row) -> None:
        """Add or replace an object's row."""
        _SLOT.pack_into(self._slots, self._find(owner)[0], id(owner), *row)

    def pop(self, owner: object) -> Row | None:
        """Remove an object's row, and return it; None if it has none."""
        offset, slot = self._find(owner)
        if not slot[0]:
            return None
        _SLOT.pack_into(self._slots, offset, _REMOVED, *slot[1:])
        return slot[1:]

    def _find(self, owner: object) -> tuple[int, Row]:
        """Return the offset and contents of an object's slot, or of a free slot."""
        wanted = id(owner)
        position = wanted * _SCATTER >> 16
        while True:
            offset = position % self._slot_count * _SLOT.size
            slot = _SLOT.unpack_from(self._slots, offset)
            if slot[0] == wanted or slot[0] == _EMPTY:
                return offset, slot
            position += 1
