"""`ArrayBounds`: what the stored revisions show of the arrays in etcd's keyIndex.

A restart rebuilds each array from the key's stored revisions, which gives the lower
bound. A running etcd can hold more, because a compaction frees no part of an array:

- A live key's `version` counts its puts, and so bounds its array of revisions.
- A key that was deleted and created again can keep its compacted generations. No
  record shows them, so only the number of compacted revisions bounds their size.

The bounds are sums over single records, so that a reader keeps no state for each key.
"""

from miniet.memory.etcd_sizes import GENERATION_BYTES, REVISION_BYTES
from miniet.memory.go_sizes import GROWTH_MAX, Go, slices_of
from miniet.releases import MAX_TXN_OPS

_REVISION_MAX = round(GROWTH_MAX * REVISION_BYTES)
_REVISION = REVISION_BYTES, _REVISION_MAX, _REVISION_MAX
_TOMBSTONE_MAX = _REVISION_MAX + round(GROWTH_MAX * GENERATION_BYTES)
TOMBSTONE = REVISION_BYTES + GENERATION_BYTES, _TOMBSTONE_MAX, _TOMBSTONE_MAX
"""The three sizes of `ArrayBounds.of_put` for a tombstone and the next generation."""


class ArrayBounds:
    """Gives each stored put its share of the bounds.

    Args:
        compacted: the revision of the last compaction; 0 or less if there was none.
    """

    def __init__(self, go: Go, compacted: int) -> None:
        self._revisions, self._compacted = slices_of(REVISION_BYTES, go), compacted
        self._explained_count = 0  # puts up to `compacted` that versions account for

    def of_put(
        self, created: int, modified: int, version: int, has_tombstone: bool
    ) -> tuple[int, int, int]:
        """Return a put's bytes: the least, the most after a restart, and the most now.

        A key's first generation is not included.

        Args:
            has_tombstone: whether a later record deletes the key.
        """
        if modified <= self._compacted:  # it stands for all earlier puts of the key
            self._explained_count += version
            most = self._revisions.replaced(max(version - 1, 0))[0]
            return REVISION_BYTES, REVISION_BYTES, most
        if version > 1 and (created <= self._compacted or has_tombstone):
            return _REVISION  # the length of its generation is unknown
        added_bytes = self._revisions.added_bytes.get(version, 0)
        return added_bytes, added_bytes, added_bytes

    def recreated_bytes_max(self, txn_puts_max: int, *, is_kubernetes: bool) -> int:
        """Return the most that compacted generations can take, after all records.

        The versions of the stored keys account for some compacted revisions. Each other
        one may have been a txn of any width, but kube-apiserver puts one key at a time.

        Args:
            txn_puts_max: the most puts that one stored revision has.
        """
        unknown_count = self._compacted - 1 - self._explained_count // txn_puts_max
        width = txn_puts_max if is_kubernetes else max(txn_puts_max, MAX_TXN_OPS)
        return max(unknown_count, 0) * width * (_REVISION_MAX + _TOMBSTONE_MAX)
