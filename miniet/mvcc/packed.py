"""A list of revisions, packed into one byte string; only this module knows the layout.

Each revision takes 17 bytes, close to the 16 of etcd's; as a tuple in a list it would
take 98. The bytes are the revision's backend key (see `revision`), so a range can use
them without encoding.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate
from typing import Final

from miniet.errors import InvariantError
from miniet.mvcc.revision import revision_key

type Revisions = bytes | bytearray
"""Revisions in ascending order. Like a list, it is false if it is empty."""

type BackendKey = bytes | bytearray
"""One revision, sliced out of `Revisions`."""

EMPTY: Final = b""

_FORMAT: Final = struct.Struct(">QxQ")  # of `revision_key`
REVISION_BYTES: Final = _FORMAT.size

# An alias instead of a wrapper function, which would slow ranges by 10%: a range reads
# the last revision of every key.
read: Final = _FORMAT.unpack_from
LAST: Final = -REVISION_BYTES
"""`read(revisions, LAST)` returns the last revision as (main, sub)."""
LAST_KEY: Final = slice(LAST, None)
"""`revisions[LAST_KEY]` is the last revision's backend key; empty if there is none."""

COPIED_BYTES_MAX: Final = 512
"""Up to this size (30 revisions), a history is stored as `bytes`. Each put copies it,
but it is 24 bytes smaller than a `bytearray` and has no spare capacity. A longer
history is a `bytearray`, which grows in place and overallocates by an eighth, so that
puts stay fast."""


def append(revisions: Revisions, main: int, sub: int) -> Revisions:
    """Append (main, sub) and return the result; a long list is changed in place.

    Old revisions let clients read and watch the past. etcd appends them to the slice
    `generation.revs`. The values are in the backend, not here.

    Raises:
        InvariantError: the new revision is not above the last one.
    """
    newest = revision_key(main, sub)
    if revisions[LAST_KEY] >= newest:
        raise _not_newer(revisions, main, sub)
    if len(revisions) >= COPIED_BYTES_MAX and isinstance(revisions, bytes):
        revisions = bytearray(revisions)
    revisions += newest  # a key's history in the keyIndex, until compaction
    return revisions


def require_newer(revisions: Revisions, main: int, sub: int) -> None:
    """Raise `InvariantError` unless (main, sub) is above the last revision."""
    if read(revisions, LAST) >= (main, sub):
        raise _not_newer(revisions, main, sub)


def _not_newer(revisions: Revisions, main: int, sub: int) -> InvariantError:
    last_main, last_sub = read(revisions, LAST)
    return InvariantError(
        f"revision {main}.{sub} is not newer than the key's latest revision, "
        f"{last_main}.{last_sub}"
    )


def count(revisions: Revisions) -> int:
    """Return the number of revisions."""
    return len(revisions) // REVISION_BYTES


def count_up_to(revisions: Revisions, at: int) -> int:
    """Return the number of revisions with main <= at. Cost: O(log n)."""
    if not revisions or read(revisions)[0] > at:
        return 0
    offsets = range(0, len(revisions), REVISION_BYTES)
    if read(revisions, LAST)[0] <= at:  # the usual case needs no search
        return len(offsets)
    return bisect_right(offsets, at, key=lambda each: read(revisions, each)[0])


def item(revisions: Revisions, position: int) -> tuple[int, int]:
    """Return the revision at a position as (main, sub)."""
    return read(revisions, position * REVISION_BYTES)


def select(
    parts: list[Revisions], wanted: int | slice
) -> tuple[int, int] | list[tuple[int, int]]:
    """Return the (main, sub) at a position, or a list of them for a slice.

    Positions run through all of `parts` in order. No other revision is unpacked.
    """
    starts = [0, *accumulate(map(len, parts))]
    offsets = range(0, starts[-1], REVISION_BYTES)

    def at(offset: int) -> tuple[int, int]:
        part = bisect_right(starts, offset) - 1
        return read(parts[part], offset - starts[part])

    if isinstance(wanted, slice):
        return [at(offset) for offset in offsets[wanted]]
    try:
        return at(offsets[wanted])
    except IndexError:
        message = f"no position {wanted} among {len(offsets)} revisions"
        raise IndexError(message) from None


def unpack(revisions: Revisions) -> list[tuple[int, int]]:
    """Return all revisions as (main, sub)."""
    return list(_FORMAT.iter_unpack(revisions))


def drop_first(revisions: Revisions, number: int) -> Revisions:
    """Return the revisions without the first `number`."""
    if not number:
        return revisions
    # Make new `bytes`: a shortened `bytearray` would keep its memory.
    return bytes(revisions[number * REVISION_BYTES :])


def keys_backwards(revisions: Revisions) -> Iterator[bytes]:
    """Yield the backend key of each revision, the last one first."""
    for end in range(len(revisions), 0, -REVISION_BYTES):
        yield bytes(revisions[end - REVISION_BYTES : end])
