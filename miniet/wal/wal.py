"""`Wal`: the log that keeps raft's entries and state safe through a crash.

Source: etcd v3.4.9 wal/wal.go.
"""

import os
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from miniet.clock import monotonic
from miniet.common.directories import DIRECTORY_MODE, make_directory, sync_directory
from miniet.common.system import sync_data
from miniet.errors import InvariantError
from miniet.raft.codec import (
    encode_hard_state,
)
from miniet.raft.messages import ConfState, Entry, HardState
from miniet.releases import WAL_SEGMENT_BYTES
from miniet.wal.contents import (
    WalContents,
    WalSnapshot,
    check_entry_form,
    encode_wal_snapshot,
    gather,
)
from miniet.wal.errors import WalExistsError, WalFailedError
from miniet.wal.pending import PendingRecords
from miniet.wal.reader import RecordReader
from miniet.wal.record import (
    RecordType,
)
from miniet.wal.segment import (
    SegmentFile,
    SegmentName,
    list_segments,
    open_locked,
    preallocate,
    segments_from,
)

_NEXT_SEGMENT: Final = "0.tmp"
_LEFTOVERS: Final = (_NEXT_SEGMENT, "1.tmp")  # etcd alternates between two names


@dataclass(slots=True, frozen=True)
class WalStatistics:
    """Sizes of the log, and counts since it was opened."""

    segment_count: int
    """Number of segments that this log holds locked. Older, unlocked segments may still
    be on disk until `purge` deletes them."""
    first_segment: str
    """File name of the oldest locked segment."""
    last_segment: str
    """File name of the segment being written."""
    last_index: int
    """Index of the last entry or snapshot appended."""
    tail_bytes: int
    """Bytes of records in the last segment, without pending records."""
    pending_bytes: int
    """Bytes of records appended but not yet flushed, which the WAL holds in memory."""
    written_bytes: int
    """Bytes written to files since open, including the first records of segments."""
    fsync_count: int
    """Syncs of segments since open; 0 with sync off."""
    cut_count: int
    """New segments begun since open."""


class Wal:
    """The write-ahead log of one member, open for appending.

    `append` encodes into memory and touches no file; `flush` writes to the file and
    may run on another thread. A `Wal` has no lock: while `flush` or `save_snapshot`
    runs, call no other method but `statistics`. After a failed write or sync every
    later call raises the same `WalFailedError`.
    """

    __slots__ = (
        "_closed",
        "_cut_count",
        "_directory",
        "_failure",
        "_fsync_count",
        "_hard_state",
        "_is_commit_held_back",
        "_last_index",
        "_metadata",
        "_offset",
        "_on_fsync",
        "_pending",
        "_segment_bytes",
        "_segments",
        "_sync",
        "_written_bytes",
        "last_sync_s",
    )

    def __init__(
        self,
        directory: Path,
        metadata: bytes,
        *,
        sync: bool,
        on_fsync: Callable[[float], None] | None,
        segment_bytes: int,
    ) -> None:
        """Make a log without segments. Callers use `create` or `open` instead."""
        self._directory = directory
        self._metadata = metadata  # repeated at the start of every segment
        self._sync = sync
        self._on_fsync = on_fsync
        self._segment_bytes = segment_bytes  # size at which a new segment begins
        # Locked segments, oldest first, numbered without gaps; `flush` writes to the
        # last of them.
        self._segments: list[SegmentFile] = []
        self._offset = 0  # end of the records in the last segment, bytes
        self._pending = PendingRecords()
        self._hard_state = HardState()  # last appended
        # Whether the last state record has a lower commit index than `_hard_state`;
        # `append` explains why.
        self._is_commit_held_back = False
        self.last_sync_s = 0.0
        """Duration of the last sync in seconds; 0 before the first sync."""
        self._last_index = 0  # of the last entry or snapshot appended
        self._failure: WalFailedError | None = None
        self._closed = False
        self._written_bytes = self._fsync_count = self._cut_count = 0

    def __repr__(self) -> str:
        return (
            f"<Wal {len(self._segments)} segments, last index {self._last_index}, "
            f"{self._offset} + {self._pending.size_bytes} bytes>"
        )

    @classmethod
    def create(
        cls,
        directory: str | os.PathLike[str],
        metadata: bytes,
        *,
        sync: bool = True,
        on_fsync: Callable[[float], None] | None = None,
        segment_bytes: int = WAL_SEGMENT_BYTES,
    ) -> Wal:
        """Create a new log; a crash leaves either a complete log or none.

        Args:
            directory: where to create the log; missing or empty.
            metadata: opaque bytes; `open` returns them.
            sync: if False, never wait for the disk; a power failure may lose the log.
            on_fsync: called after each sync of a segment with its duration in
                seconds, on the thread that syncs.
            segment_bytes: size at which a new segment begins.
        Raises:
            WalExistsError: `directory` holds files.
        """
        path = Path(directory)
        if path.exists() and any(path.iterdir()):
            raise WalExistsError(
                "cannot create a WAL: the directory is not empty", path=str(path)
            )
        building = path.with_name(path.name + ".tmp")
        shutil.rmtree(building, ignore_errors=True)
        make_directory(path.parent, sync=sync)
        building.mkdir(DIRECTORY_MODE)
        wal = cls(
            path, metadata, sync=sync, on_fsync=on_fsync, segment_bytes=segment_bytes
        )
        try:
            name = SegmentName(0, 0)
            fd = open_locked(building / str(name), os.O_CREAT | os.O_EXCL)
            wal._segments.append(SegmentFile(path, name, fd))
            preallocate(fd, segment_bytes)
            wal._append_segment_head()
            wal._pending.add(RecordType.SNAPSHOT, encode_wal_snapshot(WalSnapshot()))
            wal._write_pending()
            wal._sync_tail()
            wal._sync_directory(building)
            building.rename(path)
            wal._sync_directory(path.parent)
        except BaseException as error:
            wal._release_files()
            if isinstance(error, OSError):  # a failed preallocation can keep its blocks
                shutil.rmtree(building, ignore_errors=True)
            raise
        return wal

    @classmethod
    def open(
        cls,
        directory: str | os.PathLike[str],
        at: WalSnapshot,
        *,
        sync: bool = True,
        on_fsync: Callable[[float], None] | None = None,
        segment_bytes: int = WAL_SEGMENT_BYTES,
    ) -> tuple[Wal, WalContents]:
        """Lock a log, read it from a snapshot on, and prepare it for appending.

        Args:
            at: a snapshot that the log has recorded, or index 0 for the whole log.
            sync, on_fsync, segment_bytes: as in `create`.
        Returns:
            the log and its contents; the log keeps none of the entries.
        Raises:
            TornWriteError: the last write is incomplete. Call `repair`, then retry
                once.
            WalDamagedError: the log is damaged and cannot be repaired.
            WalMissingError, WalLockedError, SnapshotNotFoundError
        """
        path = Path(directory)
        wal = cls(path, b"", sync=sync, on_fsync=on_fsync, segment_bytes=segment_bytes)
        try:
            for name in segments_from(list_segments(path), at.index, path):
                wal._segments.append(SegmentFile.open(path, name))
            reader = RecordReader([segment.path for segment in wal._segments])
            contents = gather(reader, at)
            if contents.torn is not None:
                raise contents.torn
            for leftover in _LEFTOVERS:
                (path / leftover).unlink(missing_ok=True)
            # A killed server may have left directory entries that are not synced. A
            # power failure would remove them, with all records written from now on.
            wal._sync_directory(path)
            wal._sync_directory(path.parent)
            # Also sync the last segment, because a killed server's last records may be
            # only in the page cache. Raft assumes that they are durable, and
            # acknowledges them without another write.
            wal._sync_tail()
        except BaseException:
            wal._release_files()
            raise
        wal._metadata = contents.metadata
        wal._offset = reader.offset
        wal._pending.crc = reader.crc
        wal._hard_state = contents.hard_state
        entries = contents.entries
        wal._last_index = entries[-1].index if entries else at.index
        return wal, contents

    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Encode entries, then a changed hard state; `flush` writes them.

        Args:
            hard_state: the new hard state; None or empty if it has not changed.
            entries: entries with consecutive indexes. If the first index was appended
                before, the new entries replace all entries from that index on.
        Raises:
            InvariantError: the entries are out of order, or the log cannot hold one
                of them; nothing was appended.
            WalFailedError: the log has failed.
        Memory: keeps the entries' data until `flush`; large data is not copied.
        """
        self._check_usable()
        self._check_order(hard_state, entries)
        self._pending.add_entries(entries)
        if entries:
            self._last_index = entries[-1].index
        if hard_state is not None and not hard_state.is_empty:
            self._hard_state = hard_state
            # Never record a commit index that covers entries of this same write,
            # although a follower may receive both together. If the write were torn,
            # that commit index would wrongly prove that the entries had been durable;
            # see `gather`. So record the index just below the new entries.
            self._is_commit_held_back = (
                bool(entries) and 1 < entries[0].index <= hard_state.commit
            )
            if self._is_commit_held_back:
                commit = entries[0].index - 1
                hard_state = HardState(hard_state.term, hard_state.vote, commit)
            self._pending.add(RecordType.STATE, encode_hard_state(hard_state))

    def flush(self, sync: bool) -> None:
        """Write the pending records, and begin a new segment if this one is full.

        Args:
            sync: wait until the records are on the disk. This is needed for entries
                and for a changed term or vote, not for a new commit index alone.
        Raises:
            WalFailedError: a write or sync failed, now or before.
        """
        self._check_usable()
        try:
            self._write_pending()
            if self._offset >= self._segment_bytes:
                self._cut()
            elif sync:
                self._sync_tail()
        except OSError as error:
            self._failure = WalFailedError(
                f"a WAL write or sync failed: {error.strerror}",
                path=str(self._segments[-1].path),
                offset=self._offset,
                remedy="free up space or repair the disk, then restart",
            )
            raise self._failure from error

    def save_snapshot(
        self, index: int, term: int, conf_state: ConfState | None = None
    ) -> None:
        """Record in the log that a snapshot exists, and sync the log.

        Save the snapshot file first (`SnapshotFiles.save`).

        Args:
            conf_state: membership at `index`, as etcd 3.4.23 and 3.5 record it.
        Raises:
            WalFailedError: a write or sync failed, now or before.
        """
        self._check_usable()
        snapshot = WalSnapshot(index, term)
        # Startup ignores snapshots above the commit index.
        self._append_held_back_commit()
        self._pending.add(
            RecordType.SNAPSHOT, encode_wal_snapshot(snapshot, conf_state)
        )
        self._last_index = max(self._last_index, index)
        self.flush(sync=True)

    def release_to(self, index: int) -> None:
        """Unlock the segments that a restart from snapshot `index` does not need.

        `purge` may then delete them.
        """
        self._check_usable()
        while len(self._segments) > 1 and self._segments[1].name.first_index < index:
            self._segments.pop(0).close()

    def close(self) -> None:
        """Flush and unlock the log; a second call does nothing.

        A log that has failed is unlocked without a flush.

        Raises:
            WalFailedError: the pending records could not be written.
        """
        if self._closed:
            return
        try:
            if self._failure is None:
                self.flush(sync=True)
                if self._append_held_back_commit():
                    self.flush(sync=True)
        finally:
            self._closed = True
            self._release_files()

    def statistics(self) -> WalStatistics:
        """Return the current counts. Any thread may call this at any time."""
        return WalStatistics(
            segment_count=len(self._segments),
            first_segment=str(self._segments[0].name),
            last_segment=str(self._segments[-1].name),
            last_index=self._last_index,
            tail_bytes=self._offset,
            pending_bytes=self._pending.size_bytes,
            written_bytes=self._written_bytes,
            fsync_count=self._fsync_count,
            cut_count=self._cut_count,
        )

    def _check_usable(self) -> None:
        if self._failure is not None:
            raise self._failure
        if self._closed:
            raise InvariantError("the WAL is closed")

    def _check_order(
        self, hard_state: HardState | None, entries: Sequence[Entry]
    ) -> None:
        """Refuse entries and states that could be written but not read again."""
        if hard_state is not None and not hard_state.is_empty and hard_state.term == 0:
            raise InvariantError(
                f"cannot write a hard state with term 0 to the WAL: {hard_state}"
            )
        if not entries:
            return
        first, last = entries[0].index, entries[-1].index
        if first > self._last_index + 1 or last - first != len(entries) - 1:
            raise InvariantError(
                f"cannot append {len(entries)} entries with indexes {first} to {last} "
                f"after WAL index {self._last_index}: indexes must be consecutive"
            )
        for entry in entries:
            if not entry.data and (reason := check_entry_form(entry)):
                raise InvariantError(reason)

    def _append_segment_head(self) -> None:
        """Append the first records of a segment, so that it can be read alone."""
        self._pending.add_crc()
        self._pending.add(RecordType.METADATA, self._metadata)
        if not self._hard_state.is_empty:
            self._pending.add(RecordType.STATE, encode_hard_state(self._hard_state))
            self._is_commit_held_back = False

    def _append_held_back_commit(self) -> bool:
        """Append the current hard state if the WAL recorded a lower commit index."""
        if not self._is_commit_held_back:
            return False
        self._is_commit_held_back = False
        self._pending.add(RecordType.STATE, encode_hard_state(self._hard_state))
        return True

    def _write_pending(self) -> None:
        self._segments[-1].write(self._pending.chunks(), self._offset)
        self._offset += self._pending.size_bytes
        self._written_bytes += self._pending.size_bytes
        self._pending.clear()

    def _sync_tail(self) -> None:
        if not self._sync:
            return
        start = monotonic()
        sync_data(self._segments[-1].fd)
        self._fsync_count += 1
        self.last_sync_s = monotonic() - start
        if self._on_fsync is not None:
            self._on_fsync(self.last_sync_s)

    def _sync_directory(self, directory: Path) -> None:
        if self._sync:
            sync_directory(directory)

    def _cut(self) -> None:
        """End the last segment and begin the next.

        The new file is complete and synced before it gets its name. It is
        preallocated only now: preallocation takes less time than one of the syncs
        here, and an idle server uses 64 MB less disk than etcd.
        """
        tail = self._segments[-1]
        os.ftruncate(tail.fd, self._offset)
        self._sync_tail()
        name = SegmentName(tail.name.sequence + 1, self._last_index + 1)
        building = self._directory / _NEXT_SEGMENT
        fd = open_locked(building, os.O_CREAT | os.O_TRUNC)
        self._segments.append(SegmentFile(self._directory, name, fd))
        self._offset = 0
        try:
            preallocate(fd, self._segment_bytes)
            self._append_segment_head()
            self._write_pending()
            self._sync_tail()
            building.rename(self._directory / str(name))
        except OSError:
            building.unlink(missing_ok=True)  # free the disk space that it holds
            raise
        self._sync_directory(self._directory)
        self._cut_count += 1

    def _release_files(self) -> None:
        for segment in self._segments:
            segment.close()
