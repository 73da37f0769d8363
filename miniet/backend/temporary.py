"""`TemporaryBackend`: a backend that leaves no file, even if nobody closes it."""

from pathlib import Path
from threading import get_native_id
from typing import Final
from weakref import finalize

from miniet.backend.backend import Backend
from miniet.backend.errors import BackendBusyError
from miniet.backend.files import check_can_open
from miniet.common.directories import TemporaryDirectory
from miniet.common.system import can_map, has_fake_files

# A backend without a quota maps 1 TiB, so 128 of those would use up all addresses.
_MAP_BYTES_MAX: Final = 64 << 30
_MAP_BYTES_MIN: Final = 16 << 20

_unclosed: Final[dict[Backend, tuple[int, TemporaryDirectory]]] = {}
"""Backends that are no longer used, each with the thread that must close it."""


class TemporaryBackend:
    """An open backend in a temporary directory.

    thread_id: the only thread that may use it. A forked child has another ID.
    close: closes it and deletes its files. It also runs when `owner` is garbage
        collected, and when Python exits; `close.alive` is false afterwards.
    """

    def __init__(self, owner: object) -> None:
        check_can_open()
        directory = TemporaryDirectory()
        self.backend = Backend(
            Path(directory.name, "db"),
            quota_bytes=_map_bytes() // 2,  # not enforced; the map is twice as large
            map_spare_bytes=0,
            durable=False,
        )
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
        # The garbage collector can run on any thread, but LMDB's write lock belongs to
        # one. If another thread unmapped the lock, its owner would later crash.
        # A collection inside this loop can run it again, and close `each` first.
        if owner_id == get_native_id() and _unclosed.pop(each, False):
            try:
                each.close(commit=False)
            except BackendBusyError:  # the user still has a read transaction
                _unclosed[each] = owner_id, its_directory
