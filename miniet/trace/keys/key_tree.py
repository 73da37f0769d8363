"""Arrange keys in a tree of the prefixes that they share.

Keys need no separators. A prefix that ends inside an ID, like `/jobs/1` of `/jobs/17`
and `/jobs/18`, is meaningless, so it gets no node.

For example, five keys give this tree, with no node for `/jobs/1` or `user10`:

    (root) ─┬─ /jobs/ ─┬─ /jobs/17
            │          ├─ /jobs/18
            │          └─ /jobs/25
            └─ user ───┬─ user100
                       └─ user101
"""

import re
from codecs import utf_8_decode
from contextlib import suppress
from dataclasses import dataclass, field

from miniet.trace.keys.key_tally import Kind, Name, branches, shared_prefix

_ID_BRANCHES = 8
"""If at least this many different bytes follow a prefix, they are assumed to begin an
ID."""
_WORD_BYTES, _ID_BYTES = 3, 6
"""Minimum lengths at which a shared word, or a shared part of an ID, is unlikely to be
a coincidence."""
SEPARATORS = b"/:.|#_-=@ "
_PARTIAL_ID = re.compile(
    rb"""(?sx)(?:
        \d{4}-\d\d-[\d:.T\ -]*       # a time
      | (?<![A-Za-z0-9])[a-f]+\d[\da-f]*  # hexadecimal digits
      | \d[\da-fA-Z]*                # a number, or a ULID
      | \0\0+.{0,3}                  # a binary number
    )\Z"""
)
_TAGS = re.compile(rb"[\0-\x1fA-Za-z]{8,20}")
"""Matches the distinct bytes that follow a prefix, if they look like type tags.

Many different bytes after one prefix usually begin IDs. But IDs contain digits or
random bytes. If the bytes are only letters and control characters, as in `/a`, `/b` and
so on, each is taken to name a type of key."""

Entry = tuple[Name, int, float]
"""(key or prefix, column index, amount)"""


@dataclass(slots=True)
class KeyTreeNode:
    """A node of the key tree: a key or a prefix, with its amounts and children."""

    name: Name
    own: list[Entry] = field(default_factory=list)
    children: list[KeyTreeNode] = field(default_factory=list)

    def entries(self) -> list[Entry]:
        """Return the entries of this node and of all its descendants."""
        return self.own + [each for child in self.children for each in child.entries()]


@dataclass(frozen=True, slots=True)
class _Fork:
    """A branching point: the offset where keys first differ, and their bytes there."""

    position: int = 0
    next_bytes: bytes = b""
    is_in_id: bool = False


def key_tree(entries: list[Entry]) -> KeyTreeNode:
    """Build the prefix tree of `entries`; return its root, whose prefix is empty."""
    entries = sorted(entries)
    keys = [key for (key, _), _, _ in entries]
    root = KeyTreeNode((b"", Kind.PREFIX))
    pending = [(root, range(len(keys)), _Fork())] if keys else []
    while pending:
        node, run, fork = pending.pop()
        prefix = shared_prefix(keys[run[0]], keys[run[-1]])
        parts = [*branches(keys, run)]
        own = [entries[n] for n in parts.pop(0)] if keys[run[0]] == prefix else []
        kinds = {kind for (_, kind), _, _ in own}
        next_bytes = bytes(keys[part[0]][len(prefix)] for part in parts)
        is_wide = len(parts) >= _ID_BRANCHES or Kind.MERGED in kinds
        name = b""
        if Kind.PREFIX in kinds:
            name = prefix  # a client requested this exact prefix, so do not trim it
        elif parts or Kind.MERGED in kinds:
            begins_id = is_wide or next_bytes.isdigit()
            name = _tidy(prefix, node.name[0], fork, begins_id)
        if name:
            node.children.append(KeyTreeNode((name, Kind.PREFIX)))
            node = node.children[-1]
        key = prefix, Kind.KEY
        node.own += [entry for entry in own if entry[0] != key]
        if Kind.KEY in kinds:
            node.children.append(
                KeyTreeNode(key, [each for each in own if each[0] == key])
            )
        is_id = is_wide and not _TAGS.fullmatch(next_bytes)
        fork = _Fork(len(prefix), next_bytes, is_id or (fork.is_in_id and not name))
        pending += [(node, part, fork) for part in reversed(parts)]
    return root


def _tidy(prefix: bytes, parent: bytes, fork: _Fork, begins_id: bool) -> bytes:
    """Trim a shared prefix to a word or a separator; b"" if it is not meaningful.

    Args:
        begins_id: whether the bytes after `prefix` look like IDs.
    """
    name = _PARTIAL_ID.sub(b"", prefix)
    begins_id |= name != prefix
    with suppress(UnicodeError):  # do not split a UTF-8 character
        name = name[: utf_8_decode(name, "strict", False)[1]] or name
    shared_bytes = len(prefix) - fork.position
    if len(name) <= fork.position or name == b"/":
        # Trimming left nothing useful. Keep the untrimmed prefix if it ends in a whole
        # ID, because that ID distinguishes these keys from their siblings.
        return prefix if shared_bytes >= _ID_BYTES and len(fork.next_bytes) > 1 else b""
    cut = max(map(name.rfind, SEPARATORS)) + 1
    word = name[max(cut, len(parent)) :]
    if begins_id and len(word) >= _WORD_BYTES and (word.isalpha() or not fork.is_in_id):
        return name
    is_chance = shared_bytes < _WORD_BYTES
    if is_chance and fork.is_in_id and not fork.next_bytes.isascii():
        return b""  # in a binary ID, a separator byte may be a coincidence
    if cut > max(fork.position, 1):
        return name[:cut]
    return b"" if is_chance and (fork.is_in_id or not begins_id) else name
