"""Repairs a torn write: copies the last segment, then truncates the torn record.

Source: etcd v3.4.9 wal/repair.go.
"""

import os
from dataclasses import dataclass
from pathlib import Path

from miniet.common.directories import sync_directory
from miniet.common.private_files import copy_private
from miniet.common.system import sync_data, sync_file
from miniet.wal.errors import TornWriteError
from miniet.wal.reader import RecordReader
from miniet.wal.segment import (
    SegmentFile,
    list_segments,
)


@dataclass(slots=True, frozen=True)
class RepairReport:
    """The result of `repair`."""

    path: Path
    """The segment that was truncated."""
    broken_path: Path
    """The copy of the segment, made before it was truncated."""
    kept_bytes: int
    """New size of the segment: the end of its last good record."""
    cut_bytes: int
    """Number of bytes removed, including preallocated space."""


def repair(directory: str | os.PathLike[str]) -> RepairReport | None:
    """Truncate a torn write from the last segment; return None if there is none.

    Call this after a `TornWriteError`, at most once per startup: a second error is not
    a torn write.

    Raises:
        WalDamagedError: the segment is damaged, not torn; it was not changed.
        WalMissingError, WalLockedError
    """
    path = Path(directory)
    segment = SegmentFile.open(path, list_segments(path)[-1])
    reader = RecordReader([segment.path])
    try:
        for _ in reader:
            pass
    except TornWriteError:
        return _cut(segment, reader.offset)
    finally:
        segment.close()
    return None


def _cut(segment: SegmentFile, kept_bytes: int) -> RepairReport:
    broken_path = segment.path.with_name(segment.path.name + ".broken")
    copy_private(segment.path, broken_path)
    with open(broken_path, "rb") as broken:
        sync_data(broken.fileno())
    sync_directory(segment.path.parent)
    size_bytes = os.fstat(segment.fd).st_size
    os.ftruncate(segment.fd, kept_bytes)
    sync_file(segment.fd)
    return RepairReport(segment.path, broken_path, kept_bytes, size_bytes - kept_bytes)
