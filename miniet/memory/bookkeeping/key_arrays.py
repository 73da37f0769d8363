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

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice

from miniet.common.steps import Steps
from miniet.memory.bookkeeping.untraced import Rows
from miniet.memory.etcd_sizes import GENERATION_BYTES, REVISION_BYTES
from miniet.memory.go_sizes import Go, Slices, slices_of
from miniet.mvcc import KeyIndex, TreeIndex, packed

type Row = tuple[int, ...]

_REVISIONS, _GENERATIONS = 0, 2
_NEVER_CUT: Row = (0, 0, 0, 0)
"""A key's row describes the two arrays that a compaction can cut:

    0, 1   the size in bytes of the oldest generation's array of revisions, and the
           length that this generation can reach before its array is replaced
    2, 3   the same for the array of generations; the size includes the revisions of
           the compacted generations

A size of 0 means that the array was never cut, so that its length determines its size.
"""


class KeyArrays:
    """Keeps the total size of etcd's arrays of generations and revisions.

    The store reports each change to it; see `miniet.mvcc.ports.IndexObserver`. Only
    keys that a compaction has cut have a row. Each compaction moves the rows from
    `_older` to `_rows`, which it starts empty, with room for all keys.

    size_bytes: the total for the whole index.
    """

    def __init__(self, go: Go) -> None:
        self._revisions = slices_of(REVISION_BYTES, go)
        self._generations = slices_of(GENERATION_BYTES, go, has_pointers=True)
        self._rows, self._older = Rows(), Rows()
        self.size_bytes = 0

    def on_clear(self) -> None:
        self.size_bytes = 0
        self._rows.clear()
        self._older.clear()

    def load_steps(self, index: TreeIndex) -> Steps[None]:
        single_bytes = self._key_bytes(_NEVER_CUT, [1])  # of a key with one revision
        self.size_bytes = len(index) * single_bytes
        if index.revision_count == index.live_count:
            return
        for entries in index.scan(b"", b"\x00"):
            for entry in entries:
                if entry.has_history:
                    size_bytes = self._key_bytes(_NEVER_CUT, _lengths(entry))
                    self.size_bytes += size_bytes - single_bytes
            yield len(entries)

    def on_put(self, entry: KeyIndex) -> None:
        length = len(entry.revisions) // packed.REVISION_BYTES
        if length != entry.version and not entry.closed:
            self._append(self._revisions, length, self._row(entry), _REVISIONS)
        elif added_bytes := self._revisions.added_bytes.get(length):
            is_new = length == 1 and not entry.closed
            self.size_bytes += added_bytes + is_new * GENERATION_BYTES

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        for entry in entries:
            length = packed.count(entry.revisions) + 1  # with the tombstone
            row = self._row(entry)
            # A compaction cuts only the oldest generation.
            newest = None if entry.closed else row
            self._append(self._revisions, length, newest, _REVISIONS)
            generation_count = entry.generation_count + 1
            self._append(self._generations, generation_count, row, _GENERATIONS)

    @contextmanager
    def compacting(self, index: TreeIndex, start: bytes, limit: int) -> Iterator[None]:
        entries = [*islice(index.walk(start, b"\x00"), limit + 1)]
        before = [each.has_history and _lengths(each) for each in entries[:limit]]
        if not start:
            self._rows, self._older = self._older, self._rows
            self._rows.clear(len(index))
        yield
        for entry, lengths in zip(entries, before, strict=False):
            row = self._older.pop(entry) or _NEVER_CUT
            if lengths and entry.is_empty:
                self.size_bytes -= self._key_bytes(row, lengths)
            elif (
                row := self._cut(entry, row, lengths) if lengths else row
            ) != _NEVER_CUT:
                self._rows.put(entry, row)
        if len(entries) <= limit:
            self._older.clear()

    def _row(self, entry: KeyIndex) -> memoryview | None:
        return self._rows.get(entry) or self._older.get(entry)

    def _append(
        self, slices: Slices, length: int, row: memoryview | None, at: int
    ) -> None:
        """Count an append that brings a slice to `length` items.

        Args:
            row, at: the key's row, and where in it this slice's array is described.
        """
        if row is None or not (old_bytes := row[at]):
            self.size_bytes += slices.added_bytes.get(length, 0)
        elif length > row[at + 1]:
            row[at], row[at + 1] = slices.replaced(row[at + 1])
            self.size_bytes += row[at] - old_bytes

    def _cut(self, entry: KeyIndex, row: Row, lengths: list[int]) -> Row:
        """Return the row of a key that was just compacted.

        Args:
            row, lengths: its row, and the lengths of its generations, before that.
        """
        revisions, generations = row[:2], row[2:]
        if dropped := len(lengths) - entry.generation_count:
            size, capacity = (
                generations if row[2] else self._generations.of(len(lengths))
            )
            # A dropped generation still points to its array of revisions.
            size += self._revision_bytes(row, lengths[:dropped])
            revisions, generations = (0, 0), (size, capacity - dropped)
        length = lengths[dropped]
        oldest = entry.closed[0] if entry.closed else entry
        if cut := length - packed.count(oldest.revisions):
            size, capacity = revisions if revisions[0] else self._revisions.of(length)
            revisions = size, capacity - cut
        return *revisions, *generations

    def _key_bytes(self, row: Row, lengths: list[int]) -> int:
        """Return the size of all arrays of a key with generations of these lengths."""
        generation_bytes = row[2] or self._generations.of(len(lengths))[0]
        return generation_bytes + self._revision_bytes(row, lengths)

    def _revision_bytes(self, row: Row, lengths: list[int]) -> int:
        """Return the size of the revisions' arrays of a key's first generations."""
        size = row[0] or self._revisions.of(lengths[0])[0]
        for length in lengths[1:]:
            size += self._revisions.of(length)[0]
        return size


def _lengths(entry: KeyIndex) -> list[int]:
    """Return the number of revisions in each of a key's generations, oldest first."""
    closed = [packed.count(each.revisions) for each in entry.closed or ()]
    return [*closed, packed.count(entry.revisions)]
