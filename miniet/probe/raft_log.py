"""Finds the first index and entry sizes of a real etcd's in-memory raft log.

`miniet.releases.Truncation` defines when etcd compacts the log. At startup, etcd loads
only the entries after the last snapshot on disk.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from miniet.errors import MinietError
from miniet.probe.etcd_process import EtcdProcess, exact_start_of
from miniet.probe.flags import CATCH_UP
from miniet.releases import CATCHUP_ENTRIES, LogPosition, Release, Truncation

_BATCH_ENTRIES = 256
"""Assumed upper bound on the entries that etcd applies in one batch. A snapshot can be
this late, because etcd takes it only after the current batch."""
_SNAPSHOT_NAME = re.compile(r"[0-9a-f]{16}-([0-9a-f]{16})\.snap")


@dataclass(frozen=True, slots=True)
class LogStart:
    """The first index of the in-memory raft log, and the snapshot that set it."""

    first_index: int
    snapshot_index: int
    """Index of the last snapshot that compacted the log, or that the process loaded at
    startup; 0 if there is neither."""


@dataclass(frozen=True, slots=True)
class LogOnDisk:
    """The entries of a WAL that a running member may hold in memory."""

    start: LogStart
    """Where the log begins if every snapshot was taken on schedule."""
    first_index_min: int
    first_index_max: int
    sizes: list[int]
    """The size of each entry's data, from `first_index_min` on."""

    def sizes_from(self, index: int) -> list[int]:
        """Return the sizes of the entries from `index` on."""
        return self.sizes[index - self.first_index_min :]


@dataclass(frozen=True, slots=True, kw_only=True)
class LogRule:
    """Computes when a server compacts its raft log, from its release and flags."""

    release: Release
    flags: Mapping[str, str]
    """The known flags of the server."""

    @property
    def snapshot_count(self) -> int:
        """Number of entries between two snapshots on disk."""
        return int(self.flags.get("snapshot-count", self.release.snapshot_count))

    @property
    def truncation(self) -> Truncation:
        """The release's log compaction rule, with the known flags applied."""
        catch_up = int(self.flags.get(CATCH_UP, CATCHUP_ENTRIES))
        return self.release.truncation(self.snapshot_count, catch_up)

    @property
    def knows_catch_up(self) -> bool:
        """Whether --snapshot-catchup-entries is known, or cannot be set."""
        return CATCH_UP in self.flags or not self.release.catch_up_flag

    @property
    def basis(self) -> str:
        """The setting that determines log compaction, worded for the report."""
        if (every := self.truncation.interval) <= self.snapshot_count:
            return (
                f"etcd {self.release.line}'s raft log compaction interval ({every} "
                "entries)"
            )
        count = f"{self.snapshot_count:,}"
        if "snapshot-count" in self.flags:
            return f"--snapshot-count={self.snapshot_count}"
        return f"the default of --snapshot-count ({count})"

    def start(self, began_at: int, last_snapshot: int, applied: int) -> LogStart:
        """Compute where the in-memory raft log begins.

        Args:
            began_at: index of the snapshot that the process loaded at startup, or 0.
            last_snapshot: index of the last snapshot on disk.
            applied: the applied index.
        """
        # Simulate only the in-memory snapshots after `last_snapshot`. It is known to be
        # the last one on disk, so set the snapshot count too high to trigger another.
        rule = replace(self.truncation, snapshot_count=applied)
        on_disk = LogPosition(last_snapshot, last_snapshot, last_snapshot)
        cut = rule.advance(on_disk, applied).snapshot_index
        if cut <= began_at:
            return LogStart(began_at + 1, began_at)
        return LogStart(max(began_at + 1, rule.first_kept(cut)), cut)

    def first_indexes(self, began_at: int, saved: int, applied: int) -> tuple[int, int]:
        """Return the lowest and highest possible first index of the raft log in memory.

        Since 3.6, etcd also truncates the log at snapshots that it does not write to
        disk. No file shows when the last of these was taken.

        Args:
            began_at: the index of the snapshot from which the process started.
            saved: the index of the newest snapshot on disk.
            applied: the applied index.
        """
        earliest = latest = saved
        if every := self.release.memory_snapshot_count:
            earliest, latest = max(saved, applied - every), applied
        if not self.knows_catch_up:
            return began_at + 1, max(began_at + 1, latest)
        low, high = (
            self.truncation.first_kept(n) if n else 1 for n in (earliest, latest)
        )
        return max(began_at + 1, low), max(began_at + 1, high)

    def guess(self, applied: int, snapshots_taken: int | None) -> LogStart:
        """Estimate where the log begins, assuming snapshots were on schedule.

        Args:
            applied: the applied index.
            snapshots_taken: snapshots written to the disk since the process started.
        """
        every = self.truncation.due_on_disk(0)
        count, beyond = divmod(applied, every)
        taken = count if snapshots_taken is None else snapshots_taken
        if beyond < _BATCH_ENTRIES and taken == count - 1:
            count -= 1  # the latest snapshot is due, but has not been taken yet
        return self.start(max(count - taken, 0) * every, count * every, applied)


def log_on_disk(
    process: EtcdProcess, rule: LogRule, applied: int, new_count: int
) -> LogOnDisk | None:
    """Read where the log begins, and the size of each entry, from a process's files.

    Args:
        new_count: the number of entries since the process started.
    Returns:
        None if the files cannot be read.
    """
    wal, snap = process.wal_directory, process.snap_directory
    started_s = exact_start_of(process.pid)
    if wal is None or snap is None or started_s is None:
        return None
    from miniet.wal.segment import list_segments  # Unix-only
    from miniet.wal.sizes import entry_sizes

    try:
        snapshots = dict(list_snapshots(snap))
        began_at = max(
            (n for n, at_s in snapshots.items() if at_s < started_s), default=0
        )
        saved = max(snapshots, default=0)
        start = rule.start(began_at, saved, applied)
        low, high = rule.first_indexes(began_at, saved, applied)
        if new_count <= _BATCH_ENTRIES:  # it may still hold all that startup has read
            low = began_at + 1
        low = min(max(low, list_segments(wal)[0].first_index + 1), start.first_index)
        return LogOnDisk(start, low, max(low, high), entry_sizes(wal, low - 1))
    except OSError, MinietError:
        return None


def list_snapshots(directory: Path) -> list[tuple[int, float]]:
    """Return (raft index, mtime in seconds) of each snapshot file in a directory."""
    return [
        (int(found[1], 16), file.stat().st_mtime)
        for file in directory.iterdir()
        if (found := _SNAPSHOT_NAME.fullmatch(file.name))
    ]
