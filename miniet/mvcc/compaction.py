"""`CompactionJob`: one compaction, done in small steps between other work.

First the job compacts the index, which also returns the revisions that must stay
(`keep`). Then it reads the backend's records up to the compaction revision and deletes
those that are not in `keep`. Writes may happen between any two steps, because they only
add revisions above the compaction revision.

etcd visits the records in batches, and pauses after each full one. A batch of large
values takes several steps here, with no pause between them.

Two markers in bucket `meta` survive a crash: `scheduledCompactRev` is written when the
compaction is accepted, `finishedCompactRev` when it is done. If the first is above the
second at startup, the store runs the compaction again.

Source: etcd v3.4.9 mvcc/kvstore_compaction.go.
"""

from bisect import bisect_left
from contextlib import nullcontext
from typing import Final

from miniet.common.schema import KEY_BUCKET, META_BUCKET
from miniet.common.steps import checkpoint, step_bytes, step_items
from miniet.mvcc.hash import EMPTY_HASH, add_records
from miniet.mvcc.ports import BatchTx, IndexObserver
from miniet.mvcc.records import Record
from miniet.mvcc.revision import is_deletion_at, parse_revision_key, revision_key
from miniet.mvcc.tree_index import TreeIndex

_KEYS_PER_ITEM: Final = 2
"""Number of index keys that count as one item toward `step_items()`, the limit on
uninterrupted work. Compacting a key takes 1 to 5 microseconds."""

_HASH_SPEEDUP: Final = 4
"""When a compaction hashes values, it may read this many times `step_bytes()` before
other work runs."""


def write_mark(tx: BatchTx, mark: bytes, revision: int) -> None:
    """Store a compaction's main revision under the key `mark` in bucket `meta`."""
    tx.put(META_BUCKET, mark, revision_key(revision, 0))


class CompactionJob:
    """A compaction that is accepted, but not finished.

    Memory: `keep` holds a 17-byte revision for each key that existed at the compaction
    revision, about 100 bytes each with its set slot, until the compaction ends.

    revision: compaction revision.
    hash: HashKV at that revision, over the records before they are deleted; complete
        when the compaction ends. None if no hash is computed.
    hashed_from: revision of the previous compaction, where the hash starts.
    deleted_count: backend records deleted so far.
    kept_tombstone_count: tombstones kept at the compaction revision.
    is_pause_due: whether the last step completed a full batch.
    """

    __slots__ = (
        "_batch_left",
        "_index_position",
        "_keep",
        "_start",
        "deleted_count",
        "hash",
        "hashed_from",
        "is_pause_due",
        "kept_tombstone_count",
        "revision",
    )

    def __init__(self, revision: int, hashed_from: int | None = None) -> None:
        """Begin a compaction.

        Args:
            hashed_from: revision of the previous compaction, or -1 if there was none.
                Pass None to skip the hash, which avoids reading the values.
        """
        self.revision = revision
        self.hash = None if hashed_from is None else EMPTY_HASH
        self.hashed_from = -1 if hashed_from is None else hashed_from
        self.deleted_count = 0
        self.kept_tombstone_count = 0
        self.is_pause_due = False
        self._batch_left = 0  # records that the current batch has yet to visit
        self._keep: set[bytes] = set()
        self._index_position: bytes | None = b""  # next key; None: the index is done
        self._start = revision_key(0, 0)  # next backend record to visit

    def __repr__(self) -> str:
        return (
            f"<CompactionJob revision={self.revision} keep={len(self._keep)}"
            f" index_done={self.is_index_done} deleted={self.deleted_count}>"
        )

    @property
    def is_index_done(self) -> bool:
        """Whether the whole index is compacted."""
        return self._index_position is None

    @property
    def keep_count(self) -> int:
        """Number of revisions that the compaction must not delete."""
        return len(self._keep)

    def step_index(self, index: TreeIndex, observer: IndexObserver | None) -> None:
        """Compact the next batch of keys in the index."""
        start, limit = self._index_position, _KEYS_PER_ITEM * step_items()
        if start is None:
            return
        with observer.compacting(index, start, limit) if observer else nullcontext():
            self._index_position = index.compact(
                self.revision, self._keep, start, limit
            )

    def step_records(self, tx: BatchTx, limit: int) -> bool:
        """Visit the next records, and delete those that are not in `keep`.

        Args:
            limit: number of records in a batch. A batch of large values takes several
                calls.
        Returns:
            False if there are no more records to visit.
        """
        self._batch_left = self._batch_left or limit
        limit = min(limit, self._batch_left)
        end = revision_key(self.revision + 1, 0)
        if self.hash is None:
            views = tx.keys(KEY_BUCKET, self._start, end, limit)
            keys = [view.tobytes() for view in views]
        else:
            bytes_max = _HASH_SPEEDUP * step_bytes()
            records, size = tx.batch(KEY_BUCKET, self._start, end, limit, bytes_max)
            if size >= bytes_max:
                limit = len(records)
            keys = [record[0].tobytes() for record in records]
            self.hash = add_records(self.hash, self._hashed(keys, records))
        doomed = [key for key in keys if key not in self._keep]
        checkpoint()
        for key in doomed:
            tx.delete(KEY_BUCKET, key)
        self.deleted_count += len(doomed)
        for key in keys[bisect_left(keys, revision_key(self.revision, 0)) :]:
            if key in self._keep and is_deletion_at(self.revision, key):
                self.kept_tombstone_count += 1
        if len(keys) < limit:
            return False
        self._batch_left -= len(keys)
        self.is_pause_due = not self._batch_left
        main, sub, _ = parse_revision_key(keys[-1])
        self._start = revision_key(main, sub + 1)
        return True

    def _hashed(self, keys: list[bytes], records: list[Record]) -> list[Record]:
        """Return the records that HashKV's rules include in the hash."""
        keep, before = self._keep, self.hashed_from
        compacted_end = revision_key(before + 1, 0)
        return [
            record
            for key, record in zip(keys, records, strict=True)
            if key >= compacted_end
            or (not is_deletion_at(before, key) and (not keep or key in keep))
        ]
