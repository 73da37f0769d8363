"""Writes files that only their owner can read.

Reports, captures, recordings and snapshots hold key names, client addresses or values.
"""

import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, Final

from miniet.common.system import IS_UNIX, sync_file

_MODE: Final = 0o600


def open_private(path: str | os.PathLike[str], mode: str = "w") -> IO[Any]:
    """Open a file for writing, with permissions 0600. Text is UTF-8.

    An existing file gets these permissions before its contents change. A symlink is
    followed, and a pipe or a device keeps its permissions.

    Raises:
        OSError: the file cannot be written, or belongs to another user.
    """
    if "b" in mode:
        return open(path, mode, opener=_open)
    return open(path, mode, encoding="utf-8", newline="", opener=_open)


def write_private(path: str | os.PathLike[str], text: str) -> None:
    """Write a whole text file; see `open_private`."""
    with open_private(path) as file:
        file.write(text)


@contextmanager
def replace_private(
    path: Path, partial: Path, sync: Callable[[int], None] | None = sync_file
) -> Iterator[IO[bytes]]:
    """Write a file that replaces `path` atomically when the block succeeds.

    The directory is not synced. After an `OSError`, `partial` is removed.

    Args:
        partial: the file's name until then, on the same file system.
        sync: called with the descriptor of the complete file.
    """
    try:
        with open_private(partial, "wb") as file:
            yield file
            file.flush()
            if sync:
                sync(file.fileno())
        os.replace(partial, path)
    except OSError:
        partial.unlink(missing_ok=True)
        raise


def copy_private(source: os.PathLike[str], target: os.PathLike[str]) -> None:
    """Copy a file's contents; see `open_private`."""
    with open(source, "rb") as original, open_private(target, "wb") as copy:
        shutil.copyfileobj(original, copy)


def _open(path: str, flags: int) -> int:
    # Truncate last, so that a file that cannot be made private keeps its contents.
    fd = os.open(path, flags & ~os.O_TRUNC, _MODE)
    try:
        if stat.S_ISREG(mode := os.fstat(fd).st_mode):
            if IS_UNIX and stat.S_IMODE(mode) != _MODE:
                os.fchmod(fd, _MODE)
            if flags & os.O_TRUNC:
                os.ftruncate(fd, 0)
    except OSError as error:
        os.close(fd)
        reason = f"cannot make the file private ({error.strerror}); choose a new path"
        raise OSError(error.errno, reason, path) from None
    return fd
