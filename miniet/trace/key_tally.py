"""`KeyTally`: find the keys or prefixes behind an amount, in bounded memory."""

import re
from collections import defaultdict
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter

from miniet.memory.prefixes import PREFIX_BYTES_MAX

_ROWS_MAX = 512
_KEY, _PREFIX = b".", b"*"
"""The last byte of a row's name."""
_PARENT = re.compile(rb"(?s).*(?:[/:.|#](?=[^/:.|#])|[A-Za-z]{3}(?:[-_](?=.)|(?=\d)))")
"""A prefix ends with a separator, or with a word: `/a/`, `job-`, `key` of `key7`."""
_NAMED_SHARE = 0.15
"""A key or prefix with less of the total is not named."""


@dataclass(frozen=True, slots=True)
class Source:
    """A key, or all keys with a prefix, and what was added for it."""

    name: bytes
    is_prefix: bool
    count: int
    amount: int
    is_complete: bool = True
    """False if some additions may have been counted only for a shorter prefix."""

    @property
    def label(self) -> bytes:
        """The key, or the prefix and `*`."""
        return self.name + _PREFIX * self.is_prefix


class KeyTally:
    """Counts single keys. When it is full, it merges the smallest into their prefixes.

    It keeps only its own copies of keys, so it is in no row of a trace.
    """

    def __init__(self) -> None:
        # The amount, the count, and whether the row is older than the first merge.
        self._rows: dict[bytes, tuple[int, int, bool]] = {}
        self._new_row = 0, 0, True

    @property
    def total(self) -> int:
        """The sum of all amounts."""
        return sum(map(itemgetter(0), self._rows.values()))

    @property
    def count(self) -> int:
        """The sum of all uses."""
        return sum(map(itemgetter(1), self._rows.values()))

    def add(self, key: bytes, amount: int = 1, count: int = 1) -> None:
        """Add to the amount and the number of uses of a key."""
        suffix = _PREFIX if len(key) > PREFIX_BYTES_MAX else _KEY
        self._add_row(key[:PREFIX_BYTES_MAX] + suffix, amount, count)
        if len(self._rows) > _ROWS_MAX:
            self._merge()

    def update(self, other: "KeyTally") -> None:
        """Add all counts of another tally."""
        for name, (amount, count, _) in other._rows.items():
            self._add_row(name, amount, count)
        for name, (amount, count, is_old) in self._rows.items():
            is_old &= other._rows.get(name, other._new_row)[2]
            self._rows[name] = amount, count, is_old
        self._new_row = min(self._new_row, other._new_row)
        if len(self._rows) > _ROWS_MAX:
            self._merge()

    def sources(self, count: int = 3) -> list[Source]:
        """Return the few longest names that have most of the total, largest first."""
        below = defaultdict[bytes, set[bytes]](set)
        for name in self._rows:
            while name != _PREFIX and name not in below[_parent(name)]:
                below[_parent(name)].add(name)
                name = _parent(name)
        return self._narrow(_PREFIX, below, count, self.total, is_complete=True)[1]

    def _narrow(
        self,
        name: bytes,
        below: dict[bytes, set[bytes]],
        most: int,
        total: int,
        is_complete: bool,
    ) -> tuple[Source, list[Source]]:
        """Return all that is under a name, and the `most` names that stand for it."""
        amount, count, is_old = self._rows.get(name, (0, 0, False))
        is_unmerged, parts = is_complete and name not in self._rows, list[Source]()
        for each in below[name]:
            whole, named = self._narrow(each, below, most, total, is_unmerged)
            amount, count = amount + whole.amount, count + whole.count
            parts += named
        is_prefix = name.endswith(_PREFIX)
        whole = Source(name[:-1], is_prefix, count, amount, is_complete or is_old)
        if amount < max(_NAMED_SHARE * total, 1):
            return whole, []
        parts = sorted(parts, key=lambda part: (-part.amount, part.name))[:most]
        amounts = [part.amount for part in parts] or [0]
        stand_out = sum(amounts) >= 0.9 * amount or 2 * amounts[0] >= total
        return whole, parts if stand_out or name in (b"*", b"/*") else [whole]

    def _add_row(self, name: bytes, amount: int, count: int) -> None:
        total, uses, is_old = self._rows.get(name, self._new_row)
        self._rows[name] = total + amount, uses + count, is_old

    def _merge(self) -> None:
        rows, self._new_row = self._rows, (0, 0, False)
        while len(rows) > _ROWS_MAX * 3 // 4:
            smallest = sorted(rows, key=rows.__getitem__)[: -_ROWS_MAX // 8]
            # Skip the shortest names: merging a prefix loses its exact count.
            names = sorted(smallest, key=len)[_ROWS_MAX // 8 :]
            for parent, group in groupby(names, _parent):
                amounts, counts, _ = zip(*map(rows.pop, group), strict=True)
                self._add_row(parent, sum(amounts), sum(counts))


def range_name(key: bytes, range_end: bytes) -> bytes:
    """Return a key, or a prefix and `*`; a later page of a prefix has the same name."""
    if not range_end:
        return bytes(memoryview(key)[: PREFIX_BYTES_MAX + 1])  # a copy
    last = (range_end[:-1] + bytes([max(range_end[-1] - 1, 0)])).rstrip(b"\0")
    prefix = last[:PREFIX_BYTES_MAX]
    while not key.startswith(prefix):
        prefix = prefix[:-1]
    return prefix + _PREFIX


def _parent(name: bytes) -> bytes:
    found = _PARENT.match(name, 0, len(name) - 1)
    return found[0] + _PREFIX if found else _PREFIX
