"""`Files`: a member's files on disk, and how much of them startup must read."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Damage:
    """A part of a file that cannot be read."""

    path: str
    """Path of the file, relative to the data directory."""
    offset: int
    """Byte offset of the damage in the file. Everything before it is readable."""
    message: str
    """Description of the problem at `offset`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Files:
    """Sizes and condition of a data directory, or of a single database file."""

    path: str
    """Path of the directory or file, as the user gave it."""
    store: str
    """Format of the backend's file: `bbolt` or `LMDB`."""
    disk_bytes: int
    """Size of the backend's file. Since bbolt 1.3.7, the file is larger than the
    database pages in it."""
    wal_bytes: int | None = None
    """Size of all WAL segments; None for a snapshot file, which has no log."""
    wal_segment_count: int | None = None
    replay_entry_count: int | None = None
    """Number of entries since the last raft snapshot, which startup replays."""
    replay_bytes: int | None = None
    """Payload bytes of the entries that startup replays."""
    snapshot_index: int | None = None
    """Index of the last raft snapshot; 0 for none."""
    running_array_bytes_max: int = 0
    """The most that `Counts.index_array_bytes` can be in an etcd that has written these
    files and has not restarted since."""
    damages: tuple[Damage, ...] = ()
    """The damaged parts of the files; empty if everything was readable."""
    has_checksum: bool | None = None
    """Whether a bbolt snapshot file ends in a SHA-256; None for other files. A file
    without one, such as a copy of `member/snap/db`, can be restored only with
    `--skip-hash-check`.
    """
    data_dir: str = ""
    """Absolute path of the directory that contains `member/`; empty if none."""
    is_in_use: bool | None = None
    """Whether a running member holds the WAL lock; None if unknown."""
