"""Creates and syncs directories: a new file survives a power failure only if the
directory that names it was synced, too."""

import os
from pathlib import Path
from typing import Final

from miniet.system import sync_file

DIRECTORY_MODE: Final = 0o700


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
