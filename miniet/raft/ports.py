"""Protocols of the objects that raft gets from the application."""

from dataclasses import dataclass
from enum import IntEnum
from typing import Protocol

from miniet.raft.messages import ConfState, Entry, HardState, Snapshot


@dataclass(slots=True, frozen=True)
class StorageStatistics:
    """Counts and sizes of what a storage keeps in memory."""

    entry_count: int
    """Number of entries, without the dummy entry before the first one."""

    entry_payload_bytes: int
    """Sum of the lengths of the entries' `data`."""

    first_index: int
    """Index of the first entry, or of the next entry if there is none."""

    last_index: int
    """Index of the last entry; `first_index` - 1 if there is none."""

    snapshot_index: int
    """Index of the last entry that the snapshot replaces; 0 if there is no snapshot."""

    snapshot_payload_bytes: int
    """Length of the snapshot's `data`."""


class Storage(Protocol):
    """The stable part of the log; raft reads it, the application writes it."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the hard state and the membership stored before startup."""
        ...

    def entries(self, lo: int, hi: int, bytes_max: int) -> list[Entry]:
        """Return the entries in [lo, hi) that fit into `bytes_max`.

        At least one entry is returned, whatever its encoded size. The caller may
        change the list, but not the entries in it.

        Raises:
            CompactedError: `lo` is before `first_index()`.
            UnavailableError: the storage has no entries.
        """
        ...

    def term(self, index: int) -> int:
        """Return the term at `index`, from `first_index()` - 1 to `last_index()`.

        Raises:
            CompactedError: `index` is before that range.
            UnavailableError: `index` is after that range.
        """
        ...

    def first_index(self) -> int:
        """Return the first entry's index, or the next index if there is none."""
        ...

    def last_index(self) -> int:
        """Return the index of the last entry."""
        ...

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot, an empty one if there is none.

        Raises:
            SnapshotTemporarilyUnavailableError: the snapshot is being created.
        """
        ...

    def statistics(self) -> StorageStatistics:
        """Return the counts and sizes of what the storage keeps. Cost: O(1)."""
        ...


class RandomSource(Protocol):
    """Source of random numbers, for example `random.Random(seed)`."""

    def randrange(self, start: int, stop: int, /) -> int:
        """Return a number in [start, stop)."""
        ...


class LogLevel(IntEnum):
    """Level of a log line."""

    DEBUG = 0
    INFO = 1
    WARN = 2
    ERROR = 3


class Logger(Protocol):
    """Receives raft's log lines, which have the same texts as etcd's."""

    def log(self, level: LogLevel, template: str, *args: object) -> None:
        """Log the line `template % args`; format it only if the text is needed."""
        ...
