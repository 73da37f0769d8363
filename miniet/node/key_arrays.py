"""`KeyArrays`: the arrays in etcd's keyIndex, with what compactions leave in them.

etcd keeps a key's generations in a Go slice. Each generation has a slice of revisions.
A compaction only moves the start of these slices, so their arrays stay allocated:

                   length   capacity   slots allocated
    5 puts              5          8         8
    compaction          1          4         8   the slice starts at the fifth slot
    3 more puts         4          4         8
    1 more put          5          8         8   a new array replaces the full one

Compacted generations and their revisions stay allocated in the same way. Each delete of
the key appends a generation, and the old ones are freed when their array is full.
Everything is freed once the key leaves the index, or etcd restarts.
"""

import mmap
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import cache
from operator import attrgetter
from struct import Struct

from miniet.memory.etcd_sizes import GENERATION_BYTES, REVISION_BYTES
from miniet.memory.go_sizes import Go, next_capacity, size_class
from miniet.mvcc import TreeIndex, packed
from miniet.mvcc.key_index import Generation, KeyIndex

_ROW = Struct("4q")
"""The two arrays of a key that a compaction can cut, as etcd has them.

rev_bytes: the size of the oldest generation's array of revisions.
rev_capacity: the length that this generation can reach before its array is replaced.
gen_bytes: the size of the array of generations, plus the compacted ones' revisions.
gen_capacity: the generations that the key can have before that array is replaced.
"""
_NEVER_CUT = _ROW.pack(0, 0, 0, 0)
_STORED = Struct(f"Q{_ROW.size}s")  # the `id` of the key's entry, and its row
_DELETED_AT = attrgetter("deleted_main")


class KeyArrays:
    """Computes the size of etcd's arrays of generations and revisions, for each key.

    A compaction stores a row for each key that it or an earlier one has cut. Later
    writes need no record: the key's present lengths determine how its arrays grew.

    Keys leave the index only in a compaction, which rewrites the rows. So the rows stay
    in the index's order, and one walk matches them with their entries.

    The rows are stored in an anonymous memory map, which tracemalloc does not trace.
    Otherwise a snapshot would show them as memory that a compaction has added. The
    map's file position marks the end of the last row.
    """

    def __init__(self, go: Go) -> None:
        self._go = go
        self._new_sizes = _array_sizes(go)
        self._rows = _private_map(256 << 10)

    def restart(self) -> None:
        """Record a restart, which frees what compactions left in etcd's arrays."""
        self._rows.seek(0)

    def size_bytes(self, index: TreeIndex) -> int:
        """Return the bytes of all arrays. Cost: O(generations)."""
        return sum(self._sizes(index))

    def add_compaction(self, index: TreeIndex, revision: int) -> None:
        """Record a compaction at `revision`; call this before it changes `index`."""
        first_kept_tombstone = revision if index.keeps_deletes else revision + 1
        rows = bytearray()
        for entry, row in self._with_rows(index.entries()):
            if entry.has_history:
                closed = entry.closed or []
                dropped = bisect_left(closed, first_kept_tombstone, key=_DELETED_AT)
                oldest = closed[dropped] if dropped < len(closed) else entry
                if not oldest.revisions:
                    continue  # the key leaves the index
                cut = max(packed.count_up_to(oldest.revisions, revision) - 1, 0)
                if dropped or cut:
                    row = self._cut(entry, row, dropped, cut)
            if row is not _NEVER_CUT:
                rows += _STORED.pack(id(entry), row)
        if len(rows) > len(self._rows):
            self._rows = _private_map(2 * len(rows))
        self._rows.seek(0)
        self._rows.write(rows)

    def _with_rows(
        self, entries: Iterable[KeyIndex | None]
    ) -> Iterator[tuple[KeyIndex, bytes]]:
        """Yield each entry of the index with its row, and skip None."""
        stored = _STORED.iter_unpack(memoryview(self._rows)[: self._rows.tell()])
        owner, row = next(stored, (0, b""))
        for entry in entries:
            if entry is None:
                continue
            if owner and owner == id(entry):  # 0 after the last row
                yield entry, row
                owner, row = next(stored, (0, b""))
            else:
                yield entry, _NEVER_CUT

    def _sizes(self, index: TreeIndex) -> Iterator[int]:
        # Most keys are alike, and each allocation is slow while memory is traced.
        row_bytes = cache(self._row_bytes)
        # A key has no entry if Ctrl-C has stopped a compaction halfway.
        for entry, row in self._with_rows(map(index.entry, index.keys())):
            closed, length = entry.closed, packed.count(entry.revisions)
            if not closed:
                yield row_bytes(row, length, 1)
                continue
            yield row_bytes(row, packed.count(closed[0].revisions), len(closed) + 1)
            if len(closed) > 1:  # even an empty slice is an allocation
                for each in closed[1:]:
                    yield self._new_bytes(packed.count(each.revisions))
            yield self._new_bytes(length)

    def _cut(self, entry: KeyIndex, row: bytes, dropped: int, cut: int) -> bytes:
        """Return a key's row after a compaction.

        Args:
            dropped: how many whole generations the compaction removes.
            cut: how many revisions it removes from the oldest remaining generation.
        """
        # A KeyIndex stores its newest generation inline, and older ones in `closed`.
        generations: list[Generation | KeyIndex] = [*(entry.closed or ()), entry]
        length = packed.count(generations[0].revisions)
        grown = self._grown(row, length, len(generations))
        rev_bytes, rev_capacity, gen_bytes, gen_capacity = grown
        for following in generations[1 : dropped + 1]:
            gen_bytes += rev_bytes  # a dropped generation still points to its array
            rev_bytes = self._new_bytes(packed.count(following.revisions))
            rev_capacity = rev_bytes // REVISION_BYTES
        return _ROW.pack(
            rev_bytes, rev_capacity - cut, gen_bytes, gen_capacity - dropped
        )

    def _grown(self, row: bytes, length: int, generation_count: int) -> tuple[int, ...]:
        """Return a row's numbers, once the key has grown to these lengths."""
        rev_bytes, rev_capacity, gen_bytes, gen_capacity = _ROW.unpack(row)
        go = self._go
        while (full := rev_capacity) < length:
            rev_capacity = next_capacity(full, full + 1, REVISION_BYTES, go)
            rev_bytes = REVISION_BYTES * rev_capacity
        while (full := gen_capacity) < generation_count:
            gen_capacity = next_capacity(
                full, full + 1, GENERATION_BYTES, go, has_pointers=True
            )
            gen_bytes = size_class(GENERATION_BYTES * gen_capacity, go)
        return rev_bytes, rev_capacity, gen_bytes, gen_capacity

    def _row_bytes(self, row: bytes, length: int, generation_count: int) -> int:
        rev_bytes, _, gen_bytes, _ = self._grown(row, length, generation_count)
        return rev_bytes + gen_bytes

    def _new_bytes(self, length: int) -> int:
        """Return the size of the array of a generation that was never cut."""
        return self._new_sizes[bisect_left(self._new_sizes, REVISION_BYTES * length)]


@cache
def _array_sizes(go: Go) -> tuple[int, ...]:
    """Return the sizes through which single appends grow a new array of revisions."""
    slots = [0]
    while slots[-1] < 1 << 32:
        slots.append(next_capacity(slots[-1], slots[-1] + 1, REVISION_BYTES, go))
    return tuple(REVISION_BYTES * each for each in slots)


def _private_map(size_bytes: int) -> mmap.mmap:
    """Return anonymous memory that a forked child does not share."""
    return mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY)
