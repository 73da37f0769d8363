"""Arrange keys in a tree of the prefixes that they share.

Keys need no separators. A prefix that ends inside an ID, like `/jobs/1` of `/jobs/17`
and `/jobs/18`, would tell a reader nothing, so it gets no node.
"""

import re
from codecs import utf_8_decode
from contextlib import suppress
from dataclasses import dataclass, field

from miniet.trace.key_tally import Kind, Name, branches, shared_prefix

_ID_BRANCHES = 8
"""Keys that branch this widely continue with an ID."""
_WORD_BYTES, _ID_BYTES = 3, 6
"""Keys rarely share this many more letters, or bytes of an ID, by chance."""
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
"""Branches without digits or random bytes: a type of key each, and not an ID."""

Entry = tuple[Name, int, float]
"""A name, a column, and an amount."""


@dataclass(slots=True)
class Node:
    """A key or a prefix."""

    name: Name
    own: list[Entry] = field(default_factory=list)
    children: "list[Node]" = field(default_factory=list)

    def entries(self) -> list[Entry]:
        """Return its own entries, and those of all descendants."""
        return self.own + [each for child in self.children for each in child.entries()]


@dataclass(frozen=True, slots=True)
class _Fork:
    """The position at which keys with a shared prefix differ, and their bytes there."""

    position: int = 0
    next_bytes: bytes = b""
    is_in_id: bool = False


def key_tree(entries: list[Entry]) -> Node:
    """Return the root, whose prefix is empty."""
    entries = sorted(entries)
    keys = [key for (key, _), _, _ in entries]
    root = Node((b"", Kind.PREFIX))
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
            name = prefix  # a client has used it
        elif parts or Kind.MERGED in kinds:
            begins_id = is_wide or next_bytes.isdigit()
            name = _tidy(prefix, node.name[0], fork, begins_id)
        if name:
            node.children.append(Node((name, Kind.PREFIX)))
            node = node.children[-1]
        key = prefix, Kind.KEY
        node.own += [entry for entry in own if entry[0] != key]
        if Kind.KEY in kinds:
            node.children.append(Node(key, [each for each in own if each[0] == key]))
        is_id = is_wide and not _TAGS.fullmatch(next_bytes)
        fork = _Fork(len(prefix), next_bytes, is_id or (fork.is_in_id and not name))
        pending += [(node, part, fork) for part in reversed(parts)]
    return root


def _tidy(prefix: bytes, parent: bytes, fork: _Fork, begins_id: bool) -> bytes:
    """Cut a shared prefix back to a word or a separator; b"" if it is no name.

    Args:
        begins_id: whether the keys continue like IDs after `prefix`.
    """
    name = _PARTIAL_ID.sub(b"", prefix)
    begins_id |= name != prefix
    with suppress(UnicodeError):  # do not cut text inside a character
        name = name[: utf_8_decode(name, "strict", False)[1]] or name
    shared_bytes = len(prefix) - fork.position
    if len(name) <= fork.position or name == b"/":
        # A whole ID can tell these keys from their siblings.
        return prefix if shared_bytes >= _ID_BYTES and len(fork.next_bytes) > 1 else b""
    cut = max(map(name.rfind, SEPARATORS)) + 1
    word = name[max(cut, len(parent)) :]
    if begins_id and len(word) >= _WORD_BYTES and (word.isalpha() or not fork.is_in_id):
        return name
    is_chance = shared_bytes < _WORD_BYTES
    if is_chance and fork.is_in_id and not fork.next_bytes.isascii():
        return b""  # random bytes can look like a separator
    if cut > max(fork.position, 1):
        return name[:cut]
    return b"" if is_chance and (fork.is_in_id or not begins_id) else name
