"""`Backend`: opens, commits and replaces the file, and handles its failures.

`mapped_file` shows how the file stores a value; read that first.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import lmdb

from miniet.backend.batch_tx import BatchTx
from miniet.backend.committer import Committer
from miniet.backend.defragment import replace_file_steps, write_file
from miniet.backend.errors import (
    BackendBusyError,
    BackendClosedError,
    BackendDamagedError,
    BackendFailedError,
    BackendFullError,
)
from miniet.backend.extents import Extents
from miniet.backend.files import (
    DAMAGE,
    check_can_open,
    close_locked,
    close_replaced,
    copy_beside,
    map_size_bytes,
    move_into_place,
    open_locked,
    reader_table,
    remove_leftovers,
    reserve_reader_table,
    write_trouble,
)
from miniet.backend.mapped_file import map_file
from miniet.backend.pages import META_PAGE_COUNT, check_pages, read_meta
from miniet.backend.read_tx import ReadTx
from miniet.backend.records import record_keys, revisions
from miniet.backend.statistics import BackendStatistics
from miniet.common.dict_like import DictLike
from miniet.common.directories import sync_directory
from miniet.common.schema import BUCKETS, KEY_BUCKET
from miniet.common.steps import Steps, checkpoint, finish
from miniet.common.units import size
from miniet.errors import DataError, InvariantError, MinietError
from miniet.mvcc.kv import KeyValue
from miniet.releases import BATCH_OPERATIONS, BATCH_S


class Backend(DictLike[tuple[int, int], KeyValue]):
    """The database of one server: an LMDB file and its open write transaction.

    Call every method from the thread that called `open`; only a `ReadTx` may be used on
    another thread. The driver calls `step_commit`, which may commit on a background
    thread (see `commit_in_background`). The next call that needs the transaction then
    waits for that commit.

    A backend can be read like a sorted dict of the bucket `key`, which maps the
    revision (main, sub) to a copy of its `KeyValue`. A tombstone's `KeyValue` has only
    the key. The main revision alone is enough as an index if it has only one record.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        quota_bytes: int,
        batch_limit: int = BATCH_OPERATIONS,
        batch_interval_s: float = BATCH_S,
        durable: bool = True,
        map_spare_bytes: int = 1 << 30,
        on_commit: Callable[[float], None] | None = None,
    ) -> None:
        """Store the settings; `open` opens the file.

        Args:
            path: the file; its directory must exist.
            quota_bytes: limit for `size_bytes`; 0 or less means no quota. It only
                determines the size of the memory map. The caller rejects writes over
                the quota.
            batch_limit: number of operations after which `step_commit` commits.
            batch_interval_s: time after which `step_commit` commits.
            durable: whether a commit waits for the disk. If not, a power failure may
                destroy the file; a process crash does not.
            map_spare_bytes: address space reserved in addition to twice the quota.
            on_commit: called after each commit with its duration in seconds.
        """
        self._path = Path(path)
        self._quota_bytes = quota_bytes
        self._batch_limit = batch_limit
        self._batch_interval_s = batch_interval_s
        self._durable = durable
        self._map_spare_bytes = map_spare_bytes
        self._on_commit = on_commit
        self.before_commit: Callable[[], None] | None = None
        """Called before every commit that is not empty; it may add writes to the
        commit."""

        self._batch_tx = BatchTx(self._fail)
        self._batch_tx.refuse(self._closed_error)
        # Descriptor of the file; holds the file's lock while it is open.
        self._fd: int | None = None
        self._env: lmdb.Environment | None = None
        # Invariant: `_databases` and `_txn` belong to `_env`.
        self._databases: dict[bytes, lmdb._Database] = {}
        self._txn: lmdb.Transaction[memoryview] | None = None
        self._committer = Committer(in_background=False)
        # A set, because other threads remove entries and `set.discard` is atomic.
        self._open_read_txs: set[ReadTx] = set()
        # The failure that makes every call raise an error; None if there is none.
        self._failure: str | None = None
        # When the next periodic commit is scheduled, on the clock of `step_commit`.
        self._commit_due_s = float("-inf")

        self._commit_count = 0
        self.defragment_count = 0
        self.reclaimed_bytes_total = 0  # by defragmentations
        self._last_commit_operation_count = 0
        self._last_commit_bytes = 0
        # Key and value bytes of a commit, from its start until `_measure` counts them.
        self._committing_bytes = 0
        # Size right after the file was opened.
        self._opened_size_bytes = 0
        # `batch_tx.read_bytes` when `forget_reads` was last called.
        self._read_bytes_before = 0
        # Sizes as of the last commit.
        self._size_bytes = 0
        self._size_in_use_bytes = 0
        self._map_size_bytes = 0
        self._page_size_bytes = 0

    def __repr__(self) -> str:
        return (
            f"<Backend {size(self._size_bytes)}, "
            f"{size(self._size_in_use_bytes)} in use, "
            f"{self._batch_tx.operation_count} operations uncommitted>"
        )

    def __len__(self) -> int:
        return self.record_count(KEY_BUCKET)

    def keys(self) -> list[tuple[int, int]]:
        return revisions(self._batch_tx)

    def __contains__(self, revision: int | tuple[int, int]) -> bool:
        return bool(record_keys(self._batch_tx, revision))

    def __getitem__(self, revision: int | tuple[int, int]) -> KeyValue:
        keys = record_keys(self._batch_tx, revision)
        if not keys:
            raise KeyError(revision)
        if len(keys) > 1:
            raise KeyError(f"revision {revision} has several records; use (main, sub)")
        return KeyValue.decode(self._batch_tx.get_all(KEY_BUCKET, keys)[0])

    # Opening and closing

    def open(self) -> None:
        """Open the file, or create it with ten empty buckets.

        Raises:
            BackendLockedError: another server has the file open.
            BackendDamagedError: the file is damaged, or not the file of a backend.
        Cost: reads every page and node header, see `pages.check_pages`.
        """
        if self._env is not None:
            raise InvariantError(f"{self._path} is already open")
        self._fd = open_locked(self._path, os.O_CREAT)
        try:
            remove_leftovers(self._path)
            if os.fstat(self._fd).st_size > 0:
                check_pages(self._fd, str(self._path))
            elif self._durable:
                self._create()
            if self._durable:
                # A server that was killed may not have synced the directory entry.
                sync_directory(self._path.parent)
            self._open_environment()
        except BaseException:
            self._release()
            raise

    def _create(self) -> None:
        """Replace the empty file, which only holds the lock, by one with all buckets.

        LMDB does not sync a new file's first pages before it writes more. If the
        buckets were created in place, a power loss could leave a file that is neither
        empty nor valid.
        """
        assert self._fd is not None
        with copy_beside(self._path) as new:
            try:
                map_bytes = map_size_bytes(self._quota_bytes, 0, self._map_spare_bytes)
                write_file(new, map_bytes, ((bucket, ()) for bucket in BUCKETS))
                fd = move_into_place(new, self._path, sync=True)
            except (lmdb.Error, OSError) as error:
                trouble = write_trouble(error, new)
                raise BackendFailedError(str(self._path), trouble) from error
        close_locked(self._fd)
        self._fd = fd

    def close(self, *, commit: bool = True) -> None:
        """Commit and close; a second call does nothing.

        Args:
            commit: if False, discard all uncommitted writes.
        Raises:
            BackendBusyError: a read transaction is open; nothing was closed. Another
                thread may still use its views, which point into the memory map.
        """
        if self._env is None:
            return
        self._require_no_read_tx("cannot close the database")
        try:
            if commit and self._failure is None:
                # Save the consistent index even if nothing was written, so that a
                # restart does not replay a login that was already applied. `commit`
                # would skip `before_commit`, which writes that index.
                if self.before_commit and not self._batch_tx.operation_count:
                    self.before_commit()
                self.commit()
        finally:
            self._release()

    def _open_environment(self) -> None:
        assert self._fd is not None
        reserve_reader_table(self._path)
        file_bytes = os.fstat(self._fd).st_size
        map_bytes = map_size_bytes(self._quota_bytes, file_bytes, self._map_spare_bytes)
        try:
            env = self._env = map_file(self._path, map_bytes, sync=self._durable)
            self._databases = self._open_buckets(env)
            self._begin()
            self._measure()
        except lmdb.Error as error:
            raise self._translate(error) from error
        self._opened_size_bytes = self._size_bytes
        self.forget_reads()

    def _open_buckets(self, env: lmdb.Environment) -> dict[bytes, lmdb._Database]:
        with env.begin(write=True) as txn:
            names = set(txn.cursor().iternext(values=False))
            # All buckets are created in one transaction, so a valid file has all of
            # them or none.
            if names and not names.issuperset(BUCKETS):
                missing = ", ".join(b.decode() for b in BUCKETS if b not in names)
                raise BackendDamagedError(
                    f"not a miniet database; missing buckets: {missing}",
                    path=str(self._path),
                )
            return {bucket: env.open_db(bucket, txn=txn) for bucket in BUCKETS}

    def _close_environment(self) -> None:
        """Discard uncommitted writes and unmap the file; keep the lock."""
        with suppress(DataError):
            self._finish_commit()
        self._batch_tx.refuse(self._closed_error)
        if self._env is not None:
            if self._txn is not None:
                self._committer.abort(self._txn)
            # If read transactions are open, the environment closes when the last of
            # them drops its reference.
            if not self._open_read_txs:
                self._env.close()
            reader_table(self._path).unlink(missing_ok=True)
        self._env = None
        self._txn = None
        self._databases = {}

    def _release(self) -> None:
        self._close_environment()
        if self._fd is not None:
            close_locked(self._fd)
        self._fd = None
        self._failure = None
        self._committer.close()
        self._committer = Committer(in_background=False)

    # Transactions

    @property
    def batch_tx(self) -> BatchTx:
        """The write transaction, one object across commits.

        Reads return memoryviews.
        """
        return self._batch_tx

    def read_tx(self) -> ReadTx:
        """Open a transaction that returns views of the last committed state.

        Raises:
            BackendBusyError: too many read transactions are open.
        """
        env = self._require_usable()
        try:
            txn = env.begin(buffers=True)
        except lmdb.ReadersFullError as error:
            raise BackendBusyError(
                "too many concurrent database reads", len(self._open_read_txs)
            ) from error
        tx = ReadTx(txn, self._databases, self._translate, self._open_read_txs.discard)
        self._open_read_txs.add(tx)
        return tx

    def commit(self) -> None:
        """Commit all writes now.

        Raises:
            DataError: the write failed; see `BackendFailedError`.
        """
        self._require_usable()
        if self._batch_tx.operation_count:
            self._start_commit()
            self._finish_commit()

    def _start_commit(self) -> None:
        if self.before_commit is not None:
            self.before_commit()
        assert self._env is not None
        assert self._txn is not None
        self._last_commit_operation_count = self._batch_tx.operation_count
        self._last_commit_bytes = self._batch_tx.put_bytes
        self._committing_bytes = self._batch_tx.put_bytes
        self._batch_tx.suspend(self._finish_commit)
        txn, self._txn = self._txn, None
        self._committer.start(txn, self._env)

    def _finish_commit(self) -> None:
        """Wait for the running commit, if any, and switch to the next transaction.

        Raises:
            DataError: the write failed; see `BackendFailedError`.
        """
        try:
            finished = self._committer.finish()
            if finished is None:
                return
            took_s, self._txn = finished
            self._commit_count += 1
            self._measure()  # before `begin`, which may write
            self._batch_tx.begin(self._txn, self._databases)
        except lmdb.Error as error:
            raise self._fail(error) from error
        if self._on_commit is not None:
            self._on_commit(took_s)

    def commit_in_background(self) -> None:
        """Make `step_commit` commit on a background thread until `close`."""
        self.commit()
        assert self._txn is not None
        self._committer.abort(self._txn)
        self._committer = Committer(in_background=True)
        self._begin()

    def step_commit(self, now_s: float) -> bool:
        """Commit the pending writes if they are old enough or large enough.

        The triggers are `batch_interval_s`, `batch_limit` and `Committer.is_due`. Does
        nothing while a commit runs in the background.

        Args:
            now_s: time of a monotonic clock.

        Returns:
            whether a commit was made or started.
        """
        if self._committer.is_busy:
            return False
        self._require_usable()
        due = now_s >= self._commit_due_s
        if due:
            self._commit_due_s = now_s + self._batch_interval_s
        count = self._batch_tx.operation_count
        due |= self._committer.is_due(count, self._batch_tx.put_bytes)
        if not count or not (due or count >= self._batch_limit):
            return False
        self._start_commit()
        if not self._committer.in_background:
            self._finish_commit()
        return True

    def _begin(self) -> None:
        assert self._env is not None
        self._txn = self._committer.begin(self._env)
        self._batch_tx.begin(self._txn, self._databases)

    def _measure(self) -> None:
        """Read the sizes of the last committed state."""
        assert self._fd is not None
        assert self._env is not None
        assert self._txn is not None
        meta = read_meta(self._fd, str(self._path))
        used = META_PAGE_COUNT + meta.free_list.page_count + meta.main.page_count
        for database in self._databases.values():
            used += _page_count(self._txn, database)
        self._page_size_bytes = meta.page_size_bytes
        self._size_bytes = meta.size_bytes
        self._size_in_use_bytes = used * meta.page_size_bytes
        self._committing_bytes = 0
        self._map_size_bytes = self._env.info()["map_size"]

    def bucket_bytes(self, bucket: bytes) -> int | None:
        """Return a bucket's size with its uncommitted changes; None during a commit."""
        if self._txn is None:
            return None
        return _page_count(self._txn, self._databases[bucket]) * self._page_size_bytes

    # Maintenance

    @property
    def size_in_use_bytes(self) -> int:
        """The part of `size_bytes` that holds data."""
        return self._size_in_use_bytes

    @property
    def stored_bytes(self) -> int:
        """The size of the committed pages in use, plus all uncommitted puts.

        A put counts with its key and value until its commit has ended.
        """
        pending_bytes = self._batch_tx.put_bytes + self._committing_bytes
        return self._size_in_use_bytes + pending_bytes

    @property
    def size_bytes(self) -> int:
        """Allocated size as of the last commit; the quota limits this size."""
        return self._size_bytes

    @property
    def path(self) -> Path:
        """The path of the database file."""
        return self._path

    @property
    def is_committing(self) -> bool:
        """Whether a commit runs in the background, so that a read would block."""
        return self._committer.is_busy

    def wait_committed(self) -> None:
        """Wait for a background commit, so that `statistics` includes its pages."""
        self._require_usable()

    def record_count(self, bucket: bytes) -> int:
        """Count a bucket's key-value pairs, including uncommitted changes."""
        self._require_usable()
        assert self._txn is not None
        count: int = self._txn.stat(self._databases[bucket])["entries"]
        return count

    def extents(self, bucket: bytes) -> Extents:
        """Return a reader of a bucket's committed values that bypasses the map."""
        if self._fd is None:
            raise self._closed_error()
        return Extents(self._fd, str(self._path), bucket)

    def forget_reads(self) -> None:
        """Reset `read_bytes_total` to 0.

        The server calls this after it has restored its state. The reads of the restore
        must not count, because the server has preloaded the whole file anyway.
        """
        self._read_bytes_before = self._batch_tx.read_bytes

    def statistics(self) -> BackendStatistics:
        """Return sizes and counts; O(1)."""
        return BackendStatistics(
            size_bytes=self._size_bytes,
            size_in_use_bytes=self._size_in_use_bytes,
            opened_size_bytes=self._opened_size_bytes,
            read_bytes_total=self._batch_tx.read_bytes - self._read_bytes_before,
            uncommitted_operation_count=self._batch_tx.operation_count,
            uncommitted_bytes=self._batch_tx.put_bytes,
            last_commit_operation_count=self._last_commit_operation_count,
            last_commit_bytes=self._last_commit_bytes,
            open_read_tx_count=len(self._open_read_txs),
            commit_count=self._commit_count,
            defragment_count=self.defragment_count,
            map_size_bytes=self._map_size_bytes,
            page_size_bytes=self._page_size_bytes,
        )

    def defragment(self) -> None:
        """Commit, then replace the file by a copy without free space.

        Raises:
            BackendBusyError: a read transaction is open; nothing was changed.
            DefragmentError: the copy failed; the old file stays in use.
        Cost: copies all key-value pairs, at 1.6 us for one of 300 bytes, and blocks all
        other calls. The disk must hold both the old and the new file.
        """
        finish(self.defragment_steps())

    def defragment_steps(self) -> Steps[None]:
        """Defragment like `defragment`, but yield so that other work can run.

        Between the steps, the caller may only read, and only through `batch_tx`.
        """
        self._require_usable()
        self._require_no_read_tx("cannot defragment the database")
        self.commit()
        assert self._env is not None
        fd = yield from replace_file_steps(
            self._path, self._env, self._databases, sync=self._durable
        )
        self.defragment_count += 1
        checkpoint()  # the pages of the old file are still mapped
        before_bytes = self._size_bytes
        self._switch_to(fd)
        self.reclaimed_bytes_total += before_bytes - self._size_bytes

    def replace(self, path: Path) -> None:
        """Discard all data: rename the file at `path` over the database and use it.

        Open read transactions keep reading the old file, which stays mapped and keeps
        its disk space until the last of them is closed.

        Raises:
            OSError: the file cannot be opened or renamed; nothing was changed.
        """
        self._require_usable()
        fd = open_locked(path)
        try:
            path.rename(self._path)
        except OSError:
            close_locked(fd)  # a restart in this process must be able to lock it
            raise
        self._switch_to(fd)

    def _switch_to(self, fd: int) -> None:
        """Switch to the new database file, given its locked descriptor `fd`.

        The new file is already at the backend's path, but the old one is still mapped.
        """
        try:
            self._close_environment()
            # Update `_fd` before closing the old file. Otherwise the cleanup after
            # Ctrl-C would close the old descriptor a second time.
            replaced_fd, self._fd = self._fd, fd
            if replaced_fd is not None:
                close_replaced(replaced_fd)
            self._open_environment()
            if self._durable:
                sync_directory(self._path.parent)
        except BaseException:
            self._release()
            raise

    def reset(self) -> None:
        """Delete all data, uncommitted writes too, and create ten empty buckets.

        A crash during the reset leaves an empty file.

        Raises:
            BackendBusyError: a read transaction is open; nothing was changed.
        """
        self._require_usable()
        self._require_no_read_tx("cannot reset the database")
        check_can_open()
        assert self._fd is not None
        try:
            self._close_environment()
            os.ftruncate(self._fd, 0)
            self._open_environment()
        except BaseException:
            self._release()
            raise

    # Rejected calls and failures

    def _require_usable(self) -> lmdb.Environment:
        self._finish_commit()
        if self._failure is not None:
            raise self._failed_error()
        if self._env is None:
            raise self._closed_error()
        return self._env

    def _require_no_read_tx(self, message: str) -> None:
        if self._open_read_txs:
            raise BackendBusyError(message, len(self._open_read_txs))

    def _fail(self, error: lmdb.Error) -> DataError:
        """Reject all further calls, and return the error to raise."""
        translated = self._translate(error)
        self._failure = str(error)
        if isinstance(translated, BackendFailedError):
            self._failure = translated.reason
        self._batch_tx.refuse(self._failed_error)
        if self._txn is not None:
            self._committer.abort(self._txn)
        return translated

    def _translate(self, error: lmdb.Error) -> DataError:
        path = str(self._path)
        if isinstance(error, lmdb.MapFullError):
            return BackendFullError(path, self._map_size_bytes)
        if isinstance(error, DAMAGE):
            return BackendDamagedError(str(error), path=path)
        return BackendFailedError(path, write_trouble(error, self._path))

    def _failed_error(self) -> MinietError:
        return BackendFailedError(str(self._path), self._failure or "unknown")

    def _closed_error(self) -> MinietError:
        return BackendClosedError(f"{self._path} is not open")


def _page_count(txn: "lmdb.Transaction[memoryview]", database: lmdb._Database) -> int:
    stat = txn.stat(database)
    return stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
