"""`EntryRevisions`: which revision each recent log entry created, for inspection.

An entry creates one revision or none. So it is enough to remember the entries that
created none, and count back from the current revision. Puts cost no memory here.
"""

from collections import deque
from typing import Final

_REMEMBERED: Final = 256


class EntryRevisions:
    """The indexes of the last applied entries that created no revision."""

    def __init__(self) -> None:
        self._skipped: deque[int] = deque()
        self._known_after = 0

    def skip(self, index: int) -> None:
        """Record that the entry at `index` created no revision."""
        if len(self._skipped) == _REMEMBERED:
            self._known_after = self._skipped.popleft()
        # Adding 0 creates a new int, which tracemalloc attributes to this file. Keeping
        # the entry's own int would attribute its memory to raft.
        self._skipped.append(index + 0)

    def forget(self, index: int) -> None:
        """Mark the revisions of all entries up to `index` as unknown."""
        self._skipped.clear()
        self._known_after = index

    def revision_of(self, index: int, applied_index: int, revision: int) -> int | None:
        """Return the revision that entry `index` created; None if none or unknown.

        `applied_index` and `revision` are the member's current values.
        """
        if not self._known_after < index <= applied_index or index in self._skipped:
            return None
        skipped = len([each for each in self._skipped if each > index])
        return revision - (applied_index - index - skipped)
