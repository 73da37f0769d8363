"""`PrefixTally`: count keys by prefix, in bounded memory for any set of keys.

A prefix is a directory of the key's name: `/registry/events/prod/web-1.17a` counts for
`/registry/events/prod/`. The last part is a name and never a prefix. A key without
directories counts for its first word: `user:` for `user:1001`, `key` for `key000123`.

Prefixes make a tree. If directories are named after ids (`<uuid>/state`), the tree
would grow with the keys. Then the tally closes the prefixes with the most
sub-prefixes: it counts all keys below a closed prefix together. So every count is
exact, but the sub-prefixes of a closed prefix are not known.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, fields

PREFIXES_MAX = 50_000
"""Prefixes that a tally counts separately; some 400 bytes each, so 20 MB."""
DEPTH_MAX = 8
"""Directories of a key that make prefixes. Kubernetes has 4 at the most."""
PREFIX_BYTES_MAX = 256
"""Longest prefix: keys below a longer directory count for the prefix above it."""

_FIRST_WORD = re.compile(
    rb"(?!/?[0-9A-Fa-f]{8})/?[A-Za-z\x80-\xff]{0,64}[^0-9A-Za-z\x80-\xff]?", re.DOTALL
)
"""The first word of a key. It does not match a hash or a UUID."""


@dataclass(slots=True, kw_only=True)
class PrefixCounts:
    """Counts and lengths of a prefix's keys. The code that reads keys adds to them.

    Lengths are those of keys and values, without the overhead of a store or a log.
    """

    key_count: int = 0
    """Keys that exist."""
    key_bytes: int = 0
    """Lengths of the keys that exist."""
    value_bytes: int = 0
    """Lengths of the current values."""
    leased_key_count: int = 0
    """Keys that exist and are attached to a lease."""
    deleted_key_count: int = 0
    """Keys that no longer exist and stay in the index until the next compaction."""
    deleted_key_bytes: int = 0
    """Lengths of the deleted keys in the index."""
    old_revision_count: int = 0
    """History: overwritten values, deleted values, and tombstones."""
    old_revision_bytes: int = 0
    """Lengths of the keys and values in the history."""
    log_entry_count: int = 0
    """Puts and deletes of the prefix's keys in the raft log; a txn counts each of its
    operations."""
    log_bytes: int = 0
    """Lengths of the keys and values of the operations in the raft log."""

    def add(self, other: "PrefixCounts") -> None:
        """Add the counts of another prefix."""
        for name in _NAMES:
            setattr(self, name, getattr(self, name) + getattr(other, name))

    @property
    def payload_bytes(self) -> int:
        """Bytes sent by clients that are kept: keys, values, history and log."""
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
        """Sub-nodes by prefix. None once the node is closed: `counts` includes them."""

    def walk(self) -> Iterator["PrefixNode"]:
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
    """Finds the counts that a key belongs to.

    Use it as `tally.row(key).key_count += 1`: a few million times a second.
    """

    def __init__(
        self, depth: int = DEPTH_MAX, *, prefixes_max: int = PREFIXES_MAX
    ) -> None:
        """Start an empty tally.

        Args:
            depth: directories of a key that make prefixes, 1 or more.
            prefixes_max: prefixes to count separately.
        """
        self.root = PrefixNode(b"")
        """Parent of the first directories, and of `b""`: keys without directories."""
        self._depth = depth
        self._prefixes_max = prefixes_max
        self._rows: dict[bytes, PrefixCounts] = {}
        """Counts by directory, to find the counts of most keys without a tree walk."""
        self._closed: PrefixNode | None = None
        """The closed directory of the last such key; the next is often there too."""
        self._node_count = 0
        self._below_max = [prefixes_max] * (max(1, depth) + 1)
        """Prefixes that a node may have below it before it is closed, by depth."""

    def row(self, key: bytes) -> PrefixCounts:
        """Return the counts to add to for a key.

        Add to the counts at once and call `row` again for the next key: the next call
        may merge these counts into others.
        """
        return self._rows.get(key[: key.rfind(b"/") + 1]) or self._find(key)

    def note_value(self, key: bytes, value_bytes: int, version: int = 0) -> None:
        """Hook for subclasses: a reader has measured the current value of a key."""

    def note_history(self, key: bytes, value_bytes: int, count: int = 1) -> None:
        """Hook for subclasses: a reader has found old revisions of a key."""

    def _find(self, key: bytes) -> PrefixCounts:
        """Walk down the tree to the node of a key; make the node if it is missing."""
        if self._closed and key.startswith(self._closed.prefix):
            return self._closed.counts
        node = self.root
        for depth, prefix in enumerate(self._prefixes(key)):
            if node.below is None:
                break
            node = node.below.get(prefix) or self._add(node, prefix, depth)
        if self._node_count > self._prefixes_max:
            self._close_widest()
            return self._find(key)
        if len(node.prefix) > 1 and node.prefix.endswith(b"/"):  # a directory
            self._rows[node.prefix] = node.counts
            if node.below is None:
                self._closed = node
        return node.counts

    def _prefixes(self, key: bytes) -> Iterator[bytes]:
        """Yield the prefixes of a key that may have a node, shortest first."""
        end = key.find(b"/", 1) + 1  # a slash in front is part of the first name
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
        """Make a node below `node`, or close `node` if it has too many already."""
        assert node.below is not None
        if len(node.below) >= self._below_max[depth]:
            self._close(node)
            return node
        made = node.below[prefix] = PrefixNode(prefix)
        self._node_count += 1
        return made

    def _close_widest(self) -> None:
        """Make room: on the widest level, close the nodes with the most sub-nodes.

        The lower limit stays in force for later keys. So two prefixes with equally many
        sub-prefixes are treated alike, whatever the order of their keys.
        """
        while self._node_count > self._prefixes_max // 2:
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
