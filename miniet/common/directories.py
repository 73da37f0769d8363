"""Creates directories: durable ones, and temporary ones that no crash leaves behind.

A new file survives a power failure only if the directory that names it was synced, too.
"""

import os
import shutil
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import gettempdir, mkdtemp
from typing import Final
from weakref import finalize

from miniet.common.system import IS_UNIX, lock_file, memory_directory, sync_file

DIRECTORY_MODE: Final = 0o700
_PREFIX: Final = "miniet-"
_MARKER: Final = ".miniet-temporary"


def sync_directory(directory: Path) -> None:
    """Wait until the directory's names are on the disk."""
    fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file(fd)
    finally:
        os.close(fd)


def make_directory(directory: Path, *, sync: bool) -> None:
    """Create a directory and its missing parent directories.

    Args:
        sync: wait until the names of the new directories are on the disk. If not, a
            power failure may remove them with all their files, even synced files.
    """
    missing = [path for path in (directory, *directory.parents) if not path.exists()]
    directory.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
    if sync:
        for path in missing:
            sync_directory(path.parent)


def remove_directory(directory: str | Path) -> None:
    """Delete a directory completely, even if a signal's handler raises meanwhile."""
    try:
        shutil.rmtree(directory, ignore_errors=True)
    except BaseException:
        remove_directory(directory)
        raise


class TemporaryDirectory:
    """A directory that is removed by `cleanup`, or when this process ends.

    If the process is killed, the next one that needs a temporary directory removes it.
    The owner holds a lock on the directory, which the system releases when it dies.

    `tempfile.TemporaryDirectory` also does not fit because a forked child that ends
    would remove the directory of its parent.

    Args:
        size_bytes: use `/dev/shm` if this much fits there; Docker's has only 64 MB.
        parent: create it there instead.

    name: the path.
    """

    def __init__(
        self, size_bytes: int | None = None, parent: str | None = None
    ) -> None:
        for place in filter(None, (gettempdir(), memory_directory(0), parent)):
            _remove_abandoned(place)
        if parent is None and size_bytes is not None:
            parent = memory_directory(size_bytes)
        self.name = mkdtemp(prefix=_PREFIX, dir=parent)
        lock = _claim(Path(self.name))
        self.cleanup = finalize(self, _remove, self.name, lock, os.getpid())

    def __enter__(self) -> str:
        return self.name

    def __exit__(self, *error: object) -> None:
        self.cleanup()


def _lock(directory: Path) -> int:
    """Return a descriptor that holds the directory's lock, or raise `OSError`."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        lock_file(fd)
    except OSError:
        os.close(fd)
        raise
    return fd


def _claim(directory: Path) -> int | None:
    """Lock a directory, and only then mark it as removable once it is unlocked."""
    lock = None
    if IS_UNIX:
        with suppress(OSError):  # without locks, no other process may remove it
            lock = _lock(directory)
            # A copy that somebody keeps under another name does not match its marker.
            (directory / _MARKER).write_text(directory.name)
    return lock


def _remove(path: str, lock: int | None, owner_pid: int) -> None:
    if os.getpid() == owner_pid:
        remove_directory(path)
        if lock is not None:
            os.close(lock)


@cache  # once per process, because a directory such as /tmp can be large
def _remove_abandoned(parent: str) -> None:
    """Remove this user's temporary directories whose process has died."""
    for directory in Path(parent).glob(f"{_PREFIX}*") if IS_UNIX else ():
        with suppress(OSError):  # unmarked, or its owner is alive
            if directory.lstat().st_uid == os.getuid() and (
                directory / _MARKER
            ).read_bytes() == os.fsencode(directory.name):
                _remove(str(directory), _lock(directory), os.getpid())
