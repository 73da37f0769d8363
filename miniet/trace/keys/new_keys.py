"""`NewKeys`: count the keys that were created during a trace, by name and over time.

A name is a key or a prefix. Each creation adds 1 to its name in the current time
interval, and each deletion subtracts 1. Nothing is sampled. To bound the memory,
similar names are merged into their prefix, and the intervals double in length as the
trace goes on.

Under tracemalloc, each allocation is slow: creating a `_Group` for every key would make
a bulk load take 40% longer. Keys therefore wait in `_pending` and `_ended`, and are
grouped in batches.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from random import Random

from miniet.common.units import KIB
from miniet.memory.prefixes import PREFIX_BYTES_MAX
from miniet.mvcc.key_index import KeyIndex
from miniet.trace.keys.key_tally import (
    KeyTally,
    Kind,
    Name,
    common_name,
    items_at,
    own_copy,
    range_name,
    similar_keys,
)

_PENDING_MAX = 2500
_GROUP_COUNT, _GROUPS_MAX = 128, 512
"""Limits on the number of `_Group`s. Grouping the pending keys yields about
`_GROUP_COUNT` groups, and so does merging the existing groups. A merge runs each time
`_GROUPS_MAX` groups have been added."""
_LARGE_BYTES = 4 * KIB
"""If a put of at least this size creates a key, the key gets a `_Group` immediately,
which records the size. When groups are merged, the sizes keep a prefix with large
values from being merged with others."""
_BATCH_GROUP_COUNT = 16
"""When keys from before the trace are deleted together, they are counted under about
this many prefixes."""
_INTERVALS_MAX = 80
_FIRST_INTERVAL_S = 0.002
_JITTER = 0.8
"""Interval lengths vary randomly by up to this fraction. With equal intervals, a
periodic load can look like a leak, because each reading falls a little later in the
load's period."""

_NEVER = -1

Points = list[tuple[float, int]]
"""(time in seconds, number of keys from then on), in time order."""


@dataclass(slots=True)
class _Group:
    """Counts of the new keys under one name, which is a key or a prefix."""

    live_count: int = 0
    large_bytes: int = 0
    """Total size of the puts that created these keys, counting only puts of at least
    `_LARGE_BYTES`."""
    recent_count: int = 0
    """Number of keys created. It is halved each time that groups are merged, so that
    recent keys weigh more."""
    changes: dict[int, int] = field(default_factory=dict)
    """The change of `live_count` in each time interval, by interval number."""

    def change(self, interval: int, count: int) -> None:
        self.live_count += count
        self.changes[interval] = self.changes.get(interval, 0) + count

    def absorb(self, other: _Group) -> None:
        self.large_bytes += other.large_bytes
        self.recent_count += other.recent_count
        for interval, count in other.changes.items():
            self.change(interval, count)


class NewKeys:
    """Counts a traced store's new keys. Call `advance` before each request.

    It implements `KeyObserver`.

    older_deleted: a tally of the deleted keys that existed before the trace.
    """

    def __init__(self) -> None:
        self.older_deleted = KeyTally()
        # Live new keys that are not yet grouped, each with the interval of its
        # creation. The keys are the keyIndex's own objects, not copies.
        self._pending: dict[bytes, int] = {}
        # (copy of the key, creation interval, deletion interval) for keys that were
        # deleted while pending.
        self._ended: list[tuple[bytes, int, int]] = []
        self._groups = defaultdict[Name, _Group](_Group)
        self._count_max = _GROUPS_MAX
        # Lengths of the merged prefixes, longest first.
        self._prefix_lengths: list[int] = []
        self._first_revision = 0  # revision of the first creation; 0 until then
        self._interval_s, self._random = _FIRST_INTERVAL_S, Random(0)
        self._interval, self._interval_end_s = 0, _FIRST_INTERVAL_S
        # Time of the last request in each interval that has a request.
        self._times_s = {0: 0.0}

    def advance(self, time_s: float) -> None:
        """Set the time of the changes that follow."""
        while time_s >= self._interval_end_s:
            self._interval += 1
            if self._interval == _INTERVALS_MAX:
                self._double_intervals()
            factor = self._random.uniform(1 - _JITTER, 1 + _JITTER)
            self._interval_end_s += factor * self._interval_s
        self._times_s[self._interval] = time_s

    def on_create(self, key: bytes, revision: int, size_bytes: int) -> None:
        """Count a key that did not exist before this put."""
        self._first_revision = self._first_revision or revision
        if size_bytes < _LARGE_BYTES:
            self._pending[key] = self._interval
            if len(self._pending) + len(self._ended) >= _PENDING_MAX:
                self._group_pending(_GROUP_COUNT)
        else:
            group = self._groups[range_name(key)]
            group.change(self._interval, 1)
            group.large_bytes += size_bytes
            group.recent_count += 1
        if len(self._groups) >= self._count_max:
            self._merge()

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        """Count keys that are about to be deleted."""
        older = []
        for entry in entries:
            if (created := self._pending.pop(entry.key, None)) is not None:
                key = own_copy(entry.key[: PREFIX_BYTES_MAX + 1])
                self._ended.append((key, created, self._interval))
            elif 0 < self._first_revision <= entry.created_main:
                self._subtract(entry.key)
            else:
                older.append(entry.key)
        if older:
            older.sort()
            for places in similar_keys(older, (), _BATCH_GROUP_COUNT):
                self.older_deleted.add(_name_of(older, places), len(places))

    def on_clear(self) -> None:
        """Reset the counts to zero. Keys from a leader's snapshot are not new keys."""
        self._first_revision = 0
        self._group_pending(_GROUP_COUNT)
        for group in self._groups.values():
            group.change(self._interval, -group.live_count)

    def finish(self) -> None:
        """Count the pending keys; call this before `counts` and `points`."""
        if self._prefix_lengths:
            # Merge the newest keys into prefixes, as the earlier keys were. Otherwise a
            # rarely used prefix would be visible only among the newest keys, and would
            # appear to grow only at the end.
            self._group_pending(_GROUP_COUNT)
            self._merge()
        else:
            self._group_pending(_GROUPS_MAX)

    def counts(self) -> list[tuple[Name, int]]:
        """Return each key or prefix, with the number of its new keys still live."""
        return [(name, group.live_count) for name, group in self._groups.items()]

    def mean_counts(self) -> list[tuple[Name, float]]:
        """Return each name's mean live keys, over the intervals that had a request."""
        count = len(self._times_s)
        lasting = {interval: 1 - n / count for n, interval in enumerate(self._times_s)}
        return [
            (name, sum(change * lasting[n] for n, change in group.changes.items()))
            for name, group in self._groups.items()
        ]

    def points(self, names: Iterable[Name], end_s: float) -> Points:
        """Return the number of live keys of these names after each interval."""
        changes = Counter[int]()
        for name in names:
            changes.update(self._groups[name].changes)
        counts = accumulate(changes[interval] for interval in self._times_s)
        points = zip(self._times_s.values(), counts, strict=True)
        return [(0.0, 0), *points, (end_s, changes.total())]

    def _subtract(self, key: bytes) -> None:
        """Record the deletion of a new key that has already been grouped.

        Subtract 1 from the group with the longest matching name that still has live
        keys.
        """
        group = self._groups.get(range_name(key))
        for length in self._prefix_lengths:
            if group and group.live_count:
                break
            group = self._groups.get((key[:length], Kind.MERGED))
        if group:
            group.change(self._interval, -1)

    def _double_intervals(self) -> None:
        self._interval //= 2
        self._interval_s *= 2
        self._times_s = {n // 2: time_s for n, time_s in self._times_s.items()}
        for key in self._pending:
            self._pending[key] //= 2
        for place, (key, created, deleted) in enumerate(self._ended):
            self._ended[place] = key, created // 2, deleted // 2
        for group in self._groups.values():
            changes, group.changes, group.live_count = group.changes, {}, 0
            for interval, count in changes.items():
                group.change(interval // 2, count)

    def _group_pending(self, name_count: int) -> None:
        lives = self._ended + [(key, n, _NEVER) for key, n in self._pending.items()]
        lives.sort()
        keys = [key for key, _, _ in lives]
        weights = [[deleted == _NEVER for _, _, deleted in lives]]
        if self._ended:
            weights.append([True] * len(lives))
        self._pending, self._ended = {}, []
        for places in similar_keys(keys, weights, name_count):
            similar = items_at(lives, places)
            group = self._groups[_name_of(keys, places)]
            group.recent_count += len(similar)
            for _, created, deleted in similar:
                group.change(created, 1)
                if deleted != _NEVER:
                    group.change(deleted, -1)
        self._note_prefixes()

    def _merge(self) -> None:
        names = sorted(self._groups)
        groups = [self._groups[name] for name in names]
        weights = (
            [group.live_count for group in groups],
            [group.large_bytes for group in groups],
            [group.recent_count for group in groups],
        )
        self._groups.clear()
        for places in similar_keys([key for key, _ in names], weights, _GROUP_COUNT):
            name = common_name(names[places[0]], names[places[-1]])
            merged = self._groups.setdefault(name, groups[places[0]])
            for place in places:
                if groups[place] is not merged:
                    merged.absorb(groups[place])
        for group in self._groups.values():
            group.recent_count //= 2
        self._count_max = len(self._groups) + _GROUPS_MAX
        self._note_prefixes()

    def _note_prefixes(self) -> None:
        lengths = {len(prefix) for prefix, kind in self._groups if kind == Kind.MERGED}
        self._prefix_lengths = sorted(lengths, reverse=True)


def _name_of(keys: Sequence[bytes], places: Sequence[int]) -> Name:
    return common_name(range_name(keys[places[0]]), range_name(keys[places[-1]]))
