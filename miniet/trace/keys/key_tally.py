"""`KeyTally`: add up amounts by key, in bounded memory."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import takewhile
from operator import eq, itemgetter

from miniet.memory.prefixes import PREFIX_BYTES_MAX

_RECENT_MAX = 512
_GROUP_COUNT = 96
_HEAVY_SHARE = 0.04
_AMOUNT, _COUNT = itemgetter(0), itemgetter(1)


class Kind(IntEnum):
    """Whether a `Name` is a single key, a requested prefix, or merged keys."""

    KEY = 0
    PREFIX = 1
    """All keys with this prefix, as selected by one request."""
    MERGED = 2
    """Some keys with this prefix, which were merged and are no longer known
    individually."""


Name = tuple[bytes, Kind]


class KeyTally:
    """Sums amounts by key. When full, it merges similar keys into their prefix."""

    def __init__(self) -> None:
        # Both dicts map a key or prefix to (amount, number of uses). `_older` has the
        # result of the last `_merge`, and `_recent` has what was added since.
        self._older: dict[Name, tuple[int, int]] = {}
        self._recent: dict[Name, tuple[int, int]] = {}

    @property
    def total(self) -> int:
        """The sum of all amounts."""
        return sum(amount for _, amount in self.amounts())

    def amounts(self) -> list[tuple[Name, int]]:
        """Return (key or prefix, amount) pairs; add up those with equal names."""
        return [(name, amount) for name, (amount, _) in self._items()]

    def counts(self) -> list[tuple[Name, int]]:
        """Return (key or prefix, uses) pairs; add up those with equal names."""
        return [(name, count) for name, (_, count) in self._items()]

    def add(self, name: Name, amount: int = 1, count: int = 1) -> None:
        """Add `amount` to the total of a key or prefix, and `count` to its uses."""
        total, uses = self._recent.get(name, (0, 0))
        self._recent[name] = total + amount, uses + count
        if len(self._recent) >= _RECENT_MAX:
            self._merge()

    def _items(self) -> list[tuple[Name, tuple[int, int]]]:
        return [*self._older.items(), *self._recent.items()]

    def _merge(self) -> None:
        names = sorted(self._older | self._recent)
        keys = [key for key, _ in names]
        # Weigh the uses since the last merge separately from older ones. Otherwise a
        # key that only recently became hot would be merged into its prefix.
        older = [self._older.get(name, (0, 0)) for name in names]
        recent = [self._recent.get(name, (0, 0)) for name in names]
        weights = [[row[n] for row in rows] for n in (0, 1) for rows in (older, recent)]
        self._older, self._recent = {}, {}
        for group in similar_keys(keys, weights, _GROUP_COUNT):
            # If all names in the group have the same bytes, such as the key `/a` and
            # the prefix `/a`, do not merge them.
            is_one_key = keys[group[0]] == keys[group[-1]]
            for places in [[n] for n in group] if is_one_key else [group]:
                name = common_name(names[places[0]], names[places[-1]])
                amount, count = self._older.get(name, (0, 0))
                rows = items_at(older, places) + items_at(recent, places)
                amount += sum(map(_AMOUNT, rows))
                count += sum(map(_COUNT, rows))
                self._older[name] = amount, count


def similar_keys(
    keys: Sequence[bytes], weights: Iterable[Sequence[int]], count: int
) -> Iterator[Sequence[int]]:
    """Divide sorted keys into about `count` groups; yield each group's indexes.

    The keys are split recursively into *branches*, at the first byte in which they
    differ. The `count` groups are divided equally among the branches, whatever their
    sizes, so a rare prefix stays separate from a busy one. If there are more branches
    than groups left, as with IDs, the branches share one group.

    Args:
        weights: lists with one number per key, such as its bytes. A branch with a large
            share of any list's total always stays separate.
    """
    # Allocations are slow under tracemalloc, so sum slices instead of building prefix
    # sums.
    limits = [(each, _HEAVY_SHARE * sum(each)) for each in weights]

    def is_heavy(part: range) -> bool:
        return any(sum(each[part.start : part.stop]) > limit for each, limit in limits)

    pending = [(range(len(keys)), count)] if keys else []
    while pending:
        whole, count = pending.pop()
        # Indexing a range allocates several integers, which is slow while tracing.
        is_one_key = keys[whole.start] == keys[whole.stop - 1]
        if is_one_key or not (count > 1 or is_heavy(whole)):
            yield whole
            continue
        parts = sorted(branches(keys, whole), key=len, reverse=True)
        if len(parts) > count:
            light: list[int] = []
            for part in parts:
                if is_heavy(part):
                    pending.append((part, 1))
                else:
                    light += part
            if light:
                yield sorted(light)
            continue
        # Divide the `count` groups among the branches, smallest branch first. A branch
        # needs at most one group per key, so a small one leaves more for the others.
        while parts:
            share = min(count // len(parts), len(parts[-1]))
            pending.append((parts.pop(), share))
            count -= share


def items_at[Item](items: list[Item], places: Sequence[int]) -> list[Item]:
    """Return the items of one group of `similar_keys`."""
    if isinstance(places, range):  # slicing avoids allocating an int per index
        return items[places.start : places.stop]
    return [items[place] for place in places]


def branches(keys: Sequence[bytes], whole: range) -> Iterator[range]:
    """Split a run of sorted keys by the first byte that they do not all share."""
    length = len(shared_prefix(keys[whole.start], keys[whole.stop - 1]))
    next_byte = itemgetter(slice(length, length + 1))
    start = whole.start
    while start < whole.stop:
        byte = next_byte(keys[start])
        stop = bisect_right(keys, byte, start, whole.stop, key=next_byte)
        yield range(start, stop)
        start = stop


def shared_prefix(first: bytes, second: bytes) -> bytes:
    """Return the longest common prefix of two keys."""
    return first[: sum(takewhile(bool, map(eq, first, second)))]


def common_name(first: Name, last: Name) -> Name:
    """Return a name that covers the sorted names from `first` to `last`."""
    return first if first == last else (shared_prefix(first[0], last[0]), Kind.MERGED)


def own_copy(key: bytes) -> bytes:
    """Copy a key, so that the trace does not keep the server's object alive.

    Otherwise the trace itself would add to the memory that it reports for the server.
    """
    return b"".join((key, b""))


def range_name(key: bytes, range_end: bytes = b"") -> Name:
    """Return the `Name` of a key or range.

    All requests of a paginated read of one prefix get the same name.
    """
    start = own_copy(key[:PREFIX_BYTES_MAX])
    if not range_end or range_end == key + b"\0":
        return start, Kind.KEY if len(key) <= PREFIX_BYTES_MAX else Kind.PREFIX
    last = range_end[:-1] + bytes([range_end[-1] - 1] if range_end[-1] else [])
    prefix = shared_prefix(start, last)
    return prefix, Kind.PREFIX if prefix or not last else Kind.MERGED
