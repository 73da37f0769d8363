"""`MemoryStorage`: the stable entries, kept in memory until they are compacted."""

from collections.abc import Iterator, Sequence
from typing import overload

from miniet.common.units import listed, size
from miniet.raft.errors import (
    CompactedError,
    RaftInvariantError,
    SnapshotOutOfDateError,
    UnavailableError,
)
from miniet.raft.messages import ConfState, Entry, HardState, Snapshot
from miniet.raft.ready import StorageStatistics
from miniet.raft.sizes import limit_size, payload_bytes


class MemoryStorage:
    """Keeps every entry since the last compaction: the raft log in etcd's memory.

    The application writes entries first to the WAL, then here. A *dummy* entry
    without data comes before the first entry: it keeps the index and term of the last
    compacted entry.

    The storage reads like a list without the dummy: `log[0]` is the oldest, whatever
    its `index`, and `log[-1]` the newest.

    Memory: per entry a list slot, an `Entry` and its data, until `compact` or
    `apply_snapshot` drops them. The class is not thread-safe.
    Source: etcd-io/raft v3.6.0 storage.go, MemoryStorage.
    """

    __slots__ = ("_entries", "_hard_state", "_payload_bytes", "_snapshot")

    def __init__(self) -> None:
        self._hard_state = HardState()
        self._snapshot = Snapshot()
        # `_entries[0]` is a dummy with the index and term of the last compacted entry.
        # Invariant: `_entries[i].index == _entries[0].index + i`.
        self._entries = [Entry()]
        # Sum of the lengths of all entries' data.
        self._payload_bytes = 0

    def __repr__(self) -> str:
        shown = [
            f"{each.index} ({size(len(each.data))})" for each in self._entries[1:4]
        ]
        return (
            f"<MemoryStorage {size(self._payload_bytes)}"
            f" snapshot={self._snapshot.index}: {listed(shown, len(self)) or 'empty'}>"
        )

    def __len__(self) -> int:
        return len(self._entries) - 1

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries[1:])

    def __reversed__(self) -> Iterator[Entry]:
        return reversed(self._entries[1:])

    def __contains__(self, entry: Entry) -> bool:
        if not isinstance(entry, Entry):
            raise TypeError("the raft log holds entries; search each one's `data`")
        return entry in self._entries[1:]

    @overload
    def __getitem__(self, position: int) -> Entry: ...
    @overload
    def __getitem__(self, position: slice) -> list[Entry]: ...
    def __getitem__(self, position: int | slice) -> Entry | list[Entry]:
        if not isinstance(position, int):
            return [self._entries[n] for n in range(1, len(self._entries))[position]]
        if not -len(self) <= position < len(self):
            raise IndexError(f"no position {position} among {len(self)} entries")
        return self._entries[1 + position % len(self)]

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the hard state and the snapshot's membership."""
        return self._hard_state, self._snapshot.conf_state

    def first_index(self) -> int:
        """Return the index of the first entry, or of the next if there is none."""
        return self._entries[0].index + 1

    def last_index(self) -> int:
        """Return the last entry's index, or `first_index()` - 1 if there is none."""
        return self._entries[0].index + len(self._entries) - 1

    def term(self, index: int) -> int:
        """Return the term at `index`, from `first_index()` - 1 to `last_index()`.

        Raises:
            CompactedError: `index` is before that range.
            UnavailableError: `index` is after that range.
        """
        position = index - self._entries[0].index
        if position < 0:
            raise CompactedError
        if position >= len(self._entries):
            raise UnavailableError
        return self._entries[position].term

    def entries(self, lo: int, hi: int, bytes_max: int) -> list[Entry]:
        """Return the entries from `lo` to before `hi` that fit into `bytes_max`.

        At least one entry is returned, whatever its encoded size. The caller owns the
        list.

        Raises:
            CompactedError: `lo` is before the first entry.
            UnavailableError: the storage has no entries.
            RaftInvariantError: `hi` is above the last index + 1.
        """
        offset = self._entries[0].index
        if lo <= offset:
            raise CompactedError
        if hi > self.last_index() + 1:
            raise RaftInvariantError(
                f"entries' hi({hi}) is out of bound lastindex({self.last_index()})"
            )
        if len(self._entries) == 1:
            raise UnavailableError
        return limit_size(self._entries[lo - offset : hi - offset], bytes_max)

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot, an empty one if there is none."""
        return self._snapshot

    def set_hard_state(self, state: HardState) -> None:
        """Replace the hard state."""
        self._hard_state = state

    def append(self, entries: Sequence[Entry]) -> None:
        """Append durable entries.

        They replace all stored entries from the index of the first one on. Entries
        that were already compacted are skipped. The storage keeps the entries, but not
        the list that holds them.

        Raises:
            RaftInvariantError: there would be a gap after the last stored entry.
        """
        first = self.first_index()
        if not entries or entries[-1].index < first:
            return
        if entries[0].index < first:
            entries = entries[first - entries[0].index :]
        position = entries[0].index - first + 1
        kept = len(self._entries)
        if position > kept:
            raise RaftInvariantError(
                f"missing log entry [last: {self.last_index()},"
                f" append at: {entries[0].index}]"
            )
        if position < kept:
            self._payload_bytes -= payload_bytes(self._entries[position:])
            self._entries = self._entries[:position]
        self._entries += entries
        self._payload_bytes += payload_bytes(entries)

    def index_to_fit(self, bytes_max: int) -> int:
        """Return the lowest index to pass to `compact` to meet a size limit.

        After that compaction, the entries' data totals at most `bytes_max`. Cost:
        O(entries up to that index).
        """
        position, left_bytes = 0, self._payload_bytes
        while left_bytes > bytes_max:
            position += 1
            left_bytes -= len(self._entries[position].data)
        return self._entries[position].index

    def compact(self, index: int) -> None:
        """Drop all entries through `index`; the dummy entry takes that index.

        The other entries move to the front; a list that is half empty then shrinks.
        A snapshot for `index` or later should exist. Cost: O(entries kept + dropped).

        Raises:
            CompactedError: `index` was already compacted; nothing changed.
            RaftInvariantError: `index` is after the last entry.
        """
        offset = self._entries[0].index
        if index <= offset:
            raise CompactedError
        if index > self.last_index():
            raise RaftInvariantError(
                f"compact {index} is out of bound lastindex({self.last_index()})"
            )
        position = index - offset
        dropped = self._entries[: position + 1]
        self._payload_bytes -= payload_bytes(dropped)
        # Edit the list in place, for speed. Building a new list would touch all 5,000
        # kept entries at each compaction, which from etcd 3.6 on happens every 101
        # entries.
        self._entries[: position + 1] = [Entry(dropped[-1].term, index)]

    def create_snapshot(
        self,
        index: int,
        conf_state: ConfState | None = None,
        data: bytes | memoryview = b"",
    ) -> Snapshot:
        """Create, keep and return a snapshot for `index`; drop no entries.

        Args:
            index: index of an applied entry that is still stored (or was the last to be
                compacted), above the index of the last snapshot.
            conf_state: membership at `index`; None = the same as in the last snapshot.
            data: data of the application; copied.
        Raises:
            SnapshotOutOfDateError: there is a snapshot for `index` or later already;
                nothing changed.
            CompactedError: `index` is before the last compacted entry.
            RaftInvariantError: `index` is after the last entry.
        """
        if index <= self._snapshot.index:
            raise SnapshotOutOfDateError
        if index > self.last_index():
            raise RaftInvariantError(
                f"snapshot {index} is out of bound lastindex({self.last_index()})"
            )
        self._snapshot = Snapshot(
            index,
            self.term(index),
            self._snapshot.conf_state if conf_state is None else conf_state,
            bytes(memoryview(data)),
        )
        return self._snapshot

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        """Replace all entries and the old snapshot by `snapshot`.

        The hard state stays. In an empty storage, a snapshot with index 0 sets the
        membership.

        Raises:
            SnapshotOutOfDateError: there is a snapshot for this index or later already.
        """
        stored_index = self._snapshot.index
        if stored_index != 0 and stored_index >= snapshot.index:
            raise SnapshotOutOfDateError
        self._snapshot = snapshot
        self._entries = [Entry(snapshot.term, snapshot.index)]
        self._payload_bytes = 0

    def clear(self) -> None:
        """Drop all entries and the snapshot, when the member has stopped."""
        self._snapshot = Snapshot()
        self.apply_snapshot(self._snapshot)

    @property
    def payload_bytes(self) -> int:
        """The total size of the entries' data."""
        return self._payload_bytes

    def statistics(self) -> StorageStatistics:
        """Return the counts and sizes of what the storage keeps. Cost: O(1)."""
        return StorageStatistics(
            entry_count=len(self),
            entry_payload_bytes=self._payload_bytes,
            first_index=self.first_index(),
            last_index=self.last_index(),
            snapshot_index=self._snapshot.index,
            snapshot_payload_bytes=len(self._snapshot.data),
        )
