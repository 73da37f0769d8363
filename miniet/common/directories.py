"""Creates durable directories, and temporary ones that are removed after a crash.

A new file survives a power failure only if its parent directory was also synced.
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
    """Wait until the directory's entries are on disk."""
    fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file(fd)
    finally:
        os.close(fd)


def make_directory(directory: Path, *, sync: bool) -> None:
    """Create a directory and its missing parent directories.

    Args:
        sync: wait until the new directory entries are on disk. If not, a power failure
            may remove the directories with all their files, even synced files.
    """
    missing = [path for path in (directory, *directory.parents) if not path.exists()]
    directory.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
    if sync:
        for path in missing:
            sync_directory(path.parent)


def remove_directory(directory: str | Path) -> None:
    """Delete a directory completely, even if a signal handler raises an exception."""
    try:
        shutil.rmtree(directory, ignore_errors=True)
    except BaseException:
        remove_directory(directory)
        raise


class TemporaryDirectory:
    """A directory that is removed by `cleanup`, or when this process ends.

    If the process is killed, the next process that needs a temporary directory removes
    it. The owner holds a lock on the directory, which the OS releases when the owner
    dies. Another reason not to use `tempfile.TemporaryDirectory` is that a forked child
    would remove its parent's directory on exit.

    Args:
        size_bytes: use `/dev/shm` if this much fits there; Docker's has only 64 MB.
        parent: create the directory in this directory instead.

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
    """Lock a temporary directory, and mark it for removal if this process dies.

    Other processes remove a directory that has the marker file but is not locked.
    """
    lock = None
    if IS_UNIX:
        # If locking fails, write no marker file: other processes would take the
        # unlocked directory for abandoned, and remove it.
        with suppress(OSError):
            lock = _lock(directory)
            # The marker holds the directory's name, so a copy that a user keeps under
            # another name is not removed.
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
        # Skip a directory that has no marker, or whose owner still holds the lock.
        with suppress(OSError):
            if directory.lstat().st_uid == os.getuid() and (
                directory / _MARKER
            ).read_bytes() == os.fsencode(directory.name):
                _remove(str(directory), _lock(directory), os.getpid())
