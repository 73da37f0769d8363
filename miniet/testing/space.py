"""How large a defragmented database may be after a compaction.

Half the histories end with keys and values of 125 kB. After compaction and
defragmentation, `dbSize` may exceed the retained records by about 24 pages. With 4 KiB
pages, one leaked record exceeds that. A logical compaction has 10 s to free the space.

These records fill whole pages, so the property misses a defragmentation that leaves
pages mostly empty.
"""

from collections.abc import Iterable
from mmap import PAGESIZE

from miniet.testing.api import Change
from miniet.testing.model import Model

_OVERHEAD_BYTES = 24 * PAGESIZE
"""Allowance for headers, other buckets and free pages."""
_RECORD_BYTES = 100


def size_limit(model: Model) -> int:
    """Return the largest allowed database size in bytes, given the retained records."""
    oldest = model.compact_revision
    recent = (each for each in model.changes() if each.revision >= oldest)
    return _OVERHEAD_BYTES + _size({*recent, *model.pairs(oldest)})


def shows_in_size(model: Model) -> bool:
    """Return whether a server that deletes nothing would exceed the limit."""
    return _size(model.changes()) > size_limit(model)


def _size(changes: Iterable[Change]) -> int:
    """Return an upper bound on the bytes that the records of `changes` occupy.

    A small record may leave half a page empty; a large one, the rest of its last page.
    """
    sizes = (len(c.key) + len(c.value or b"") + _RECORD_BYTES for c in changes)
    return sum(size + min(size, PAGESIZE) for size in sizes)
