"""`Unstable`: the newest entries of the log, not yet known to be durable."""

from collections.abc import Sequence

from miniet.raft.errors import RaftInvariantError
from miniet.raft.log_slice import EntryId
from miniet.raft.messages import Entry, Snapshot
from miniet.raft.sizes import payload_bytes


class Unstable:
    """Entries, and perhaps a snapshot, that are not yet known to be durable.

    `entries[i]` has the log index `i + offset`. If the stable log has entries from
    `offset` on, the next write replaces them.

    Memory: a list slot per entry, and the entry itself until the storage has it, too.
    `stable_to` drops the entries. Usually only one batch is unstable at a time.
    Source: etcd-io/raft v3.6.0 log_unstable.go.
    """

    __slots__ = (
        "entries",
        "offset",
        "offset_in_progress",
        "payload_bytes",
        "snapshot",
        "snapshot_in_progress",
    )

    def __init__(self, offset: int) -> None:
        self.entries: list[Entry] = []
        # Log index of entries[0], or of the next entry if there is none.
        self.offset = offset
        # Index after the last entry that a Ready has handed out.
        # Invariant: offset <= offset_in_progress <= offset + len(entries).
        self.offset_in_progress = offset
        # A snapshot from a leader, and whether a Ready has handed it out.
        self.snapshot: Snapshot | None = None
        self.snapshot_in_progress = False
        # Sum of the lengths of the entries' data.
        self.payload_bytes = 0

    def __repr__(self) -> str:
        return (
            f"<Unstable offset={self.offset} in_progress={self.offset_in_progress}"
            f" entries={len(self.entries)} payload_bytes={self.payload_bytes}>"
        )

    def maybe_first_index(self) -> int | None:
        """Return the first index after the unstable snapshot; None if there is none."""
        return None if self.snapshot is None else self.snapshot.index + 1

    def maybe_last_index(self) -> int | None:
        """Return the index of the last unstable entry, or else of the snapshot.

        None if there is neither.
        """
        if self.entries:
            return self.offset + len(self.entries) - 1
        return None if self.snapshot is None else self.snapshot.index

    def maybe_term(self, index: int) -> int | None:
        """Return the term of the unstable entry or snapshot at `index`, or None."""
        position = index - self.offset
        if position < 0:
            if self.snapshot is not None and self.snapshot.index == index:
                return self.snapshot.term
            return None
        return self.entries[position].term if position < len(self.entries) else None

    def next_entries(self) -> list[Entry]:
        """Return a new list of the entries that no Ready has handed out."""
        return self.entries[self.offset_in_progress - self.offset :]

    def next_snapshot(self) -> Snapshot | None:
        """Return the snapshot if no Ready has handed it out, else None."""
        return None if self.snapshot_in_progress else self.snapshot

    def accept_in_progress(self) -> None:
        """Mark all entries and the snapshot as handed out."""
        if self.entries:
            self.offset_in_progress = self.entries[-1].index + 1
        if self.snapshot is not None:
            self.snapshot_in_progress = True

    def stable_to(self, last: EntryId) -> None:
        """Drop the entries up to `last`, which are durable now.

        Does nothing if `last` is not among the entries. That happens if they were
        replaced after a Ready had handed them out to be written.
        """
        if last.index < self.offset or self.maybe_term(last.index) != last.term:
            return
        count = last.index + 1 - self.offset
        self.payload_bytes -= payload_bytes(self.entries[:count])
        self.entries = self.entries[count:]
        self.offset = last.index + 1
        self.offset_in_progress = max(self.offset_in_progress, self.offset)

    def stable_snapshot_to(self, index: int) -> None:
        """Drop the snapshot if it is the one for `index`, which is durable now."""
        if self.snapshot is not None and self.snapshot.index == index:
            self.snapshot = None
            self.snapshot_in_progress = False

    def restore(self, snapshot: Snapshot) -> None:
        """Replace all entries by `snapshot`."""
        self.offset = self.offset_in_progress = snapshot.index + 1
        self.entries = []
        self.payload_bytes = 0
        self.snapshot = snapshot
        self.snapshot_in_progress = False

    def truncate_and_append(self, entries: Sequence[Entry]) -> None:
        """Append `entries`; drop old entries from the first new index on.

        The next Ready hands out the new entries, even if an earlier Ready has handed
        out other entries with the same indexes.
        """
        first = entries[0].index
        if first == self.offset + len(self.entries):
            self.entries += entries
            self.payload_bytes += payload_bytes(entries)
            return
        if first <= self.offset:
            self.entries = list(entries)
            self.offset = self.offset_in_progress = first
        else:
            self.entries = [*self.slice(self.offset, first), *entries]
            self.offset_in_progress = min(self.offset_in_progress, first)
        self.payload_bytes = payload_bytes(self.entries)

    def slice(self, lo: int, hi: int) -> list[Entry]:
        """Return a new list of the entries in [lo, hi).

        Raises:
            RaftInvariantError: some of these entries are not unstable.
        """
        end = self.offset + len(self.entries)
        if lo > hi:
            raise RaftInvariantError(f"invalid unstable.slice {lo} > {hi}")
        if lo < self.offset or hi > end:
            raise RaftInvariantError(
                f"unstable.slice[{lo},{hi}) out of bound [{self.offset},{end}]"
            )
        return self.entries[lo - self.offset : hi - self.offset]
