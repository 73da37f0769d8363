"""`EntryId`: term and index of an entry. `LogSlice`: entries as a leader sends them."""

from collections.abc import Sequence
from dataclasses import dataclass

from miniet.raft.messages import Entry


@dataclass(slots=True, frozen=True)
class EntryId:
    """Term and index of an entry.

    Two logs that have an entry with the same id are equal up to that entry.
    """

    term: int = 0
    index: int = 0

    @classmethod
    def of(cls, entry: Entry) -> EntryId:
        """Return the id of `entry`."""
        return cls(entry.term, entry.index)


@dataclass(slots=True, frozen=True)
class LogSlice:
    """Entries that follow `prev` in the log of the leader of `term`.

    Invariant of a valid slice (see `is_valid`): the indexes follow `prev` without a
    gap, the terms never decrease, and no term is above `term`.
    """

    term: int
    prev: EntryId
    entries: Sequence[Entry]

    @property
    def last_index(self) -> int:
        """Index of the last entry, or of `prev` if there is none."""
        return self.prev.index + len(self.entries)

    def is_valid(self) -> bool:
        """Return whether the indexes are consecutive and the terms are in order.

        A slice received from another node may fail this check.
        """
        index, term = self.prev.index, self.prev.term
        for entry in self.entries:
            index += 1
            if entry.index != index or entry.term < term:
                return False
            term = entry.term
        return term <= self.term
