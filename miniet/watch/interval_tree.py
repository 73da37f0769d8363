"""`IntervalTree`: a treap that finds all ranges which contain a key.

Ranges are half-open, `[begin, end)`; `end` None means that the range has no end. The
nodes are a search tree by (begin, end) and a heap by a random priority, which keeps the
tree balanced on average, whatever the order of insertion. Every node also stores the
greatest end in its subtree, so that a search can skip subtrees that end before the key:

    [a, z)  greatest end: none          a search for "m" looks at [a, z),
      |-- [a, c)  greatest end: d       skips the left subtree (it ends at d),
      |     `-- [b, d)                  and goes right, as [k, -) begins before m
      `-- [k, -)

A treap needs only two short operations (split and join), where the red-black tree of
etcd needs rotations; both cost the same.
Source: etcd v3.4.9 pkg/adt/interval_tree.go (red-black, same augmentation).
"""

from collections.abc import Iterator
from random import Random

from miniet.errors import InvariantError


class _Node[Value]:
    __slots__ = (
        "begin",
        "end",
        "end_max",
        "left",
        "priority",
        "right",
        "value",
    )

    def __init__(
        self, begin: bytes, end: bytes | None, value: Value, priority: float
    ) -> None:
        self.begin = begin
        self.end = end
        self.value = value
        # Invariant: no node in this subtree has a greater priority.
        self.priority = priority
        # The greatest end in this subtree; None if a range in it has no end.
        self.end_max = end
        self.left: _Node[Value] | None = None
        self.right: _Node[Value] | None = None

    def sorts_before(self, begin: bytes, end: bytes | None) -> bool:
        """Return whether this range sorts before [begin, end); no end sorts last."""
        if self.begin != begin:
            return self.begin < begin
        return self.end is not None and (end is None or self.end < end)

    def renew_end_max(self) -> None:
        """Recompute `end_max` from this node and its two children."""
        greatest = self.end
        for child in (self.left, self.right):
            if greatest is None:
                break
            if child is not None:
                end = child.end_max
                greatest = None if end is None else max(greatest, end)
        self.end_max = greatest


class IntervalTree[Value]:
    """A map from ranges to values that finds all ranges which contain a key.

    Memory: one node with seven fields per distinct range; `begin` and `end` are kept,
    not copied. In the costs below, n is the number of ranges and m is the number of
    ranges found.
    """

    __slots__ = ("_rng", "_root", "_size")

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._root: _Node[Value] | None = None
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __repr__(self) -> str:
        return f"IntervalTree({self._size} ranges)"

    def __iter__(self) -> Iterator[tuple[bytes, bytes | None, Value]]:
        """Yield (begin, end, value), sorted by begin, then end; no end sorts last."""
        for node in _in_order(self._root):
            yield node.begin, node.end, node.value

    def get(self, begin: bytes, end: bytes | None) -> Value | None:
        """Return the value of exactly this range, or None. Cost: O(log n)."""
        node = self._find(begin, end)
        return None if node is None else node.value

    def replace(self, begin: bytes, end: bytes | None, value: Value) -> None:
        """Change the value of a range that is in the tree. Cost: O(log n)."""
        node = self._find(begin, end)
        if node is None:
            raise _no_such_range(begin, end)
        node.value = value

    def insert(self, begin: bytes, end: bytes | None, value: Value) -> None:
        """Add a range that is not in the tree, `begin` < `end`. Cost: O(log n)."""
        node = _Node(begin, end, value, self._rng.random())
        self._root = _insert(self._root, node)
        self._size += 1

    def remove(self, begin: bytes, end: bytes | None) -> None:
        """Remove a range that is in the tree. Cost: O(log n)."""
        self._root = _remove(self._root, begin, end)
        self._size -= 1

    def values_at(self, key: bytes) -> list[Value]:
        """Return the values of all ranges that contain `key`.

        Their order depends on the shape of the tree.
        Cost: O(log n + m) if ranges do not partly overlap, for example prefixes.
        """
        found: list[Value] = []
        later: list[_Node[Value]] = []
        node = self._root
        while True:
            if node is None or (node.end_max is not None and node.end_max <= key):
                if not later:
                    return found
                node = later.pop()
            elif node.begin > key:
                node = node.left
            else:
                if node.end is None or key < node.end:
                    found.append(node.value)
                if node.right is not None:
                    later.append(node.right)
                node = node.left

    def _find(self, begin: bytes, end: bytes | None) -> _Node[Value] | None:
        node = self._root
        while node is not None and (node.begin != begin or node.end != end):
            node = node.right if node.sorts_before(begin, end) else node.left
        return node


def _in_order[Value](root: _Node[Value] | None) -> Iterator[_Node[Value]]:
    above: list[_Node[Value]] = []
    node = root
    while above or node is not None:
        while node is not None:
            above.append(node)
            node = node.left
        node = above.pop()
        yield node
        node = node.right


def _insert[Value](node: _Node[Value] | None, new: _Node[Value]) -> _Node[Value]:
    if node is None:
        return new
    if new.priority > node.priority:
        new.left, new.right = _split(node, new)
        new.renew_end_max()
        return new
    if node.sorts_before(new.begin, new.end):
        node.right = _insert(node.right, new)
    else:
        node.left = _insert(node.left, new)
    node.renew_end_max()
    return node


def _split[Value](
    node: _Node[Value] | None, at: _Node[Value]
) -> tuple[_Node[Value] | None, _Node[Value] | None]:
    """Split a subtree into the ranges before `at` and the ranges after it."""
    if node is None:
        return None, None
    if node.sorts_before(at.begin, at.end):
        node.right, after = _split(node.right, at)
        node.renew_end_max()
        return node, after
    before, node.left = _split(node.left, at)
    node.renew_end_max()
    return before, node


def _remove[Value](
    node: _Node[Value] | None, begin: bytes, end: bytes | None
) -> _Node[Value] | None:
    if node is None:
        raise _no_such_range(begin, end)
    if node.begin == begin and node.end == end:
        return _join(node.left, node.right)
    if node.sorts_before(begin, end):
        node.right = _remove(node.right, begin, end)
    else:
        node.left = _remove(node.left, begin, end)
    node.renew_end_max()
    return node


def _no_such_range(begin: bytes, end: bytes | None) -> InvariantError:
    return InvariantError(f"the interval tree has no range from {begin!r} to {end!r}")


def _join[Value](
    before: _Node[Value] | None, after: _Node[Value] | None
) -> _Node[Value] | None:
    """Join two subtrees; all ranges of `before` must sort before those of `after`."""
    if before is None or after is None:
        return before or after
    if before.priority > after.priority:
        before.right = _join(before.right, after)
        before.renew_end_max()
        return before
    after.left = _join(before, after.left)
    after.renew_end_max()
    return after
