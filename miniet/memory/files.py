"""`Files`: a member's files on disk, and how much of them a start must read."""

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Damage:
    """A part of a file that cannot be read."""

    path: str
    """Path of the file, relative to the data directory."""
    offset: int
    """Position of the damage in the file, in bytes. All before it can be read."""
    message: str
    """What is wrong at that position."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Files:
    """A data directory, or one file of it."""

    path: str
    """Path of the directory or file, as the user gave it."""
    store: str
    """Format of the backend's file: `bbolt` or `LMDB`."""
    disk_bytes: int
    """Size of the backend's file; since bbolt 1.3.7 it is larger than its pages."""
    wal_bytes: int | None = None
    """Size of all WAL segments; None for a snapshot file, which has no log."""
    wal_segment_count: int | None = None
    replay_entry_count: int | None = None
    """Entries since the last raft snapshot: a start reads them back."""
    replay_bytes: int | None = None
    """Bytes of data of the entries that a start reads back."""
    snapshot_index: int | None = None
    """Index of the last raft snapshot; 0 for none."""
    damages: Sequence[Damage] = ()
    """Empty if all files could be read."""
    has_checksum: bool | None = None
    """Whether a bbolt snapshot file ends in a SHA-256; None for other files. A file
    without one, such as a copy of `member/snap/db`, needs `--skip-hash-check`."""
    data_dir: str = ""
    """Absolute path of the directory that contains `member/`; empty if none."""
    is_in_use: bool | None = None
    """Whether a running member holds the WAL lock; None if unknown."""
