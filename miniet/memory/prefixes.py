"""`PrefixTally`: count keys by prefix, in bounded memory for any set of keys.

A prefix is a directory in the key's name: `/registry/events/prod/web-1.17a` is counted
under `/registry/events/prod/`. The last path segment is never a prefix. A key without
directories is counted under its first word: `user:` for `user:1001`, and `key` for
`key000123`.

Prefixes form a tree. If directories are named after IDs (`<uuid>/state`), the tree
would grow with the number of keys. To prevent that, the tally *closes* the prefixes
with the most sub-prefixes, and counts all keys below a closed prefix together. So every
count is exact, but the sub-prefixes of a closed prefix are unknown.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, fields

PREFIXES_MAX = 50_000
"""Maximum number of prefixes that a tally counts separately. At about 400 bytes each,
they take 20 MB."""
DEPTH_MAX = 8
"""Maximum number of directory levels that become prefixes. Kubernetes uses at most
4."""
PREFIX_BYTES_MAX = 256
"""Maximum length of a prefix. Keys in a longer directory are counted under its
parent."""

_FIRST_WORD = re.compile(
    rb"(?!/?[0-9A-Fa-f]{8})/?[A-Za-z\x80-\xff]{0,64}[^0-9A-Za-z\x80-\xff]?", re.DOTALL
)
"""Matches the first word of a key, such as `user:` in `user:1001`. A key that starts
with a hash or a UUID does not match."""


@dataclass(slots=True, kw_only=True)
class PrefixCounts:
    """Counts and sizes of a prefix's keys. Callers increment the fields directly.

    Sizes are the bytes of keys and values, without the overhead of a store or a log.
    """

    key_count: int = 0
    """Number of live keys."""
    key_bytes: int = 0
    """Total length of the live keys."""
    value_bytes: int = 0
    """Total length of the current values."""
    leased_key_count: int = 0
    """Number of live keys that are attached to a lease."""
    deleted_key_count: int = 0
    """Number of deleted keys, which stay in the index until the next compaction."""
    deleted_key_bytes: int = 0
    """Total length of the deleted keys in the index."""
    old_revision_count: int = 0
    """Number of revisions in the history: overwritten values, deleted values and
    tombstones."""
    old_revision_bytes: int = 0
    """Total length of the keys and values in the history."""
    log_entry_count: int = 0
    """Number of puts and deletes of the prefix's keys in the raft log. Each operation
    of a txn is counted."""
    log_bytes: int = 0
    """Total length of the keys and values of the operations in the raft log."""
    index_array_bytes_min: int = 0
    index_array_bytes_max: int = 0
    """Bounds on `Counts.index_array_bytes` in a running etcd, without the compacted
    generations of re-created keys; 0 if unknown."""

    def add(self, other: PrefixCounts) -> None:
        """Add the counts of another prefix."""
        for name in _NAMES:
            setattr(self, name, getattr(self, name) + getattr(other, name))

    @property
    def payload_bytes(self) -> int:
        """Client data that is still stored: keys, values, history and raft log."""
        return (
            self.key_bytes + self.value_bytes + self.old_revision_bytes + self.log_bytes
        )


_NAMES = tuple(spec.name for spec in fields(PrefixCounts))


class PrefixNode:
    """A prefix, the counts of the keys directly in it, and the prefixes below it."""

    __slots__ = ("below", "counts", "prefix")

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.counts = PrefixCounts()
        self.below: dict[bytes, PrefixNode] | None = {}
        """Child nodes by prefix. None once the node is closed: its children were merged
        into `counts` to bound memory, and it gets no new ones."""

    def walk(self) -> Iterator[PrefixNode]:
        """Yield this node and all below it, parents first."""
        yield self
        for node in (self.below or {}).values():
            yield from node.walk()

    def total(self) -> PrefixCounts:
        """Return the sum of this node and all below it."""
        total = PrefixCounts()
        for node in self.walk():
            total.add(node.counts)
        return total


class PrefixTally:
    """Maps each key to the `PrefixCounts` of its prefix.

    Use it as `tally.row(key).key_count += 1`, which runs a few million times a second.
    """

    def __init__(self, depth: int = DEPTH_MAX) -> None:
        """Start an empty tally.

        Args:
            depth: number of directory levels that become prefixes, 1 or more.
        """
        self.root = PrefixNode(b"")
        """Root of the tree. Its children are the top-level directories, and a node
        `b""` for the keys without directories."""
        self.recreated_bytes_max = 0
        """See `PrefixTable.recreated_bytes_max`; the reader of the keys sets it."""
        self._depth = depth
        self._rows: dict[bytes, PrefixCounts] = {}
        """Counts by directory, to find the counts of most keys without a tree walk."""
        self._closed: PrefixNode | None = None
        """The closed node (one whose children were merged into it) at which the last
        tree walk ended. It is checked first, because the next key is often below it
        too."""
        self._node_count = 0
        self._below_max = [PREFIXES_MAX] * (max(1, depth) + 1)
        """For each depth, the maximum number of children that a node may have. If a
        node would exceed it, the node's children are merged into the node."""

    def row(self, key: bytes) -> PrefixCounts:
        """Return the counts of the prefix that `key` belongs to.

        Update the result immediately, and call `row` again for the next key. The next
        call may merge these counts into those of a parent prefix.
        """
        return self._rows.get(key[: key.rfind(b"/") + 1]) or self._find(key)

    def note_value(self, key: bytes, value_bytes: int, version: int = 0) -> None:
        """Hook for subclasses, called with the size of a key's current value."""

    def note_history(self, key: bytes, value_bytes: int, count: int = 1) -> None:
        """Hook for subclasses, called for old revisions of a key."""

    def _find(self, key: bytes) -> PrefixCounts:
        """Walk down the tree to the node of a key; make the node if it is missing."""
        if self._closed and key.startswith(self._closed.prefix):
            return self._closed.counts
        node = self.root
        for depth, prefix in enumerate(self._prefixes(key)):
            if node.below is None:
                break
            node = node.below.get(prefix) or self._add(node, prefix, depth)
        if self._node_count > PREFIXES_MAX:
            self._close_widest()
            return self._find(key)
        if len(node.prefix) > 1 and node.prefix.endswith(b"/"):  # a directory
            self._rows[node.prefix] = node.counts
            if node.below is None:
                self._closed = node
        return node.counts

    def _prefixes(self, key: bytes) -> Iterator[bytes]:
        """Yield the prefixes of a key that may have a node, shortest first."""
        end = key.find(b"/", 1) + 1  # a leading slash does not end a directory name
        if not end:
            yield b""
            word = _FIRST_WORD.match(key)
            yield word[0] if word else b""
        for _ in range(self._depth):
            if not 0 < end <= PREFIX_BYTES_MAX:
                return
            yield key[:end]
            end = key.find(b"/", end) + 1

    def _add(self, node: PrefixNode, prefix: bytes, depth: int) -> PrefixNode:
        """Add a child to `node`, and return the child.

        If `node` already has its maximum of children, merge them into `node` and return
        `node` instead.
        """
        assert node.below is not None
        if len(node.below) >= self._below_max[depth]:
            self._close(node)
            return node
        made = node.below[prefix] = PrefixNode(prefix)
        self._node_count += 1
        return made

    def _close_widest(self) -> None:
        """Shrink the tree by merging children into their parents.

        Find the depth with the most nodes, and halve the maximum number of children for
        their parents. Each parent above the new maximum absorbs its children. The new
        maximum also applies to keys added later, so that the result does not depend on
        key order: two prefixes with equally many sub-prefixes are treated alike.
        """
        while self._node_count > PREFIXES_MAX // 2:
            levels = [[self.root]]
            while levels[-1]:
                nodes = (node.below or {} for node in levels[-1])
                levels.append([node for below in nodes for node in below.values()])
            widest = max(range(1, len(levels)), key=lambda depth: len(levels[depth]))
            limit = self._below_max[widest - 1] = self._below_max[widest - 1] // 2
            for node in levels[widest - 1]:
                if node.below is not None and len(node.below) > limit:
                    self._close(node)

    def _close(self, node: PrefixNode) -> None:
        """Move all counts below a prefix to the prefix itself."""
        for lower in [*node.walk()][1:]:
            node.counts.add(lower.counts)
            self._rows.pop(lower.prefix, None)
            self._node_count -= 1
        node.below = self._closed = None
