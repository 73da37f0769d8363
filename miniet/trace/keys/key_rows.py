"""Choose a few keys and prefixes as the rows of a table, and divide amounts among them.

Start at the root of the `key_tree`, and repeatedly descend to the largest child that
*stands out*: it has far more bytes or keys than its siblings. The key or prefix where
the descent ends gets a row. Then remove it from the tree, and repeat.

The root's children need not stand out if they all fit into the table.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from operator import sub, truediv
from statistics import median_low

from miniet.common.units import MIB
from miniet.trace.keys.key_tally import Kind, Name
from miniet.trace.keys.key_tree import SEPARATORS, Entry, KeyTreeNode, key_tree

Amounts = list[tuple[Name, int]]
_Column = Sequence[tuple[Name, float]]
_BYTES, _KEYS, _MEAN_KEYS = slice(-2), -2, -1
"""Indexes into a list of column sums: the byte columns, the final key count and the
mean key count."""

KEYS_MIN = 5
"""A prefix needs this many new keys to get a sparkline, or to get a table row for its
number of keys alone."""
NOTICED_BYTES = 2 * MIB
"""A size that is always reported, however large the other sizes are."""
_ROWS_MAX = 6
"""Maximum number of rows, including the row `other`."""
_ROW_SHARE = 0.1
"""A key or prefix qualifies for a table row if it has this fraction of the total of at
least one column."""
_MANY_SIBLINGS, _MEDIAN_FACTOR = 4, 3
"""The test for whether a node of the key tree is much larger than its siblings. In a
group of at least `_MANY_SIBLINGS` siblings, the node needs `_MEDIAN_FACTOR` times the
group's median."""
_FEW_SIBLINGS_SHARE = 0.4
"""In a group of fewer than `_MANY_SIBLINGS` siblings, a node of the key tree counts as
much larger than the others if it has this fraction of the group's total."""
_ALL_KEYS: Name = b"", Kind.PREFIX
"""The `Name` for requests that cover the whole key space. Its table row counts only
those requests. The row of any other prefix also counts requests for single keys that
have the prefix."""


@dataclass(slots=True)
class Cell:
    """The amounts of one row in one column."""

    amounts: Amounts = field(default_factory=list)
    is_uncertain: bool = False
    """Whether this cell's total may be wrong. Once keys are merged into a prefix, it
    can be unknown which row their amounts belong to."""

    @property
    def total(self) -> int:
        """The sum of the amounts."""
        return sum(amount for _, amount in self.amounts)


def table_names(
    sizes: Sequence[_Column], key_counts: _Column, mean_counts: _Column
) -> list[Name]:
    """Choose the rows of the table of keys.

    Start with the result of `choose_names`. If the table has room for more rows, add
    the branches of the prefix that all keys share.
    """
    names = choose_names(sizes, key_counts, mean_counts)
    finer = choose_names(sizes, key_counts, mean_counts, splits_shared_prefix=True)
    counted = (
        name for column in (*sizes, key_counts) for name, amount in column if amount
    )
    has_other = not all(any(covers(row, name) for row in names) for name in counted)
    return [*dict.fromkeys(names + finer)][: _ROWS_MAX - has_other]


def choose_names(
    sizes: Sequence[_Column],
    key_counts: _Column = (),
    mean_counts: _Column = (),
    *,
    splits_shared_prefix: bool = False,
) -> list[Name]:
    """Return up to `_ROWS_MAX` keys or prefixes that are large enough for a row.

    Args:
        sizes: the columns that hold bytes.
        key_counts, mean_counts: the number of keys at the end, and its mean over time.
        splits_shared_prefix: also treat the prefix that all keys share as a root, whose
            children need not stand out.
    """
    columns = [*sizes, key_counts, mean_counts]
    entries = [(name, c, n) for c, each in enumerate(columns) for name, n in each if n]
    root = key_tree([entry for entry in entries if entry[0] != _ALL_KEYS])
    root.children.append(
        KeyTreeNode(_ALL_KEYS, [e for e in entries if e[0] == _ALL_KEYS])
    )
    *totals, key_count, _ = _sums(entries, len(columns))
    # Treat each column's total as at least `least_bytes`. Otherwise a key could get a
    # row for a large share of a nearly empty column.
    least_bytes = min(max(totals) / 10, NOTICED_BYTES) or 1
    scales = [max(total, least_bytes) for total in totals]
    roots = {root.name}
    if splits_shared_prefix:
        roots.add(_shared_prefix(root, [*scales, KEYS_MIN / _ROW_SHARE, inf]))
    names: list[Name] = []
    while len(names) < _ROWS_MAX:
        # Keep a bulk load from hiding a small leak: a prefix also gets a row if it has
        # half of the keys that the rows chosen so far do not cover.
        keys_left = _sums(root.entries(), len(columns))[_KEYS]
        needed = max(min(_ROW_SHARE * key_count, keys_left / 2), KEYS_MIN)
        if not (name := _take(root, [*scales, needed / _ROW_SHARE, inf], roots)):
            break
        names.append(name)
    return names


def divide(names: Sequence[Name], amounts: Amounts) -> dict[Name | None, Cell]:
    """Assign each amount to the longest matching key or prefix in `names`.

    Amounts that match none of them are returned under None.
    """
    cells = {name: Cell() for name in (*names, None)}
    by_length = sorted(names, key=lambda name: (-len(name[0]), name))
    for name, amount in amounts:
        owner = next((row for row in by_length if covers(row, name)), None)
        cells[owner].amounts.append((name, amount))
        if name[1] == Kind.MERGED:
            for row in names:
                if row not in (owner, _ALL_KEYS) and row[0].startswith(name[0]):
                    cells[owner].is_uncertain = cells[row].is_uncertain = True
    return cells


def covers(row: Name, name: Name) -> bool:
    """Return whether the key or prefix `row` includes `name`."""
    is_prefix = row[1] != Kind.KEY and row != _ALL_KEYS
    return name[0].startswith(row[0]) if is_prefix else name == row


def _shared_prefix(node: KeyTreeNode, scales: list[float]) -> Name:
    """Return the longest prefix that nearly all keys under `node` share.

    Keys outside the prefix are ignored if together they are too small for a table row.
    """
    parts = [_sums(child.entries(), len(scales)) for child in node.children]
    totals = [*map(sum, zip(*parts, strict=True))]
    for child, sums in zip(node.children, parts, strict=True):
        if max(map(truediv, map(sub, totals, sums), scales)) < _ROW_SHARE:
            return _shared_prefix(child, scales)
    return node.name


def _take(root: KeyTreeNode, scales: list[float], roots: set[Name]) -> Name | None:
    """Choose the next table row, remove it from the tree, and return its name.

    Args:
        scales: for each column, the amount that counts as 100%.
        roots: the nodes whose children may get rows without being much larger than
            their siblings.
    """
    path = [root]
    while child := _largest_child(path[-1], scales, roots):
        path.append(child)
    if len(path) == 1:
        return None
    if _repeats(*path[-2:]):
        path.pop()
    node = path[-1]
    node.own, node.children = [], []
    return node.name


def _largest_child(
    node: KeyTreeNode, scales: list[float], roots: set[Name]
) -> KeyTreeNode | None:
    """Return the child with the largest share, among those that qualify for a row."""
    children = [child for child in node.children if child.entries()]
    siblings = [_sums(child.entries(), len(scales)) for child in children]
    shares = [max(map(truediv, sums, scales)) for sums in siblings]
    # If all children of a root fit into the table, a child may get a row without being
    # much larger than its siblings. The alternative, one row for the root, would only
    # repeat the totals.
    all_fit = node.name in roots and len(children) <= _ROWS_MAX
    for n in sorted(range(len(children)), key=lambda n: -shares[n]):
        if shares[n] >= _ROW_SHARE and (all_fit or _stands_out(siblings[n], siblings)):
            return children[n]
    return None


def _stands_out(sums: list[float], siblings: list[list[float]]) -> bool:
    """Return whether a node's `sums` are much larger than those of its siblings.

    Any of three measures is enough: the bytes of all columns together, the final number
    of keys, or the mean number of keys over time.

    Two rules avoid favoring the most recently written sibling, such as a tenant that
    wrote after the last compaction, or the newest items of a queue. The byte columns
    are not compared one by one. And the final number of keys is ignored if most
    siblings have no keys left.
    """

    def needed(amounts: list[float]) -> float:
        if len(amounts) >= _MANY_SIBLINGS:
            return _MEDIAN_FACTOR * median_low(amounts)
        return _FEW_SIBLINGS_SHARE * sum(amounts)

    return (
        sum(sums[_BYTES]) >= max(needed([sum(each[_BYTES]) for each in siblings]), 1)
        or sums[_KEYS] >= needed([each[_KEYS] for each in siblings]) >= KEYS_MIN
        or sums[_MEAN_KEYS] >= max(needed([each[_MEAN_KEYS] for each in siblings]), 1)
    )


def _sums(entries: Iterable[Entry], width: int) -> list[float]:
    sums = [0.0] * width
    for _, column, amount in entries:
        sums[column] += amount
    return sums


def _repeats(parent: KeyTreeNode, child: KeyTreeNode) -> bool:
    """Return whether a child such as `/pods/pod-` only repeats its parent `/pods/`."""
    (prefix, _), (name, kind) = parent.name, child.name
    is_directory = len(prefix) > 1 and prefix[-1] in SEPARATORS
    return (
        is_directory
        and len(parent.children) == 1
        and kind != Kind.KEY
        and prefix[-1] not in name[len(prefix) :]
    )
