"""How large a defragmented database may be after a compaction.

Half the histories end with keys and values of 125 kB. After compaction and
defragmentation, `dbSize` may exceed the retained revisions, the leases, and the users
and roles by about 24 pages. With 4 KiB pages, one leaked record exceeds that. A logical
compaction has 10 s to free the space. `check_history` adds the pauses that the server's
flags put between the compaction's batches.

These records fill whole pages, so the property misses a defragmentation that leaves
pages mostly empty.
"""

from bisect import bisect
from collections.abc import Iterable
from itertools import pairwise
from mmap import PAGESIZE

from miniet.testing.api import Change
from miniet.testing.model import Model

_OVERHEAD_BYTES = 24 * PAGESIZE
"""Allowance for headers, other buckets and free pages."""
_RECORD_BYTES = 100
"""Allowance for a record's header, key in the backend, and numbers."""
LEASE_BYTES = 0
"""The key and value bytes of a lease's record. It has only numbers, which
`_RECORD_BYTES` covers."""


def size_limit(model: Model, other_records: Iterable[int] = ()) -> int:
    """Return the largest allowed database size in bytes, given the retained records.

    Args:
        other_records: the size of each record that the model does not know of.
    """
    oldest = model.compact_revision
    recent = (each for each in model.changes() if each.revision >= oldest)
    changes = _sizes({*recent, *model.pairs(oldest)})
    leases = [LEASE_BYTES] * len(model.leases)
    return _OVERHEAD_BYTES + _occupied([*changes, *leases, *other_records])


def shows_in_size(model: Model) -> bool:
    """Return whether the database would exceed `size_limit` without compaction."""
    return _occupied(_sizes(model.changes())) > size_limit(model)


def compaction_batches(model: Model, batch_limit: int) -> int:
    """Return an upper bound on the full batches that all compactions so far read."""
    revisions = sorted(each.revision for each in model.changes())
    creations = sorted(each[0].revision for each in model.histories.values())
    count = 0
    for previous, revision in pairwise([0, *model.compactions]):
        # A compaction reads the changes since the previous compaction.
        # It also reads at most one older revision of each key.
        kept_count = bisect(creations, previous)
        new_count = bisect(revisions, revision) - bisect(revisions, previous)
        count += (kept_count + new_count) // batch_limit
    return count


def _sizes(changes: Iterable[Change]) -> list[int]:
    return [len(each.key) + len(each.value or b"") for each in changes]


def _occupied(records: Iterable[int]) -> int:
    """Return an upper bound on the bytes that records of the given sizes occupy.

    A small record may leave half a page empty; a large one, the rest of its last page.
    """
    sizes = (size + _RECORD_BYTES for size in records)
    return sum(size + min(size, PAGESIZE) for size in sizes)
