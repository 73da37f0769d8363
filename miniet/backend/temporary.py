"""`TemporaryBackend`: the toy node's backend, deleted even if it is never closed."""

from contextlib import suppress
from pathlib import Path
from threading import get_native_id
from typing import Final
from weakref import finalize

from miniet.backend.backend import Backend
from miniet.backend.errors import BackendBusyError, BackendFailedError, BackendFullError
from miniet.backend.files import check_can_open
from miniet.backend.read_tx import ReadTx
from miniet.backend.statistics import BackendStatistics
from miniet.common.directories import TemporaryDirectory
from miniet.common.system import can_map, has_fake_files
from miniet.common.units import size
from miniet.errors import DataError, MinietError

# A backend without a quota maps 1 TiB, so 128 such backends would exhaust the address
# space.
_MAP_BYTES_MAX: Final = 64 << 30
_MAP_BYTES_MIN: Final = 16 << 20

_unclosed: Final[dict[Backend, tuple[int, TemporaryDirectory]]] = {}
"""Backends that are no longer used, each with the thread that must close it."""


class NodeBackend(Backend):
    """The backend of a toy node, which has no WAL and no timer for commits.

    It commits before it reports its size or path, so that they include every write.

    Every commit goes through `commit`. If one fails or is interrupted, acknowledged
    writes may be lost for good, so the backend and its node reject all later calls.

    is_in_call: whether the node is running a call. Reading a size then commits nothing,
        because a debugger may read it in the middle of a write.
    """

    def __init__(self, path: Path) -> None:
        quota_bytes = _map_bytes() // 2  # not enforced; the map is twice as large
        super().__init__(
            path, quota_bytes=quota_bytes, map_spare_bytes=0, durable=False
        )
        self._thread_id = get_native_id()
        self.is_in_call = False
        self._has_failed_commit = False  # unlike `_failure`, this outlasts `close`

    @property
    def failure(self) -> str | None:
        """Why the backend rejects calls; None if it is usable."""
        return self._failure

    @property
    def is_small(self) -> bool:
        """Whether the file was below 1 MiB at the last commit.

        Frequent commits make the whole file resident. That is harmless if it is small.
        """
        return self._size_bytes < 1 << 20

    def commit(self) -> None:
        self._require_usable()
        try:
            super().commit()
        except BaseException as error:
            self._has_failed_commit = True
            if self._failure is None:  # the error did not come from LMDB
                is_error = isinstance(error, Exception)
                self._failure = repr(error) if is_error else "a commit was interrupted"
            self._batch_tx.refuse(self._failed_error)
            adapt_remedy(error)
            raise

    def commit_pending(self) -> None:
        """Commit for a reader. On other threads, readers see the last commit."""
        is_allowed = get_native_id() == self._thread_id and not self.is_in_call
        if is_allowed and self._batch_tx.operation_count:
            self.commit()

    def _failed_error(self) -> MinietError:
        error = BackendFailedError(str(self._path), self._failure or "unknown")
        error.remedy = "create a new toy node"
        return error

    @property
    def size_bytes(self) -> int:
        """The size of the file."""
        self.commit_pending()
        return self._size_bytes

    @property
    def size_in_use_bytes(self) -> int:
        """The part of `size_bytes` that holds data."""
        self.commit_pending()
        return self._size_in_use_bytes

    @property
    def path(self) -> Path:
        """The path of the database file."""
        self.commit_pending()
        return self._path

    def read_tx(self) -> ReadTx:
        self.commit_pending()
        return super().read_tx()

    def statistics(self) -> BackendStatistics:
        self.commit_pending()
        return super().statistics()

    def __repr__(self) -> str:
        self.commit_pending()
        if self._has_failed_commit:
            return f"<Backend {size(self._size_bytes)} before its last commit failed>"
        return super().__repr__()


def adapt_remedy(error: BaseException) -> None:
    """Fix the advice in a backend error for the toy node, which has no quota or WAL."""
    if isinstance(error, BackendFullError):
        error.remedy = "store less, or raise the limit on address space (ulimit -v)"
    elif isinstance(error, BackendFailedError) and error.remedy:
        error.remedy = error.remedy.removesuffix(", then restart")


class TemporaryBackend:
    """An open backend in a temporary directory. It cannot open under pyfakefs.

    The file can grow to 64 GiB. Under `ulimit -v`, its limit is between an eighth and a
    quarter of the free address space.

    thread_id: the only thread that may use the backend. A forked child has another ID.
    discard: closes the backend without a commit, and deletes its files. It also runs
        when `owner` is garbage collected, and when Python exits. `discard.alive` is
        false afterwards.
    """

    def __init__(self, owner: object) -> None:
        check_can_open()
        directory = TemporaryDirectory()
        self.backend = NodeBackend(Path(directory.name, "db"))
        try:
            self.backend.open()
        except BaseException:
            directory.cleanup()
            raise
        self.thread_id = get_native_id()
        self.discard = finalize(owner, _close, self.backend, self.thread_id, directory)

    def close(self) -> None:
        """Commit and delete the files. The backend's sizes then include every write."""
        try:
            with suppress(DataError, OSError):  # the file is deleted anyway
                self.backend.commit_pending()
        finally:
            self.discard()

    def reopen(self) -> None:
        """Unmap the file, and map it again."""
        check_can_open()
        self.backend.close()
        self.backend.open()


def _map_bytes() -> int:
    """Return a size for the map that is at most a quarter of the free address space.

    A defragmentation needs a second map, and the program needs the rest for its heap.
    """
    size_bytes = _MAP_BYTES_MAX
    while size_bytes > _MAP_BYTES_MIN and not can_map(4 * size_bytes):
        size_bytes //= 2
    return size_bytes


def _close(backend: Backend, thread_id: int, directory: TemporaryDirectory) -> None:
    _unclosed[backend] = thread_id, directory
    if has_fake_files():  # the next call, or Python's exit, deletes the real files
        return
    for each, (owner_id, its_directory) in _unclosed.copy().items():
        its_directory.cleanup()
        # Close a backend only on the thread that owns its LMDB write lock. The garbage
        # collector may call this function on any thread, and closing the backend there
        # would unmap the lock and later crash the owner.
        #
        # `each` may already have left `_unclosed`, because a garbage collection during
        # this loop can call this function again.
        if owner_id == get_native_id() and _unclosed.pop(each, False):
            try:
                each.close(commit=False)
            except BackendBusyError:  # the user still has a read transaction
                _unclosed[each] = owner_id, its_directory
