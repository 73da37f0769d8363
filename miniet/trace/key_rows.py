"""Divide amounts by key among a few names, as the rows of a table.

The keys form a tree of the prefixes that they share. From the leaves up, a name gets a
row if it has a large part of any column; otherwise its amounts go to its parent.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median
from typing import TypeVar

from miniet.trace.key_tally import Kind, Name
from miniet.trace.key_tree import SEPARATORS, Entry, Node, key_tree

_Label = TypeVar("_Label")

MAIN_SHARE = 0.8
"""The main rows of a column together have this share of it."""
SIMILAR_SHARE = 2 / 3
"""A sentence that names a row leaves out none with more than this share of its size."""
_LARGE_SHARE = 0.05
_OUTLIER_SHARE, _OUTLIER_FACTOR = 0.15, 4
"""One of a series, like `node-7`, needs this share, and this multiple of the rest."""
_SERIES_KEYS = 6
"""This many keys with one prefix are a series, even without numbers."""
_COUNT_TOTAL_MIN = 100
"""A smaller total counts as this, or each of a few keys would get a row."""
_ID = re.compile(rb"[-a-fA-F]*\d[-\da-fA-F]*|[^ -~]+")


@dataclass(slots=True)
class KeyRow:
    """A key or a prefix, without what a longer name has."""

    name: Name | None
    """None for all that has no other row."""
    amounts: list[int]
    uncertain: set[int] = field(default_factory=set)
    """The columns in which merged keys may have counted for the wrong row."""
    is_rest: bool = False
    """Whether some keys with this prefix are in other rows."""


@dataclass(slots=True)
class RowPart:
    """The amounts that `divide` has assigned to one row."""

    amounts: list[tuple[Name, int]] = field(default_factory=list)
    is_uncertain: bool = False
    """Whether merged keys may have counted for the wrong row."""

    @property
    def total(self) -> int:
        """The sum of the amounts."""
        return sum(amount for _, amount in self.amounts)


def key_rows(
    columns: Sequence[Iterable[tuple[Name, int]]],
    stored: Collection[int] = (),
    counts: Collection[int] = (),
) -> list[KeyRow]:
    """Return the rows, those with the largest shares first; each amount is in one.

    Args:
        stored: the columns of what remains. In them, a key stands out from its series
            only if several others remain, too.
        counts: the columns that count keys.
    """
    entries = [
        (name, column, amount)
        for column, amounts in enumerate(columns)
        for name, amount in amounts
        if amount
    ]
    return _Table(entries, len(columns), stored, counts).rows(key_tree(entries))


def divide(
    rows: Sequence[KeyRow], amounts: Iterable[tuple[Name, int]]
) -> list[RowPart]:
    """Divide further amounts among finished rows, by the longest name that matches."""
    names = sorted(
        (row.name for row in rows if row.name), key=lambda n: (-len(n[0]), n)
    )
    parts = defaultdict[Name | None, RowPart](RowPart)
    for name, amount in amounts:
        owner = next((each for each in names if _covers(each, name)), None)
        parts[owner].amounts.append((name, amount))
        if name[1] == Kind.MERGED:
            for row in _under(name[0], rows):
                if row.name != owner:
                    parts[owner].is_uncertain = parts[row.name].is_uncertain = True
    return [parts[row.name] for row in rows]


def largest(amounts: Mapping[_Label, int]) -> list[_Label]:
    """Return the fewest rows that have most of the total, and any of similar size."""
    labels, missing, smallest = [], MAIN_SHARE * sum(amounts.values()), 0
    for label in sorted(amounts, key=amounts.__getitem__, reverse=True):
        if missing > 0:
            smallest = amounts[label]
            missing -= smallest
        if amounts[label] > SIMILAR_SHARE * smallest:
            labels.append(label)
    return labels


def _covers(row: Name, name: Name) -> bool:
    # The row "all keys" counts ranges over the whole key space, not single keys.
    is_prefix = row[1] != Kind.KEY and row[0] != b""
    return name[0].startswith(row[0]) if is_prefix else name == row


class _Table:
    """Chooses the nodes of a tree that get a row."""

    def __init__(
        self,
        entries: list[Entry],
        width: int,
        stored: Collection[int],
        counts: Collection[int],
    ) -> None:
        self._width, self._stored = width, stored
        self._totals = [total or 1 for total in self._sums(entries)]
        for column in counts:
            self._totals[column] = max(self._totals[column], _COUNT_TOTAL_MIN)
        self._chosen: dict[Name | None, list[Entry]] = {}

    def rows(self, root: Node) -> list[KeyRow]:
        """Return the rows of a tree."""
        rest = self._choose_below(root, has_keys=True)
        if self._is_large(everything := [e for e in rest if e[0] == root.name]):
            self._chosen[root.name] = everything
            rest = [entry for entry in rest if entry[0] != root.name]
        if rest:
            self._chosen[None] = rest
        rows = [KeyRow(name, self._sums(found)) for name, found in self._chosen.items()]
        for row in rows:
            others = [other for other in rows if other is not row]
            self._mark_merged(row, others)
            if row.name and row.name != root.name and row.name[1] == Kind.PREFIX:
                row.is_rest = bool(_under(row.name[0], others))
        return sorted(rows, key=lambda r: (not r.name, -sum(self._shares(r.amounts))))

    def _mark_merged(self, row: KeyRow, others: list[KeyRow]) -> None:
        """Mark the cells between which a row's merged keys cannot be divided."""
        for (prefix, kind), column, _ in self._chosen[row.name]:
            if kind == Kind.MERGED:
                for other in _under(prefix, others):
                    row.uncertain.add(column)
                    other.uncertain.add(column)

    def _choose_below(self, node: Node, has_keys: bool) -> list[Entry]:
        """Give rows to a node's descendants, and return the entries that remain.

        Args:
            has_keys: False inside a member of a series, whose single keys get no row.
        """
        rest = [*node.own]
        for series in _series(node):
            shares = [self._shares(self._sums(each.entries())) for each in series]
            for place, child in enumerate(series):
                is_key = child.name[1] == Kind.KEY
                is_apart = len(series) == 1 or self._is_outlier(shares, place, is_key)
                found = self._choose_below(child, has_keys and is_apart)
                is_named = has_keys if is_key else not _repeats(node, child)
                if is_apart and is_named and self._is_large(found):
                    self._chosen[child.name] = found
                else:
                    rest += found
        return rest

    def _is_outlier(self, shares: list[list[float]], place: int, is_key: bool) -> bool:
        for column, share in enumerate(shares[place]):
            if share >= _OUTLIER_SHARE:
                others = [each[column] for each in shares if each[column]]
                others.remove(share)
                if is_key and column in self._stored and len(others) < _SERIES_KEYS:
                    continue  # such as the last item of a queue
                if share >= _OUTLIER_FACTOR * median(others or [0]):
                    return True
        return False

    def _is_large(self, entries: list[Entry]) -> bool:
        return max(self._shares(self._sums(entries))) >= _LARGE_SHARE

    def _shares(self, amounts: list[int]) -> list[float]:
        return [n / total for n, total in zip(amounts, self._totals, strict=True)]

    def _sums(self, entries: list[Entry]) -> list[int]:
        sums = [0] * self._width
        for _, column, amount in entries:
            sums[column] += amount
        return sums


def _under(prefix: bytes, rows: Sequence[KeyRow]) -> list[KeyRow]:
    return [row for row in rows if row.name and row.name[0].startswith(prefix)]


def _series(node: Node) -> Iterable[list[Node]]:
    """Group the children whose names differ only in their IDs."""
    prefix, children = node.name[0], node.children
    if not prefix:  # no name could stand for a series
        return [[child] for child in children]
    has_many_keys = sum(c.name[1] == Kind.KEY for c in children) >= _SERIES_KEYS
    series = defaultdict[Name, list[Node]](list)
    for child in children:
        name, kind = child.name
        is_one_of_many = has_many_keys and kind == Kind.KEY
        pattern = b"" if is_one_of_many else _ID.sub(b"0", name[len(prefix) :])
        series[pattern, kind].append(child)
    return series.values()


def _repeats(parent: Node, child: Node) -> bool:
    """Return whether a child, such as `/pods/pod-`, is just its parent `/pods/`."""
    prefix = parent.name[0]
    is_directory = len(prefix) > 1 and prefix[-1] in SEPARATORS
    return (
        is_directory
        and len(parent.children) == 1
        and prefix[-1] not in child.name[0][len(prefix) :]
    )
