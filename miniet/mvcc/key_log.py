"""`KeyLog`: the keys that were recently created, or recently deleted.

The index counts the live keys of a range by bisection. To count at an earlier revision,
it subtracts the keys created since then and adds the keys deleted since then.
"""

from array import array
from bisect import bisect_right
from collections.abc import Sized
from typing import Final

from miniet.common.steps import step_items

_LENGTH_PER_ITEM: Final = 64
"""Maximum length of a `KeyLog`, as a multiple of `step_items()`. At this length,
searching the whole log takes about as long as the server may work without interruption.
"""


class KeyLog:
    """Keys with the main revision at which they were logged, oldest first.

    A full log drops its older half. The log's capacity is a quarter of the number of
    keys in the index. A small index needs only a short log, because scanning the index
    instead is quick. The capacity is clamped to between 1,024 and 65,536 elements.

    Memory: 16 bytes per element, at most 1 MiB; the keys belong to the index.

    complete_after: the log is complete for all revisions above this one.
    """

    __slots__ = ("_capacity", "_index", "_keys", "_revisions", "complete_after")

    def __init__(self, index: Sized) -> None:
        self._index = index
        self._capacity = step_items()
        self._keys: list[bytes] = []
        self._revisions = array("q")
        self.complete_after = 0

    def add(self, key: bytes, main: int) -> None:
        """Append a key; revisions must not decrease."""
        if main > self.complete_after:
            self._keys.append(key)  # recent keys, until compaction or overflow
            self._revisions.append(main)
            if len(self._keys) > self._capacity:
                self._make_room()

    def add_all(self, keys: list[bytes], main: int) -> None:
        """Append several keys with the same revision."""
        if main > self.complete_after:
            self._keys += keys
            self._revisions.extend([main] * len(keys))
            if len(self._keys) > self._capacity:
                self._make_room()

    def _make_room(self) -> None:
        length_max = _LENGTH_PER_ITEM * step_items()
        self._capacity = max(step_items(), min(len(self._index) // 4, length_max))
        if len(self._keys) > self._capacity:
            self.forget(self._revisions[-self._capacity // 2])

    def forget(self, main: int) -> None:
        """Drop the elements up to and including a revision."""
        if main > self.complete_after:
            self.complete_after = main
            count = bisect_right(self._revisions, main)
            self._keys, self._revisions = self._keys[count:], self._revisions[count:]

    def length_after(self, main: int) -> int:
        """Return the number of elements with a revision above `main`."""
        return len(self._keys) - bisect_right(self._revisions, main)

    def count_after(self, main: int, start: bytes, end: bytes | None) -> int:
        """Count the elements with a revision above `main` and a key in [start, end)."""
        keys = self._keys[bisect_right(self._revisions, main) :]
        if end is None:
            return len([key for key in keys if start <= key])
        return len([key for key in keys if start <= key < end])
