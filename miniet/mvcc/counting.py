"""`RangeCounter`: counts the live keys of a range without visiting them.

Every page of a paginated list reports how many keys the whole range has. Visiting them
for each page would make the list quadratic.
"""

from collections.abc import Sized
from typing import Final

from sortedcontainers import SortedList

from miniet.common.steps import Steps
from miniet.mvcc.key_log import KeyLog

_LOGGED_PER_ITEM: Final = 16
"""Checking this many elements of a `KeyLog` takes as long as visiting one key."""


class RangeCounter:
    """Tracks key creations and deletions in an index, in order to count ranges.

    Bisection gives the total number of keys in a range and the number of deleted keys.
    To count at an earlier revision, the result is corrected with two logs, of recent
    creations and recent deletions.

    Args:
        keys: all keys of the index, live or deleted; the index updates the list.
        index: the index; its size determines the capacity of the logs.
    """

    __slots__ = ("_creations", "_deleted_keys", "_deletions", "_keys")

    def __init__(self, keys: SortedList[bytes], index: Sized) -> None:
        self._keys = keys
        self._deleted_keys: SortedList[bytes] = SortedList()
        self._creations = KeyLog(index)
        self._deletions = KeyLog(index)

    def created(self, key: bytes, main: int) -> None:
        """Record the creation of a new key."""
        self._creations.add(key, main)

    def deleted(self, keys: list[bytes], main: int) -> None:
        """Record the deletion of live keys."""
        self._deleted_keys.update(keys)
        self._deletions.add_all(keys, main)

    def recreated(self, key: bytes, main: int) -> None:
        """Record that a deleted key was put again."""
        self._deleted_keys.remove(key)
        self._creations.add(key, main)

    def removed(self, key: bytes) -> None:
        """Record that a compaction has removed a deleted key."""
        self._deleted_keys.remove(key)

    def forget(self, main: int) -> None:
        """Drop the logged creations and deletions up to revision `main`.

        Ranges can then no longer be counted at earlier revisions.
        """
        self._creations.forget(main)
        self._deletions.forget(main)

    def count_steps(
        self, start: bytes, end: bytes | None, at: int
    ) -> Steps[int | None]:
        """Count the keys in [start, end) that existed at main revision `at`.

        Returns:
            None if the logs do not reach back to `at`, or if a scan is cheaper.
        Cost: O(log keys + keys created or deleted after `at`).
        """
        created, deleted = self._creations, self._deletions
        if at < max(created.complete_after, deleted.complete_after):
            return None
        count = count_between(self._keys, start, end)
        logged = created.length_after(at) + deleted.length_after(at)
        if logged > count * _LOGGED_PER_ITEM:
            return None
        count -= count_between(self._deleted_keys, start, end)
        count -= created.count_after(at, start, end)
        count += deleted.count_after(at, start, end)
        yield 1 + logged // _LOGGED_PER_ITEM
        return count


def count_between(keys: SortedList[bytes], start: bytes, end: bytes | None) -> int:
    """Count the keys in [start, end); an `end` of None is unbounded."""
    first: int = keys.bisect_left(start)
    last: int = len(keys) if end is None else keys.bisect_left(end)
    return last - first
