"""Separates a member's usual raft entries from its occasional large ones."""

from collections.abc import Sequence
from heapq import nlargest
from itertools import pairwise
from statistics import fmean

CHUNK_ENTRIES = 100
RECENT_ENTRIES = 500
"""How many of the newest raft entries represent the present load. 500 entries are
enough to average out single large writes, yet only a tenth of the 5,000 that etcd keeps
by default."""
WINDOWS = range(CHUNK_ENTRIES, RECENT_ENTRIES + 1, CHUNK_ENTRIES)
PROBE_BYTES_MAX = 256
"""The most bytes that a health probe or a lease grant adds to the WAL, including raft's
own records."""
_OUTLIER_SHARE, _OUTLIERS_MAX = 0.05, 50


def outlier_count(entry_count: int) -> int:
    """Return how many of the largest entries to treat as outliers."""
    return min(_OUTLIERS_MAX, int(_OUTLIER_SHARE * entry_count))


def sustained_entry_bytes(sizes: Sequence[int]) -> tuple[int, ...]:
    """Return the mean size of the newest 100, 200, ... 500 entries.

    The `outlier_count` largest entries are capped at the size of the next largest.

    Args:
        sizes: the sizes of consecutive raft log entries, newest first.
    """
    if not sizes:
        return ()
    cap = nlargest(outlier_count(len(sizes)) + 1, sizes)[-1]
    return recent_means([min(size, cap) for size in sizes[:RECENT_ENTRIES]])


def while_writing(sizes: Sequence[int], writes: Sequence[int]) -> Sequence[int]:
    """Return the entry sizes from the newest write back to the oldest write.

    The entries of the latest pause are left out. A pause is a gap of more than
    `CHUNK_ENTRIES` entries between two writes. Otherwise, a single write after a pause
    would pull all the health probes of that pause into the mean entry size.

    Args:
        sizes: the sizes of all entries in the raft log, newest first.
        writes: the positions of the writes in `sizes`.
    """
    if not writes:
        return sizes
    start, stop = writes[0], writes[-1] + 1
    for newer, older in pairwise(writes):
        if older - newer > CHUNK_ENTRIES:
            return [*sizes[start : newer + 1], *sizes[older:stop]]
    return sizes[start:stop]


def recent_means(sizes: Sequence[int]) -> tuple[int, ...]:
    """Return the mean of the first 100, 200, ... 500 sizes; () if there are none."""
    return tuple(round(fmean(sizes[:count])) for count in WINDOWS) if sizes else ()
