"""Sizes of entries: encoded (for limits per message and batch), or payload only."""

from collections.abc import Sequence
from typing import Final

from miniet.raft.codec import entry_size
from miniet.raft.messages import Entry

NO_LIMIT: Final = (1 << 64) - 1
"""Value of `bytes_max` that means no limit."""

_HEAD_BYTES_MAX: Final = 35
"""Maximum number of bytes that encoding adds to an entry's data."""


def encoded_bytes(entries: Sequence[Entry]) -> int:
    """Return the sum of the entries' encoded sizes, without framing around them."""
    return sum(map(entry_size, entries))


def payload_bytes(entries: Sequence[Entry]) -> int:
    """Return the sum of the lengths of the entries' data."""
    total = 0
    for entry in entries:
        total += len(entry.data)
    return total


def limit_size(entries: list[Entry], bytes_max: int) -> list[Entry]:
    """Return the first entries, as many as fit into `bytes_max` when encoded.

    The first entry is always returned. If all entries fit, the result is `entries`
    itself, not a copy.
    """
    if payload_bytes(entries) + len(entries) * _HEAD_BYTES_MAX <= bytes_max:
        return entries  # nearly always; cheaper than adding up the exact sizes
    total = 0
    for position, entry in enumerate(entries):
        total += entry_size(entry)
        if total > bytes_max and position:
            return entries[:position]
    return entries
