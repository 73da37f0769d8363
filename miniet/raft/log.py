"""`RaftLog`: the stable and unstable entries as one log, with its commit index."""

from collections.abc import Iterator, Sequence

from miniet.raft.errors import (
    CompactedError,
    RaftInvariantError,
    StorageError,
    UnavailableError,
)
from miniet.raft.log_slice import EntryId, LogSlice
from miniet.raft.memory_storage import MemoryStorage
from miniet.raft.messages import Entry, Snapshot
from miniet.raft.sizes import NO_LIMIT, encoded_bytes, limit_size
from miniet.raft.unstable import Unstable


class RaftLog:
    """The log of a node: stable entries in the storage, newer ones in `Unstable`.

    ::

        storage                      unstable
        |first_index ... offset - 1 | offset ... last_index|
              applied <= applying <= committed

    Memory: keeps no entries itself; the storage and `Unstable` keep them.
    Source: etcd-io/raft v3.6.0 log.go, raftLog.
    """

    __slots__ = (
        "applied",
        "applying",
        "applying_bytes",
        "applying_bytes_max",
        "committed",
        "paused",
        "storage",
        "unstable",
    )

    def __init__(
        self,
        storage: MemoryStorage,
        *,
        applying_bytes_max: int = NO_LIMIT,
    ) -> None:
        self.storage = storage
        self.unstable = Unstable(storage.last_index() + 1)
        # Highest index known to be committed. It never decreases.
        # Invariant: applied <= applying <= committed <= last_index().
        self.committed = storage.first_index() - 1
        # Highest index given to the application to apply.
        self.applying = self.committed
        # Highest index that the application has confirmed as applied.
        self.applied = self.committed
        # Encoded size of the entries given to the application and not yet confirmed as
        # applied. No more entries are given out once it reaches `applying_bytes_max`.
        self.applying_bytes = 0
        self.applying_bytes_max = applying_bytes_max
        # If True, no entries are given out until the application confirms some as
        # applied.
        self.paused = False

    def __repr__(self) -> str:
        return (
            f"<RaftLog committed={self.committed} applied={self.applied}"
            f" applying={self.applying} {self.unstable!r}>"
        )

    # Positions

    def first_index(self) -> int:
        """Return the first entry's index, or the next index if the log is empty."""
        first = self.unstable.maybe_first_index()
        return self.storage.first_index() if first is None else first

    def last_index(self) -> int:
        """Return the index of the last entry."""
        last = self.unstable.maybe_last_index()
        return self.storage.last_index() if last is None else last

    def last_entry_id(self) -> EntryId:
        """Return the id of the last entry."""
        index = self.last_index()
        return EntryId(self.term(index), index)

    def term(self, index: int) -> int:
        """Return the term at `index`, from `first_index()` - 1 to `last_index()`.

        Raises:
            CompactedError: `index` is before that range.
            UnavailableError: `index` is after that range.
        """
        term = self.unstable.maybe_term(index)
        if term is not None:
            return term
        if index + 1 < self.first_index():
            raise CompactedError
        if index > self.last_index():
            raise UnavailableError
        return self.storage.term(index)

    def term_or_zero(self, index: int) -> int:
        """Return the term at `index`, 0 if it is not known."""
        try:
            return self.term(index)
        except StorageError:
            return 0

    def match_term(self, entry_id: EntryId) -> bool:
        """Return whether this entry is in the log, or is the last one compacted."""
        try:
            return self.term(entry_id.index) == entry_id.term
        except StorageError:
            return False

    def is_up_to_date(self, last: EntryId) -> bool:
        """Return whether a log ending in `last` is as up to date as ours, or more."""
        own = self.last_entry_id()
        return (last.term, last.index) >= (own.term, own.index)

    # Appending

    def append(self, entries: Sequence[Entry]) -> int:
        """Put `entries` at their indexes and return the last index.

        Existing entries at or after the first new index are replaced.

        Raises:
            RaftInvariantError: `entries` would replace a committed entry.
        """
        if not entries:
            return self.last_index()
        after = entries[0].index - 1
        if after < self.committed:
            raise RaftInvariantError(
                f"after({after}) is out of range [committed({self.committed})]"
            )
        self.unstable.truncate_and_append(entries)
        return entries[-1].index

    def maybe_append(self, run: LogSlice, leader_committed: int) -> int | None:
        """Append a leader's entries, if the log has the preceding entry.

        The log is overwritten from the first entry of `run` that it lacks. If the log
        already has all entries of `run`, it keeps them and any later entries.

        Returns:
            The index of the slice's last entry; None if the log lacks `run.prev`.
        Raises:
            RaftInvariantError: the slice contradicts a committed entry.
        """
        if not self.match_term(run.prev):
            return None
        conflict = self.find_conflict(run.entries)
        if conflict != 0:
            if conflict <= self.committed:
                raise RaftInvariantError(
                    f"entry {conflict} conflict with committed entry"
                    f" [committed({self.committed})]"
                )
            self.append(run.entries[conflict - run.prev.index - 1 :])
        self.commit_to(min(leader_committed, run.last_index))
        return run.last_index

    def find_conflict(self, entries: Sequence[Entry]) -> int:
        """Return the index of the first of `entries` that is not in the log, or 0."""
        for entry in entries:
            if not self.match_term(EntryId.of(entry)):
                return entry.index
        return 0

    def find_conflict_by_term(self, index: int, term: int) -> EntryId:
        """Return the newest position up to `index` whose term is at most `term`.

        If the search reaches an index whose term is unknown, the result has term 0.
        """
        while index > 0:
            try:
                own_term = self.term(index)
            except StorageError:
                return EntryId(0, index)
            if own_term <= term:
                return EntryId(own_term, index)
            index -= 1
        return EntryId()

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the log with `snapshot`, which counts as applied once stable."""
        self.committed = snapshot.index
        self.unstable.restore(snapshot)

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot, stable or not."""
        unstable = self.unstable.snapshot
        return self.storage.snapshot() if unstable is None else unstable

    # Reading

    def slice(self, lo: int, hi: int, bytes_max: int) -> list[Entry]:
        """Return the entries in [lo, hi) that fit into `bytes_max`.

        At least one entry is returned, whatever its size.

        Raises:
            CompactedError: `lo` is before the first entry.
            RaftInvariantError: `hi` is above the last index + 1, or below `lo`.
        """
        self._check_bounds(lo, hi)
        if lo == hi:
            return []
        offset = self.unstable.offset
        if lo >= offset:
            return limit_size(self.unstable.slice(lo, hi), bytes_max)
        cut = min(hi, offset)
        try:
            stable = self.storage.entries(lo, cut, bytes_max)
        except UnavailableError as error:
            raise RaftInvariantError(
                f"entries[{lo}:{cut}) is unavailable from storage"
            ) from error
        if hi <= offset or len(stable) < cut - lo:
            return stable
        rest = bytes_max - encoded_bytes(stable)
        tail = limit_size(self.unstable.slice(offset, hi), rest)
        if len(tail) == 1 and encoded_bytes(tail) > rest:
            return stable
        return stable + tail

    def entries(self, lo: int, bytes_max: int = NO_LIMIT) -> list[Entry]:
        """Return the entries from `lo` on that fit into `bytes_max`; see `slice`."""
        last = self.last_index()
        return [] if lo > last else self.slice(lo, last + 1, bytes_max)

    def scan(self, lo: int, hi: int, page_bytes_max: int) -> Iterator[list[Entry]]:
        """Yield the entries in [lo, hi) in lists of at most `page_bytes_max`.

        Each list has at least one entry.

        Raises:
            CompactedError: `lo` is before the first entry.
        """
        while lo < hi:
            page = self.slice(lo, hi, page_bytes_max)
            if not page:
                raise RaftInvariantError(f"no entry at {lo} while scanning to {hi}")
            yield page
            lo += len(page)

    def _check_bounds(self, lo: int, hi: int) -> None:
        if lo > hi:
            raise RaftInvariantError(f"invalid slice {lo} > {hi}")
        first = self.first_index()
        if lo < first:
            raise CompactedError
        last = self.last_index()
        if hi > last + 1:
            raise RaftInvariantError(f"slice[{lo},{hi}) out of bound [{first},{last}]")

    # Writing entries to stable storage

    def has_next_unstable_entries(self) -> bool:
        """Return whether `unstable.next_entries` would return any entries."""
        unstable = self.unstable
        return len(unstable.entries) > unstable.offset_in_progress - unstable.offset

    # Committing and applying

    def commit_to(self, index: int) -> None:
        """Raise `committed` to `index`; do nothing if `index` is lower.

        Raises:
            RaftInvariantError: `index` is above the last index of the log.
        """
        if index <= self.committed:
            return
        if index > self.last_index():
            raise RaftInvariantError(
                f"tocommit({index}) is out of range [lastIndex({self.last_index()})]."
                " Was the raft log corrupted, truncated, or lost?"
            )
        self.committed = index

    def maybe_commit(self, at: EntryId) -> bool:
        """Commit up to `at` if it is not committed yet and the log has this entry.

        A leader passes its own term in `at`. An entry of an earlier term is not
        committed just because a majority stores it. It is committed together with a
        later entry of the leader's own term.
        """
        if at.term == 0 or at.index <= self.committed or not self.match_term(at):
            return False
        self.commit_to(at.index)
        return True

    def next_committed_entries(self) -> list[Entry]:
        """Return the next entries to apply, up to `applying_bytes_max`."""
        if not self.has_next_committed_entries():
            return []
        budget = self.applying_bytes_max - self.applying_bytes
        if budget <= 0:
            raise RaftInvariantError(
                f"applying entry size ({self.applying_bytes_max}"
                f"-{self.applying_bytes})={budget} not positive"
            )
        try:
            return self.slice(self.applying + 1, self.committed + 1, budget)
        except CompactedError as error:
            raise RaftInvariantError(
                f"unexpected error when getting unapplied entries ({error})"
            ) from error

    def has_next_committed_entries(self) -> bool:
        """Return whether `next_committed_entries` would return any entries."""
        if self.paused or self.unstable.snapshot is not None:
            # A pending snapshot has to be applied first.
            return False
        return self.applying < self.committed

    def accept_applying(self, index: int, size: int) -> None:
        """Record that entries up to `index`, of `size` bytes, are being applied."""
        if index > self.committed:
            raise RaftInvariantError(
                f"applying({index}) is out of range"
                f" [prevApplying({self.applying}), committed({self.committed})]"
            )
        self.applying = index
        self.applying_bytes += size
        # Stop handing out entries once `applying_bytes_max` is reached. Also stop if
        # committed entries were left over: the next one did not fit, even though
        # `applying_bytes` may be just below the limit.
        self.paused = (
            self.applying_bytes >= self.applying_bytes_max or index < self.committed
        )

    def applied_to(self, index: int, size: int) -> None:
        """Record that entries up to `index`, of `size` bytes, have been applied."""
        if index > self.committed or index < self.applied:
            raise RaftInvariantError(
                f"applied({index}) is out of range"
                f" [prevApplied({self.applied}), committed({self.committed})]"
            )
        self.applied = index
        self.applying = max(self.applying, index)
        self.applying_bytes = max(0, self.applying_bytes - size)
        self.paused = self.applying_bytes >= self.applying_bytes_max
