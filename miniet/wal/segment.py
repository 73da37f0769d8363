"""Segments as files: their names, locks, preallocation, and syncing.

This module does not parse records.

Source: etcd v3.4.9 wal/util.go, wal/file_pipeline.go, pkg/fileutil.
"""

import errno
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

from miniet.common.system import lock_wal, reserve_space, unlock_wal
from miniet.common.terminal import get_logger
from miniet.wal.errors import REPLACE_MEMBER, WalLockedError, WalMissingError

FILE_MODE: Final = 0o600

_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")
_CHUNKS_MAX: Final = 1024  # buffers per write: IOV_MAX on Linux and macOS
_SCAN_BYTES: Final = 1 << 20

_log = get_logger(__name__)


@dataclass(slots=True, frozen=True)
class SegmentName:
    """The name of a segment file: its number and the first log index it may hold."""

    sequence: int
    first_index: int

    def __str__(self) -> str:
        return f"{self.sequence:016x}-{self.first_index:016x}.wal"

    @classmethod
    def parse(cls, name: str) -> SegmentName | None:
        """Parse a file name; return None if it is not the name of a segment."""
        match = _NAME.fullmatch(name)
        return cls(int(match[1], 16), int(match[2], 16)) if match else None


def list_segments(directory: Path) -> list[SegmentName]:
    """Return the segments of a log in order; ignore other files.

    Raises:
        WalMissingError: the directory is missing or holds no segment.
    """
    found = []
    try:
        file_names = os.listdir(directory)
    except FileNotFoundError:
        file_names = []
    for file_name in file_names:
        name = SegmentName.parse(file_name)
        if name is not None:
            found.append(name)
        elif not file_name.endswith((".tmp", ".broken")):
            _log.warning("ignored file in WAL directory path=%s", file_name)
    if not found:
        raise WalMissingError(
            "no WAL segments found", path=str(directory), remedy=REPLACE_MEMBER
        )
    return sorted(found, key=str)


def segments_from(
    names: Sequence[SegmentName], index: int, directory: Path
) -> list[SegmentName]:
    """Return the segments that hold all entries after log index `index`.

    Raises:
        WalMissingError: the first of these segments, or a later one, is missing.
    """
    for position in reversed(range(len(names))):
        if names[position].first_index <= index:
            picked = list(names[position:])
            break
    else:
        raise WalMissingError(
            f"no WAL segment begins at or before raft index {index}",
            path=str(directory),
            remedy=REPLACE_MEMBER,
        )
    for before, after in pairwise(picked):
        if after.sequence != before.sequence + 1:
            raise WalMissingError(
                f"the WAL segments between {before} and {after} are missing",
                path=str(directory),
                remedy=REPLACE_MEMBER,
            )
    return picked


class SegmentFile:
    """One segment, open for writing and locked against other writers."""

    __slots__ = ("fd", "name", "path")

    def __init__(self, directory: Path, name: SegmentName, fd: int) -> None:
        self.name = name
        self.path = directory / str(name)
        self.fd = fd

    def __repr__(self) -> str:
        return f"<SegmentFile {self.name} fd={self.fd}>"

    @classmethod
    def open(cls, directory: Path, name: SegmentName) -> SegmentFile:
        """Open and lock an existing segment.

        Raises:
            WalLockedError: another writer holds the lock.
        """
        return cls(directory, name, open_locked(directory / str(name)))

    def write(self, chunks: Sequence[bytes], offset: int) -> None:
        """Write `chunks` to the file without gaps, starting at byte `offset`."""
        # Use few system calls: after each one, this thread waits for the GIL.
        left = list(chunks)
        while left:
            written = os.pwritev(self.fd, left[:_CHUNKS_MAX], offset)
            offset += written
            while left and len(left[0]) <= written:
                written -= len(left.pop(0))
            if written:
                left[0] = left[0][written:]

    def close(self) -> None:
        """Unlock and close the file; a second call does nothing."""
        if self.fd >= 0:
            # A forked child has copies of all descriptors: without the explicit unlock,
            # the file would stay locked until the child ends.
            unlock_wal(self.fd)
            os.close(self.fd)
            self.fd = -1


def open_locked(path: Path, flags: int = 0) -> int:
    """Open `path` for reading and writing and lock it without waiting.

    The lock belongs to the open file, not to the process, where the system supports
    that. etcd locks in the same way, so etcd and miniet cannot write the same file.

    Returns:
        the descriptor; closing it drops the lock, unless a forked child has a copy.
    Raises:
        WalLockedError: another writer holds the lock.
    """
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC | flags, FILE_MODE)
    try:
        lock_wal(fd)
    except OSError as error:
        os.close(fd)
        if error.errno in (errno.EACCES, errno.EAGAIN):
            raise WalLockedError(
                "the WAL is locked by another writer",
                path=str(path),
                remedy="stop the server that uses this data directory",
            ) from error
        raise
    return fd


def preallocate(fd: int, size_bytes: int) -> None:
    """Reserve `size_bytes` of zeros, so that later writes need no new disk space.

    If the file system cannot reserve space, only set the size of the file.
    """
    if not reserve_space(fd, size_bytes):
        os.ftruncate(fd, size_bytes)


def first_data_after(fd: int, offset: int) -> int | None:
    """Return the position of the first non-zero byte from `offset` on, or None.

    Cost: preallocated space that was never written is skipped, unless the kernel has
    read ahead into it.
    """
    size_bytes = _SCAN_BYTES
    while True:
        try:
            if hasattr(os, "SEEK_DATA"):
                offset = os.lseek(fd, offset, os.SEEK_DATA)
                # Do not read unwritten space: once it is in the page cache, ext4's
                # SEEK_DATA no longer skips it.
                end = os.lseek(fd, offset, os.SEEK_HOLE)
                size_bytes = min(end - offset or 1, _SCAN_BYTES)
        except OSError as error:
            if error.errno == errno.ENXIO:  # nothing but a hole up to the end
                return None
            raise
        chunk = os.pread(fd, size_bytes, offset)
        if not chunk:
            return None
        if chunk != bytes(len(chunk)):
            return offset + len(chunk) - len(chunk.lstrip(b"\0"))
        offset += len(chunk)
