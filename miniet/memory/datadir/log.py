"""Counts the raft entries that a member reads at startup: those after its snapshot."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from miniet.common.protowire import fields
from miniet.engine.request_codec import decode
from miniet.engine.requests import DeleteRangeRequest, PutRequest, TxnOp, TxnRequest
from miniet.errors import DataError, RequestError
from miniet.memory.datadir.place import Place
from miniet.memory.datadir.visitor import Visitor
from miniet.memory.files import Damage
from miniet.memory.go_sizes import allocated_bytes, go_of
from miniet.memory.prefixes import PrefixTally
from miniet.raft.messages import Entry, EntryType
from miniet.releases import Release
from miniet.wal import (
    SnapshotDamagedError,
    SnapshotFiles,
    WalContents,
    WalDamagedError,
    WalMissingError,
    WalSnapshot,
    read_log,
    read_snapshot,
    valid_snapshots,
)
from miniet.wal.segment import list_segments

_NODE_ID: Final = 1
"""Number of the protobuf field in the WAL's metadata that holds the member ID."""


@dataclass(slots=True)
class LogCounts:
    """Counts of the log entries that a server reads at startup."""

    segment_count: int = 0
    disk_bytes: int = 0
    member_id: int | None = None
    """None if the WAL's metadata has no member ID."""
    snapshot_index: int = 0
    commit_index: int = 0
    entry_count: int = 0
    payload_bytes: int = 0
    data_bytes: int = 0
    """Bytes that Go allocates for the payloads."""
    unapplied_count: int = 0
    """Number of entries that write keys and are not yet applied to the backend."""
    is_partial: bool = False
    """Whether the read is incomplete because a running member changed the WAL during
    it."""
    damages: list[Damage] = field(default_factory=list)

    @property
    def last_index(self) -> int:
        """Index of the last entry that was read."""
        return self.snapshot_index + self.entry_count


class LogCounter:
    """Reads a member's WAL and counts its entries.

    Args:
        applied_index: log index of the last entry that was applied to the backend.
        on_read: called with the size in bytes of the entries just read.
    """

    def __init__(
        self,
        place: Place,
        release: Release,
        applied_index: int,
        tally: PrefixTally | None,
        on_read: Callable[[int], None],
        visitor: Visitor | None = None,
    ) -> None:
        self._visitor = visitor
        self.counts = LogCounts()
        self._place, self._go = place, go_of(release.go)
        assert place.log is not None
        self._directory = place.log
        self._applied_index = applied_index
        self._tally = tally
        self._on_read = on_read

    def read(self) -> LogCounts | None:
        """Count the entries since the newest raft snapshot; None if there is no log."""
        counts = self.counts
        try:
            segments = list_segments(self._directory)
        except WalMissingError, OSError:
            return None
        counts.segment_count = len(segments)
        counts.disk_bytes = self._place.log_bytes()
        at = self._newest_snapshot()
        counts.snapshot_index = at.index
        try:
            contents = read_log(self._directory, at, self._take)
        except DataError as error:
            if self._recurs(error):
                self._damage(error)
            else:
                counts.is_partial = True
            return counts
        self._take(contents.entries)
        counts.commit_index = contents.hard_state.commit
        # A torn write at the end of the WAL is not damage. It was never acknowledged,
        # and startup truncates it.
        counts.member_id = _member_id(contents)
        if counts.last_index < self._applied_index:
            self._check_lost_end(at)
        return counts

    def _check_lost_end(self, at: WalSnapshot) -> None:
        """Record damage if the WAL lacks entries that the database has applied.

        The database was read first, but a running etcd may apply an entry just before
        it writes the entry to the WAL. So the WAL is read again, and counts as damaged
        only if it has not grown.
        """
        last_index = self.counts.last_index
        sizes: list[int] = []
        try:
            rest = read_log(self._directory, at, lambda some: sizes.append(len(some)))
        except DataError:
            self.counts.is_partial = True
            return
        if at.index + sum(sizes) + len(rest.entries) != last_index:
            self.counts.is_partial = True
            return
        self._damage(
            DataError(
                f"the WAL ends at raft index {last_index:,}, but the database has "
                f"applied entries up to index {self._applied_index:,}"
            )
        )

    def _recurs(self, error: DataError) -> bool:
        """Return whether a second read of the WAL fails where `error` did.

        A running member appends entries and purges segments during a read, which can
        look like damage.
        """
        try:
            read_log(self._directory, self._newest_snapshot(), lambda _: None)
        except DataError as again:
            return (again.path, again.offset) == (error.path, error.offset)
        return False

    def _newest_snapshot(self) -> WalSnapshot:
        """Return the raft snapshot that startup would use; index 0 if none."""
        for name in SnapshotFiles(self._place.snapshots).names():
            try:
                snapshot = read_snapshot(self._place.snapshots / name)
            except SnapshotDamagedError:
                # Startup also skips a damaged snapshot, if the WAL reaches back far
                # enough.
                continue
            at = WalSnapshot(snapshot.index, snapshot.term)
            try:
                if at in valid_snapshots(self._directory, at.index):
                    return at
            except WalMissingError:
                continue  # the log has a gap after this snapshot
            except WalDamagedError:
                # Use this snapshot anyway; `read_log` will report the damaged WAL.
                return at
        return WalSnapshot()

    def _take(self, entries: Sequence[Entry]) -> None:
        counts = self.counts
        sizes = [len(entry.data) for entry in entries]
        size = sum(sizes)
        counts.data_bytes += allocated_bytes(sizes, self._go)
        counts.entry_count += len(entries)
        counts.payload_bytes += size
        self._on_read(size)
        if self._visitor is not None:
            self._visitor.entries(entries)
        for entry in entries:
            if entry.type != EntryType.NORMAL or not entry.data:
                continue
            is_applied = entry.index <= self._applied_index
            if is_applied and self._tally is None:
                continue
            writes = [*writes_of(entry.data)]
            counts.unapplied_count += not is_applied and bool(writes)
            if self._tally is not None:
                for key, size in writes:
                    row = self._tally.row(key)
                    row.log_entry_count += 1
                    row.log_bytes += size

    def _damage(self, error: DataError) -> None:
        path = self._place.below(error.path or str(self._directory))
        self.counts.damages.append(
            Damage(path=path, offset=error.offset or 0, message=error.args[0])
        )


def _member_id(contents: WalContents) -> int | None:
    found = dict(fields(contents.metadata)).get(_NODE_ID)
    return found if isinstance(found, int) else None


def writes_of(data: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield each key that an entry puts or deletes, and its size in the entry."""
    try:
        _, request, _ = decode(data)
    except ValueError, RequestError:
        return  # a request that miniet does not know
    if isinstance(request, PutRequest | DeleteRangeRequest | TxnRequest):
        yield from _writes_of(request)


def _writes_of(operation: TxnOp) -> Iterator[tuple[bytes, int]]:
    if isinstance(operation, PutRequest):
        yield operation.key, len(operation.key) + len(operation.value)
    elif isinstance(operation, DeleteRangeRequest):
        yield operation.key, len(operation.key) + len(operation.range_end)
    elif isinstance(operation, TxnRequest):
        for each in (*operation.success, *operation.failure):
            yield from _writes_of(each)
