"""`HostFiles`: the interface through which all of a host's files are read.

It is implemented for the live host and for the collector script's copy of a host's
files, so both give the same facts.
"""

import os
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Protocol

PROC = PurePosixPath("/proc")


class HostFiles(Protocol):
    """The files of a Linux host. Each method raises `OSError` for a missing path."""

    def read(self, path: PurePosixPath) -> str:
        """Return the text of a file."""

    def link(self, path: PurePosixPath) -> str:
        """Return the target of a symbolic link."""

    def links(self, directory: PurePosixPath) -> list[str]:
        """Return the targets of the symbolic links in a directory."""

    def allocated_bytes(self, directory: PurePosixPath) -> int:
        """Return the disk space in bytes of a directory's files, without subfolders."""


class _LocalNode:
    def read(self, path: PurePosixPath) -> str:
        with open(path, "rb") as file:
            return os.fsdecode(file.read())

    def link(self, path: PurePosixPath) -> str:
        return os.readlink(path)

    def links(self, directory: PurePosixPath) -> list[str]:
        targets = []
        for name in os.listdir(directory):
            with suppress(FileNotFoundError):  # removed since the listing
                targets.append(os.readlink(directory / name))
        return targets

    def allocated_bytes(self, directory: PurePosixPath) -> int:
        total = 0
        for name in os.listdir(directory):
            with suppress(FileNotFoundError):
                total += 512 * os.stat(directory / name).st_blocks
        return total


LOCAL: HostFiles = _LocalNode()
"""The files of this machine."""


def text_of(node: HostFiles, path: PurePosixPath) -> str:
    """Return the text of a file; empty if it cannot be read."""
    try:
        return node.read(path)
    except OSError:
        return ""
