"""`TemporaryBackend`: a backend that leaves no file, even if nobody closes it."""

from pathlib import Path
from threading import get_native_id
from typing import Final
from weakref import finalize

from miniet.backend.backend import Backend
from miniet.backend.errors import BackendBusyError
from miniet.directories import TemporaryDirectory

# This only sizes the memory map. With "no quota", 128 maps would use up all addresses.
_QUOTA_BYTES: Final = 32 << 30

_unclosed: Final[dict[Backend, int]] = {}
"""Backends whose files are deleted, each with the thread that must close it."""


class TemporaryBackend:
    """An open backend in a temporary directory.

    thread_id: the only thread that may use it. A forked child has another ID.
    close: closes it and deletes its files. It also runs when `owner` is garbage
        collected, and when Python exits; `close.alive` is false afterwards.
    """

    def __init__(self, owner: object) -> None:
        directory = TemporaryDirectory()
        path = Path(directory.name, "db")
        self.backend = Backend(path, quota_bytes=_QUOTA_BYTES, durable=False)
        self.backend.open()
        self.thread_id = get_native_id()
        self.close = finalize(owner, _close, self.backend, self.thread_id, directory)


def _close(backend: Backend, thread_id: int, directory: TemporaryDirectory) -> None:
    # The garbage collector can run on any thread, but LMDB's write lock belongs to one.
    # If another thread unmapped the lock, its owner would later crash.
    directory.cleanup()
    _unclosed[backend] = thread_id
    for each, owner_id in _unclosed.copy().items():
        # A collection inside this loop can run it again, and close `each` first.
        if owner_id == get_native_id() and _unclosed.pop(each, 0):
            try:
                each.close(commit=False)
            except BackendBusyError:  # the user still has a read transaction
                _unclosed[each] = owner_id
