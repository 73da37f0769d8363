"""`WatcherGroup`: finds the watchers of a key."""

from collections.abc import Collection, Iterator
from random import Random
from typing import Final

from miniet.errors import InvariantError
from miniet.watch.interval_tree import IntervalTree
from miniet.watch.watcher import Watcher

_FROM_KEY: Final = b"\x00"

Watchers = dict[Watcher, None]
"""An insertion-ordered set of watchers, so that results do not depend on hash order."""

Place = Watcher | Watchers
"""The watchers of one key or range: a single `Watcher`, or a set of several."""


class WatcherGroup:
    """Indexes single-key watchers in a dict, and range watchers in an interval tree.

    Memory: a dictionary entry (30 to 60 bytes) per watched key, and a tree node per
    watched range. A key or range with several watchers also has a dictionary of them
    (230 bytes or more). Keys and range ends are not copied.
    """

    __slots__ = ("_by_key", "_by_range", "_size")

    def __init__(self, rng: Random) -> None:
        self._by_key: dict[bytes, Place] = {}
        self._by_range: IntervalTree[Place] = IntervalTree(rng)
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[Watcher]:
        """Iterate over all watchers; do not change the group meanwhile."""
        for place in self._by_key.values():
            yield from watchers_in(place)
        for _, _, place in self._by_range:
            yield from watchers_in(place)

    def __repr__(self) -> str:
        return (
            f"WatcherGroup({self._size} watchers,"
            f" {len(self._by_key)} keys, {len(self._by_range)} ranges)"
        )

    @property
    def key_count(self) -> int:
        """Number of distinct single keys that are watched."""
        return len(self._by_key)

    def add(self, watcher: Watcher) -> None:
        """Add a new watcher. Cost: O(1) for a key, O(log ranges) for a range."""
        place = self._place_of(watcher)
        if isinstance(place, dict):
            place[watcher] = None
        elif not watcher.range_end:
            self._by_key[watcher.key] = _joined(place, watcher)
        elif place is None:
            self._by_range.insert(watcher.key, _end(watcher), watcher)
        else:
            both = _joined(place, watcher)
            self._by_range.replace(watcher.key, _end(watcher), both)
        self._size += 1

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher; it must be in the group. Cost: that of `add`."""
        place = self._place_of(watcher)
        if place is None or watcher not in watchers_in(place):
            raise InvariantError(f"{watcher!r} is not in {self!r}")
        self._size -= 1
        if isinstance(place, dict):
            del place[watcher]
            if place:
                return
        if watcher.range_end:
            self._by_range.remove(watcher.key, _end(watcher))
        else:
            del self._by_key[watcher.key]

    def watchers_of(self, key: bytes) -> Collection[Watcher]:
        """Return the watchers of `key`; use the result before the group changes.

        Cost: O(1) without ranges; O(log ranges + watchers found) with them.
        """
        place = self._by_key.get(key)
        exact = () if place is None else watchers_in(place)
        if not self._by_range:
            return exact
        found = list(exact)
        for place in self._by_range.values_at(key):
            found += watchers_in(place)
        return found

    def _place_of(self, watcher: Watcher) -> Place | None:
        """Return the watchers of the same key or range, or None if there are none."""
        if watcher.range_end:
            return self._by_range.get(watcher.key, _end(watcher))
        return self._by_key.get(watcher.key)


def watchers_in(place: Place) -> Collection[Watcher]:
    """Return the watchers in a `Place` as a collection, without copying them."""
    return (place,) if isinstance(place, Watcher) else place


def _joined(place: Watcher | None, watcher: Watcher) -> Place:
    """Return a `Place` with `watcher` added; a single watcher needs no dictionary."""
    return watcher if place is None else {place: None, watcher: None}


def _end(watcher: Watcher) -> bytes | None:
    return None if watcher.range_end == _FROM_KEY else watcher.range_end
