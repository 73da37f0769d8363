"""Stores for raft entries: WAL and snapshot files, or none if memory-only."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

from miniet.clock import monotonic
from miniet.raft import Entry, HardState, Snapshot
from miniet.wal import SnapshotFiles, Wal, WalStatistics, purge

_NO_LOG = WalStatistics(
    segment_count=0,
    first_segment="",
    last_segment="",
    last_index=0,
    tail_bytes=0,
    pending_bytes=0,
    written_bytes=0,
    fsync_count=0,
    cut_count=0,
)


class LogStore(Protocol):
    """Durable storage for raft, as the driver uses it."""

    is_durable: bool
    """Whether flushed entries survive a restart; if so, the driver waits for each
    flush."""

    @property
    def last_sync_s(self) -> float:
        """Seconds that the last sync took; 0 before the first."""
        ...

    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Buffer entries and hard state for the next flush."""
        ...

    def flush(self, sync: bool) -> None:
        """Write the appended data, durably if `sync`; may block, so use a thread."""
        ...

    def save_snapshot(self, snapshot: Snapshot) -> None:
        """Save a snapshot durably and release the log files before it; may block.

        Raises:
            OSError: the snapshot file cannot be written; the log is unchanged.
        """
        ...

    def purge(self) -> None:
        """Delete the oldest WAL and snapshot files beyond the retention limits."""
        ...

    def statistics(self) -> WalStatistics:
        """Return the statistics of the WAL."""
        ...

    def close(self) -> None:
        """Write pending data and close the files."""
        ...


class DiskLog:
    """etcd's WAL and `.snap` files."""

    is_durable = True

    def __init__(
        self,
        wal: Wal,
        wal_directory: Path,
        snapshots: SnapshotFiles,
        snapshot_directory: Path,
        *,
        snapshots_max: int,
        wals_max: int,
        on_write: Callable[[float], None],
    ) -> None:
        self.wal = wal
        self.snapshots = snapshots
        self._wal_directory = wal_directory
        self._snapshot_directory = snapshot_directory
        self._snapshots_max = snapshots_max
        self._wals_max = wals_max
        self._on_write = on_write
        self.append = wal.append

    @property
    def last_sync_s(self) -> float:
        return self.wal.last_sync_s

    def flush(self, sync: bool) -> None:
        begun_s = monotonic()
        self.wal.flush(sync)
        sync_s = self.wal.last_sync_s if sync else 0.0
        self._on_write(max(monotonic() - begun_s - sync_s, 0.0))

    def save_snapshot(self, snapshot: Snapshot) -> None:
        # Write the file first, because a WAL record must never refer to a missing file.
        self.snapshots.save(snapshot)
        self.wal.save_snapshot(snapshot.index, snapshot.term)
        self.wal.release_to(snapshot.index)

    def purge(self) -> None:
        purge(self._wal_directory, ".wal", self._wals_max)
        purge(self._snapshot_directory, ".snap", self._snapshots_max)

    def statistics(self) -> WalStatistics:
        return self.wal.statistics()

    def close(self) -> None:
        self.wal.close()


class MemoryLog:
    """A log that stores no entries, for memory-only servers."""

    is_durable = False
    last_sync_s = 0.0

    def __init__(self) -> None:
        self.hard_state = HardState()

    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        self.hard_state = hard_state or self.hard_state

    def flush(self, sync: bool) -> None:
        pass

    def save_snapshot(self, snapshot: Snapshot) -> None:
        pass

    def purge(self) -> None:
        pass

    def statistics(self) -> WalStatistics:
        return _NO_LOG

    def close(self) -> None:
        pass
