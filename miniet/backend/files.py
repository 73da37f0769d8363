"""The database file, its lock, and the auxiliary files in its directory."""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread
from typing import Final

import lmdb

from miniet.backend.errors import BackendFailedError, BackendLockedError, FakeFilesError
from miniet.common.system import (
    lock_file,
    require_real_files,
    reserve_space,
    sync_file,
    unlock_file,
)

# LMDB writes up to 64 pages at once, so a disk with less free space counts as full.
_FULL_BYTES: Final = 1 << 18

_MAP_UNLIMITED_BYTES: Final = 1 << 40

# Size of LMDB's reader table for the default of 126 readers.
_READER_TABLE_BYTES: Final = 8192

DAMAGE: Final = (
    lmdb.CorruptedError,
    lmdb.PageNotFoundError,
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.IncompatibleError,
)
"""The errors that LMDB raises for a file that is damaged or is not an LMDB file."""

_LARGE_FILE_BYTES: Final = 64 << 20


def check_can_open() -> None:
    """Raise `FakeFilesError` under pyfakefs. Check this before closing an old file."""
    require_real_files("open a database file", FakeFilesError)


def open_locked(path: Path, flags: int = 0) -> int:
    """Open the file and lock it for this process.

    Args:
        flags: additional flags for `os.open`.
    Returns:
        a descriptor; the lock lasts until `close_locked`.
    Raises:
        BackendLockedError: another server has the file open.
    """
    check_can_open()
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC | flags, 0o600)
    try:
        lock(fd, path)
        # Another server may have renamed a defragmented copy over the file between the
        # open and the lock.
        if os.fstat(fd).st_ino != os.stat(path).st_ino:
            raise BackendLockedError(str(path))
    except BaseException:
        os.close(fd)
        raise
    return fd


def lock(fd: int, path: Path) -> None:
    """Take the same exclusive lock as etcd; `path` is for the error text."""
    try:
        lock_file(fd)
    except BlockingIOError as error:
        raise BackendLockedError(str(path)) from error


def close_locked(fd: int) -> None:
    """Close the file and drop its lock, even if a forked child has a copy of `fd`."""
    unlock_file(fd)
    os.close(fd)


def close_replaced(fd: int) -> None:
    """Close a database file that was replaced, on a thread if it is large.

    Closing makes the kernel free the file's blocks, which can take a second per GiB.
    Blocking the event loop for that long would cause an election.
    """
    if os.fstat(fd).st_size < _LARGE_FILE_BYTES:
        close_locked(fd)
    else:
        Thread(target=close_locked, args=(fd,), name="miniet-close").start()


def reader_table(path: Path) -> Path:
    """Return the path of LMDB's reader table, a file needed only while LMDB is open."""
    return path.with_name(path.name + "-lock")


def reserve_reader_table(path: Path) -> None:
    """Reserve disk space for LMDB's reader table.

    LMDB only sets the length of this file and then writes to it through a memory map.
    On a full disk such a write kills the process with SIGBUS, either when the backend
    is opened or at any later read.

    Raises:
        BackendFailedError: the disk is full.
    """
    table = reader_table(path)
    fd = os.open(table, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        reserve_space(fd, _READER_TABLE_BYTES)
    except OSError as error:
        raise BackendFailedError(str(table), write_trouble(error, table)) from error
    finally:
        os.close(fd)


def write_trouble(error: lmdb.Error | OSError, path: Path) -> str:
    """Return the system's error text for a failed write to the directory of `path`.

    LMDB reports an input/output error if a full disk causes a short write. In that
    case, this returns the text of ENOSPC instead.
    """
    if isinstance(error, OSError):
        return error.strerror or str(error)
    if isinstance(error, lmdb.DiskError):
        return os.strerror(errno.ENOSPC)
    if os.strerror(errno.EIO) in str(error):
        found = os.statvfs(path.parent)
        if found.f_bavail * found.f_frsize < _FULL_BYTES:
            return os.strerror(errno.ENOSPC)
    return str(error)


def remove_leftovers(path: Path) -> None:
    """Remove the unfinished database copies that a killed process left behind.

    LMDB's reader table is kept, because LMDB resets it when the file is next opened.
    """
    for leftover in path.parent.glob(f"{path.name}.tmp*"):
        leftover.unlink()


@contextmanager
def copy_beside(path: Path) -> Iterator[Path]:
    """Yield a temporary path next to `path`, and delete any file there on exit."""
    check_can_open()
    temporary = path.with_name(f"{path.name}.tmp.{os.urandom(4).hex()}")
    try:
        yield temporary
    finally:
        temporary.unlink(missing_ok=True)


def move_into_place(complete: Path, path: Path, *, sync: bool) -> int:
    """Rename the file `complete` to `path`; return a descriptor that holds its lock."""
    fd = os.open(complete, os.O_RDWR | os.O_CLOEXEC)
    try:
        # Lock before the rename, so that the file at `path` is always locked.
        lock(fd, complete)
        if sync:
            sync_file(fd)
        complete.rename(path)
    except BaseException:
        os.close(fd)
        raise
    return fd


def map_size_bytes(quota_bytes: int, file_bytes: int, spare_bytes: int) -> int:
    """Return how much address space to reserve for the memory map of a file."""
    # Reserve much more than the quota: address space costs nothing, and a full map
    # would make even deletes and compactions fail. The file can outgrow the quota in
    # three ways. One transaction may exceed it, because the quota is checked against
    # the last commit. Deletes need new pages, because LMDB copies each page that it
    # changes. And the file may have been written under a larger quota.
    if quota_bytes <= 0:
        return _MAP_UNLIMITED_BYTES
    quota_bytes = min(quota_bytes, _MAP_UNLIMITED_BYTES)
    return 2 * max(quota_bytes, file_bytes) + spare_bytes
