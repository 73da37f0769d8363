"""`Store`: all keys with their history, stored in a backend.

Source: etcd v3.4.9 mvcc/kvstore.go.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from miniet.common.schema import FINISHED_COMPACT_KEY, SCHEDULED_COMPACT_KEY
from miniet.common.steps import Steps, checkpoint, drain, finish
from miniet.errors import RequestError
from miniet.mvcc.compaction import CompactionJob, write_mark
from miniet.mvcc.errors import (
    CompactedError,
    FutureRevisionError,
    StoreDamagedError,
)
from miniet.mvcc.hash import HashJob, KvHash
from miniet.mvcc.history import stored_events
from miniet.mvcc.key_space import KeySpace
from miniet.mvcc.kv import Event
from miniet.mvcc.ports import Backend, LeaseAttacher
from miniet.mvcc.restore import read_marks, restore_steps
from miniet.mvcc.txn import PinnedTxn, ReadTxn, WriteTxn
from miniet.releases import Release

_HASHES_KEPT: Final = 10
"""Number of recent compactions whose hashes etcd keeps."""


@dataclass(frozen=True, slots=True)
class StoreStatistics:
    """Counts of the store's current contents, and totals since its creation.

    key_count: keys that exist now.
    index_key_count: keys in the index: existing keys, and deleted keys that are not yet
        compacted.
    generation_count: generations of all keys; a deleted key has an empty one, too.
    index_revision_count: revisions in the index, 17 bytes each.
    key_bytes: sum of the lengths of the keys in the index.
    current_revision: main revision of the last change, 1 for none.
    compact_revision: oldest readable revision, -1 before the first compaction.
    finished_compact_revision: revision of the last finished compaction, or -1.
    compaction_count: compactions that are accepted, but not finished.
    compaction_keep_count: revisions that the running compaction must not delete.
    range_total, put_total, delete_total: number of these calls in all transactions.
    txn_total: transactions with more than one such call.
    put_size_bytes_total: sum of the lengths of all keys and values put.
    compaction_deleted_total: backend records deleted by compactions.
    """

    key_count: int
    index_key_count: int
    generation_count: int
    index_revision_count: int
    key_bytes: int
    current_revision: int
    compact_revision: int
    finished_compact_revision: int
    compaction_count: int
    compaction_keep_count: int
    range_total: int
    put_total: int
    delete_total: int
    txn_total: int
    put_size_bytes_total: int
    compaction_deleted_total: int


class Store(KeySpace):
    """Stores keys with their history; any revision not yet compacted can be read.

    Use it from one thread, with one write transaction at a time. After creating a
    store, call `restore` to load the backend's data, even if the backend is empty. Call
    `step_compaction` regularly to compact in the background.

    Args:
        returns_views: let reads return views of the backend's pages, which saves a
            copy. Using a view after the next write, commit or defragmentation reads
            other data, or crashes Python.
        loads_like_etcd: make a range load all values that etcd would load, without
            interruption; see `etcd_range`.

    finished_compact_revision: revision of the last finished compaction, -1 for none.
    kept_tombstone_count: tombstones kept by the last finished compaction; 0 after a
        restore.

    Invariant: finished_compact_revision <= compact_revision <= current_revision.
    """

    def __init__(
        self,
        backend: Backend,
        lessor: LeaseAttacher,
        release: Release,
        *,
        returns_views: bool = False,
        loads_like_etcd: bool = False,
    ) -> None:
        super().__init__(backend, lessor, release, returns_views, loads_like_etcd)
        self._keeps_hashes = release.keeps_compaction_hashes
        self._hashes_compacted = release.hashes_compact_revision
        self.compactions_total = 0
        self.compaction_deleted_total = 0
        self.reset()

    def reset(self) -> None:
        """Empty the store and return it to revision 1; keep the `*_total` counters.

        The caller must empty the backend and the lessor.
        """
        self._refuse_inside_write()
        self.clear()

    def clear(self) -> None:
        """Empty the store like `reset`, even if a write transaction is open.

        Use it once the member has stopped.
        """
        self._clear()
        self.finished_compact_revision = -1
        self.kept_tombstone_count = 0
        self._compactions: deque[CompactionJob] = deque()
        # Hashes computed by the most recent compactions, oldest first; see
        # `Release.keeps_compaction_hashes`.
        self._hashes: deque[HashJob] = deque(maxlen=_HASHES_KEPT)

    def __repr__(self) -> str:
        return (
            f"<Store revision={self.current_revision}"
            f" compact_revision={self.compact_revision} keys={len(self.index)}>"
        )

    # Transactions

    def read(self) -> ReadTxn:
        """Open a read transaction at the current revision."""
        self._require_readable()
        return ReadTxn(self)

    def pin(self) -> PinnedTxn:
        """Open a read transaction whose revision survives later compactions."""
        self._require_readable()
        return PinnedTxn(self)

    def write(self) -> WriteTxn:
        """Open the write transaction; only one can be open.

        Raises:
            InvariantError: another write transaction is open.
        """
        self._refuse_inside_write()
        txn = WriteTxn(self)
        self._is_writing = True
        return txn

    def delete_keys(self, keys: Iterable[bytes]) -> None:
        """Delete `keys` in order, in one transaction; called to revoke a lease."""
        finish(self.delete_keys_steps(list(keys)))

    def delete_keys_steps(self, keys: list[bytes]) -> Steps[None]:
        """Delete `keys` as `delete_keys` does, yielding after each batch.

        This empties the list `keys`.
        """
        with self.write() as txn:
            for batch in drain(keys):
                txn.delete_keys(batch)
                yield len(batch)
            yield from txn.prepare_end_steps()

    # History

    def read_events(self, from_revision: int, to_revision: int) -> Iterator[Event]:
        """Yield the stored events from `from_revision` to `to_revision`, inclusive.

        The oldest change comes first. Changes below the compact revision may be
        missing. Writes may happen while iterating.
        """
        begun = [each(from_revision, to_revision) for each in self.history_observers]
        readers = [each for each in begun if each is not None]
        yield from stored_events(self.batch_tx, from_revision, to_revision, readers)

    # Compaction

    def compact(self, revision: int) -> None:
        """Make `revision` the oldest readable revision.

        `step_compaction` deletes the older records later. The compaction is recorded in
        the backend, and committed, when this returns.

        Raises:
            CompactedError: `revision` is not above the last compaction.
            FutureRevisionError: `revision` is above the current one.
        """
        self._refuse_inside_write()
        if revision <= self.compact_revision:
            raise CompactedError(revision, self.compact_revision)
        if revision > self.current_revision:
            raise FutureRevisionError(revision, self.current_revision)
        before, self.compact_revision = self.compact_revision, revision
        write_mark(self.batch_tx, SCHEDULED_COMPACT_KEY, revision)
        self.backend.commit()
        hashed_from = before if self._keeps_hashes else None
        self._compactions.append(CompactionJob(revision, hashed_from))
        self.compactions_total += 1

    @property
    def compaction_pending(self) -> bool:
        """Whether a compaction is running or waiting."""
        return bool(self._compactions)

    @property
    def is_compacting_index(self) -> bool:
        """Whether the next `step_compaction` works on the index."""
        jobs = self._compactions
        return bool(jobs) and not jobs[0].is_index_done and not self._is_pinned(jobs[0])

    @property
    def is_compaction_pause_due(self) -> bool:
        """Whether the caller should pause before the next `step_compaction`.

        True if the last step completed a full batch of backend records.
        """
        return bool(self._compactions) and self._compactions[0].is_pause_due

    def _is_pinned(self, job: CompactionJob) -> bool:
        return bool(self._pins) and min(self._pins) < job.revision

    def step_compaction(self, batch_limit: int = 1000, *, commit: bool = True) -> bool:
        """Do one step of the oldest compaction: compact index keys or delete records.

        etcd pauses between batches; here the caller should pause if
        `is_compaction_pause_due` is true. A compaction makes no progress while a
        `PinnedTxn` that was opened before the compaction is still open.

        Args:
            batch_limit: backend records in a batch.
            commit: commit the deletions if more follow. After a crash the compaction
                starts again, so a caller that commits periodically can pass False.
        Returns:
            True if there is more to do.
        """
        self._refuse_inside_write()
        if not self._compactions:
            return False
        job = self._compactions[0]
        if self._is_pinned(job):
            return True
        if not job.is_index_done:
            job.step_index(self.index, self.index_observer)
            checkpoint()
            return True
        deleted_before = job.deleted_count
        is_full = job.step_records(self.batch_tx, batch_limit)
        self.compaction_deleted_total += job.deleted_count - deleted_before
        checkpoint()  # a trace measures the pages that this step has freed
        if is_full:
            if commit:
                self.backend.commit()
        else:
            write_mark(self.batch_tx, FINISHED_COMPACT_KEY, job.revision)
            self.finished_compact_revision = job.revision
            self.kept_tombstone_count = job.kept_tombstone_count
            self._compactions.popleft()
            if job.hash is not None:
                self._hashes.append(self._known_hash(job, job.hash))
        return self.compaction_pending

    # Hash

    def hash_by_revision(self, revision: int) -> KvHash:
        """Return the hash of the history up to `revision` (0: the current one).

        Raises:
            CompactedError: `revision` is above 0, compacted, and has no cached hash.
                Without `hashes_compact_revision`, that includes the compact revision.
            FutureRevisionError: `revision` is above the current one.
        """
        return finish(self.hash_steps(revision))

    def hash_steps(self, revision: int) -> Steps[KvHash]:
        """Compute `hash_by_revision` in interruptible steps.

        The caller must keep a `PinnedTxn` open until the last step.
        """
        job = yield from self._hash_job_steps(revision)
        value = yield from job.steps(self.batch_tx)
        return job.result(value)

    @property
    def hashed_revisions(self) -> list[int]:
        """Revisions of the last compactions whose hashes are kept, newest first."""
        return [known.revision for known in reversed(self._hashes)]

    def _hash_job_steps(self, revision: int) -> Steps[HashJob]:
        self._require_readable()
        for known in self._hashes:
            if known.revision == revision:
                known.current_revision = self.current_revision
                return known
        if 0 < revision < self.compact_revision + (not self._hashes_compacted):
            raise CompactedError(revision, self.compact_revision)
        if revision > self.current_revision:
            raise FutureRevisionError(revision, self.current_revision)
        compacted, current = self.compact_revision, self.current_revision
        revision = revision or current
        keep: set[bytes] = set()
        if compacted > 0:  # otherwise every record is hashed
            keep = yield from self.index.keep_steps(revision)
        return HashJob(
            keep,
            revision=revision,
            compact_revision=compacted,
            current_revision=current,
        )

    def _known_hash(self, job: CompactionJob, value: int) -> HashJob:
        return HashJob(
            set(),
            revision=job.revision,
            compact_revision=job.hashed_from,
            current_revision=self.current_revision,
            known=value,
        )

    # Startup

    def restore(self) -> None:
        """Build the index from the backend and attach keys to their leases.

        Restore the lessor first: keys of unknown leases are not attached. An
        interrupted compaction is queued again.

        Raises:
            StoreDamagedError: the backend has a record that this store cannot have
                written; the store is empty now.
        """
        finish(self.restore_steps(bulk=True))

    def restore_steps(
        self, *, bulk: bool = False, leases: Steps[None] | None = None
    ) -> Steps[None]:
        """Run `restore` in interruptible steps; `is_loading` is true meanwhile.

        Response headers keep the previous current revision until the last step.

        Args:
            bulk: sort all keys at the end, which is faster but cannot be interrupted.
            leases: steps that restore the lessor, if it is not restored yet.
        """
        previous, revision = self.index, self.current_revision
        self.reset()
        self.current_revision, self.is_loading = revision, True
        try:
            if leases is not None:
                yield from leases
            yield from previous.free_steps()
            if bulk:
                self.index.begin_bulk_load()
            yield from self._load_steps()
            self.index.end_bulk_load()
            if self.index_observer is not None:
                yield from self.index_observer.load_steps(self.index)
        except StoreDamagedError:
            self._clear()
            raise
        finally:
            self.is_loading = False

    def _load_steps(self) -> Steps[None]:
        finished, scheduled = read_marks(self.batch_tx)
        restored = yield from restore_steps(
            self.batch_tx, self.index, max(finished, scheduled)
        )
        for key, lease in restored.lease_of_key.items():
            # As in etcd, a key whose lease does not exist is kept, without a lease.
            with suppress(RequestError):
                self.lessor.attach(lease, key)
            yield 1
        # Compaction may have deleted the newest record, if that was a tombstone. The
        # current revision must still not go back below the compaction revisions.
        self.current_revision = max(restored.last_revision, finished, scheduled)
        self.compact_revision = self.finished_compact_revision = finished
        if scheduled > finished:
            self.compact_revision = scheduled
            self._compactions.append(CompactionJob(scheduled))

    # Statistics

    def statistics(self) -> StoreStatistics:
        """Return the current counts. Cost: O(1)."""
        index = self.index
        running = self._compactions[0] if self._compactions else None
        return StoreStatistics(
            key_count=index.live_count,
            index_key_count=len(index),
            generation_count=index.generation_count,
            index_revision_count=index.revision_count,
            key_bytes=index.key_bytes,
            current_revision=self.current_revision,
            compact_revision=self.compact_revision,
            finished_compact_revision=self.finished_compact_revision,
            compaction_count=len(self._compactions),
            compaction_keep_count=running.keep_count if running else 0,
            range_total=self.range_total,
            put_total=self.put_total,
            delete_total=self.delete_total,
            txn_total=self.txn_total,
            put_size_bytes_total=self.put_size_bytes_total,
            compaction_deleted_total=self.compaction_deleted_total,
        )
