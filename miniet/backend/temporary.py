"""`TemporaryBackend`: a backend whose files are deleted even if it is never closed."""

from pathlib import Path
from threading import get_native_id
from typing import Final
from weakref import finalize

from miniet.backend.backend import Backend
from miniet.backend.errors import BackendBusyError
from miniet.backend.files import check_can_open
from miniet.backend.read_tx import ReadTx
from miniet.backend.statistics import BackendStatistics
from miniet.common.directories import TemporaryDirectory
from miniet.common.system import can_map, has_fake_files

# A backend without a quota maps 1 TiB, so 128 such backends would exhaust the address
# space.
_MAP_BYTES_MAX: Final = 64 << 30
_MAP_BYTES_MIN: Final = 16 << 20

_unclosed: Final[dict[Backend, tuple[int, TemporaryDirectory]]] = {}
"""Backends that are no longer used, each with the thread that must close it."""


class _CommitsOnRead(Backend):
    """A backend that commits before it reports its size or path.

    The size and the file then include every write. Only the thread that created the
    backend may commit; other threads see the last commit.
    """

    def __init__(self, path: Path) -> None:
        quota_bytes = _map_bytes() // 2  # not enforced; the map is twice as large
        super().__init__(
            path, quota_bytes=quota_bytes, map_spare_bytes=0, durable=False
        )
        self._thread_id = get_native_id()

    def _commit_pending(self) -> None:
        if self._batch_tx.operation_count and get_native_id() == self._thread_id:
            self.commit()

    @property
    def size_bytes(self) -> int:
        """The size of the file."""
        self._commit_pending()
        return self._size_bytes

    @property
    def size_in_use_bytes(self) -> int:
        """The part of `size_bytes` that holds data."""
        self._commit_pending()
        return self._size_in_use_bytes

    @property
    def path(self) -> Path:
        """The path of the database file."""
        self._commit_pending()
        return self._path

    def read_tx(self) -> ReadTx:
        self._commit_pending()
        return super().read_tx()

    def statistics(self) -> BackendStatistics:
        self._commit_pending()
        return super().statistics()

    def __repr__(self) -> str:
        self._commit_pending()
        return super().__repr__()


class TemporaryBackend:
    """An open backend in a temporary directory.

    thread_id: the only thread that may use the backend. A forked child has another ID.
    close: closes the backend and deletes its files. It also runs when `owner` is
        garbage collected, and when Python exits; `close.alive` is false afterwards.
    """

    def __init__(self, owner: object) -> None:
        check_can_open()
        directory = TemporaryDirectory()
        self.backend: Backend = _CommitsOnRead(Path(directory.name, "db"))
        try:
            self.backend.open()
        except BaseException:
            directory.cleanup()
            raise
        self.thread_id = get_native_id()
        self.close = finalize(owner, _close, self.backend, self.thread_id, directory)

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
