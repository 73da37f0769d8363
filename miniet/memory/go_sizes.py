"""Sizes of Go's allocations, slices, maps and channels.

All sizes are bytes on amd64. Sources: Go's `runtime/sizeclasses.go`, `slice.go`,
`map.go` and `chan.go`. The size classes were checked on Go 1.12.9, 1.15.3 and 1.19,
and the allocation header on Go 1.21, 1.22 and 1.26.
"""

import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from itertools import pairwise
from math import ceil

PAGE_BYTES = 8192
"""Allocations above the largest size class take whole pages of this size."""
ROUNDING_MAX = 1.25
"""Go allocates at most this many times the size of an object of 64 bytes or more."""
GROWTH_MAX = 2.25
"""A slice's new array has at most this many times the slots of the full one."""
MAP_HEADER_BYTES = 48
CHANNEL_HEADER_BYTES = 96
_HEADERLESS_BYTES_MAX = 512

_CLASSES_112 = (
    8, 16, 32, 48, 64, 80, 96, 112, 128, 144, 160, 176, 192, 208, 224, 240, 256, 288,
    320, 352, 384, 416, 448, 480, 512, 576, 640, 704, 768, 896, 1024, 1152, 1280, 1408,
    1536, 1792, 2048, 2304, 2688, 3072, 3200, 3456, 4096, 4864, 5376, 6144, 6528, 6784,
    6912, 8192, 9472, 9728, 10240, 10880, 12288, 13568, 14336, 16384, 18432, 19072,
    20480, 21760, 24576, 27264, 28672, 32768,
)  # fmt: skip
ALLOCATION_FACTOR = 1.07
"""Mean ratio of allocated to requested bytes, due to Go's size classes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Go:
    """The memory rules of a Go release."""

    version: str
    size_classes: tuple[int, ...]
    doubles_below: int
    """A slice with a capacity below this doubles when it grows."""
    growth_offset: int
    """A slice with a capacity of `doubles_below` or more grows by (capacity +
    `growth_offset`) / 4."""
    header_bytes: int = 0
    """Size of the header of an allocation that contains pointers, is above 512 bytes
    and fits a size class (since Go 1.22)."""
    has_swiss_maps: bool = False
    """Whether maps consist of groups of eight entries and a control word (since Go
    1.24)."""
    kept_share: float = 0.5
    """Fraction of freed heap that is still resident a few seconds later. Fitted: by
    then, Go 1.19's scavenger has returned half to the OS, and Go 1.16's almost nothing.
    """
    has_memory_limit: bool = False
    """Whether GOMEMLIMIT is supported (since Go 1.19)."""
    keeps_freed_pages: bool = False
    """Whether pages are returned to the OS with MADV_FREE, so that the kernel counts
    them as resident until it needs them. True for Go 1.12 to 1.15, unless
    GODEBUG=madvdontneed=1."""


GO_1_12 = Go(
    version="1.12",
    size_classes=_CLASSES_112,
    doubles_below=1024,
    growth_offset=0,
    keeps_freed_pages=True,
)
_CLASSES_116 = tuple(sorted((*_CLASSES_112, 24)))
GO_1_16 = Go(
    version="1.16",
    size_classes=_CLASSES_116,
    doubles_below=1024,
    growth_offset=0,
    kept_share=0.9,
)
GO_1_19 = Go(
    version="1.19",
    size_classes=_CLASSES_116,
    doubles_below=256,
    growth_offset=768,
    has_memory_limit=True,
)
GO_1_22 = replace(GO_1_19, version="1.22", header_bytes=8)
GO_1_24 = replace(GO_1_22, version="1.24", has_swiss_maps=True)
_GOS = {12: GO_1_12, 16: GO_1_16, 19: GO_1_19, 22: GO_1_22, 24: GO_1_24}
"""Memory rules, keyed by the first minor release of Go that has them."""


def go_of(version: str) -> Go:
    """Return the memory rules of a Go version such as `1.17.13` or `go1.26`.

    Raises:
        ValueError: the text is not a Go 1 version.
    """
    found = re.match(r"(?:go)?1\.(\d+)", version)
    if found is None:
        raise ValueError(f"{version!r} is not a Go version such as go1.22")
    minor = int(found[1])
    return _GOS[max(first for first in _GOS if first <= max(minor, min(_GOS)))]


def size_class(size: float, go: Go) -> int:
    """Return how many bytes Go allocates for an object of `size` bytes; 0 for 0.

    `size` may also be the mean size of many objects.
    """
    classes = go.size_classes
    if 0 < size <= classes[-1]:
        return classes[bisect_left(classes, size)]
    return max(ceil(size / PAGE_BYTES), 0) * PAGE_BYTES


def allocated_bytes(sizes: Iterable[int], go: Go) -> int:
    """Return how many bytes Go allocates for objects of these sizes."""
    return sum(size_class(size, go) * count for size, count in Counter(sizes).items())


def mixed_bytes(total_bytes: float, count: int) -> int:
    """Return what Go allocates for `count` objects of unknown, mixed sizes."""
    rounding = min((ALLOCATION_FACTOR - 1) * total_bytes, PAGE_BYTES * count)
    return round(total_bytes + rounding)


def next_capacity(
    capacity: int, item_bytes: int, go: Go, has_pointers: bool = False
) -> int:
    """Return a full slice's new capacity when `append` adds one item.

    Args:
        has_pointers: leave room for the header that an array with pointers can have.
    """
    if capacity < go.doubles_below:
        wanted = max(2 * capacity, 1)
    else:
        wanted = capacity + (capacity + go.growth_offset) // 4
    size, header = wanted * item_bytes, 0
    if has_pointers and _HEADERLESS_BYTES_MAX < size < go.size_classes[-1]:
        header = go.header_bytes
    return (size_class(size + header, go) - header) // item_bytes


_SMALL_ITEMS = 32
"""Arrays with fewer items are replaced so often that their growth is precomputed."""


class Slices:
    """The arrays of Go slices of one type that grow by single appends.

    An array is given as (its size in bytes, the slice's capacity).

    added_bytes: for each length at which an append replaces the array of a slice that
        started empty, how much larger the new array is.
    """

    def __init__(self, item_bytes: int, go: Go, has_pointers: bool) -> None:
        self._item_bytes, self._go, self._has_pointers = item_bytes, go, has_pointers
        self._small = [self._grown(full) for full in range(_SMALL_ITEMS)]
        self._arrays = [(0, 0)]
        while self._arrays[-1][1] < 1 << 32:
            self._arrays.append(self.replaced(self._arrays[-1][1]))
        self._capacities = [capacity for _, capacity in self._arrays]
        self.added_bytes = {
            old[1] + 1: new[0] - old[0] for old, new in pairwise(self._arrays)
        }

    def of(self, length: int) -> tuple[int, int]:
        """Return the array of a slice that has grown from empty to `length` items."""
        return self._arrays[bisect_left(self._capacities, length)]

    def replaced(self, full: int) -> tuple[int, int]:
        """Return the new array after an append to a full slice of `full` items."""
        return self._small[full] if full < _SMALL_ITEMS else self._grown(full)

    def _grown(self, full: int) -> tuple[int, int]:
        item_bytes, go = self._item_bytes, self._go
        capacity = next_capacity(full, item_bytes, go, self._has_pointers)
        return size_class(item_bytes * capacity, go), capacity


@cache
def slices_of(item_bytes: int, go: Go, *, has_pointers: bool = False) -> Slices:
    """Return the shared `Slices` for items of this size."""
    return Slices(item_bytes, go, has_pointers)


@lru_cache(maxsize=4096)
def grown_capacity(start: int, count: int, item_bytes: int, go: Go) -> int:
    """Return a slice's capacity once single appends have grown it to `count` items.

    Args:
        start: the slice's initial capacity.
    """
    capacity = start
    while capacity < count:
        capacity = next_capacity(capacity, item_bytes, go)
    return capacity


def mean_capacity(mean_count: float, item_bytes: int, go: Go) -> float:
    """Return the mean capacity of slices that hold `mean_count` items on average.

    For a fractional mean such as 2.5, each slice is assumed to hold either 2 or 3
    items.
    """
    below = int(mean_count)
    few = grown_capacity(0, below, item_bytes, go)
    many = grown_capacity(0, below + 1, item_bytes, go)
    return few + (many - few) * (mean_count - below)


def map_bytes(count: float, key_bytes: int, value_bytes: int, go: Go) -> int:
    """Return the bytes of a map that has held at most `count` entries.

    Maps never shrink, so the size depends on the peak number of entries. The sizes of
    Go 1.24's maps follow from Go's source and were not measured.
    """
    if count <= 0:
        return MAP_HEADER_BYTES
    if go.has_swiss_maps:
        return MAP_HEADER_BYTES + _swiss_table_bytes(count, key_bytes + value_bytes, go)
    bucket_bytes = 16 + 8 * (key_bytes + value_bytes)
    buckets = 1
    while count > (8 if buckets == 1 else 6.5 * buckets):
        buckets *= 2
    overflow = buckets // 16
    return MAP_HEADER_BYTES + size_class(bucket_bytes * (buckets + overflow), go)


def _swiss_table_bytes(count: float, entry_bytes: int, go: Go) -> int:
    """Return the size of a table in Go 1.24's maps.

    It has groups of eight entries and a control word, and doubles at a load of 7/8.
    """
    slots = 8
    while count > (8 if slots == 8 else slots * 7 / 8):
        slots *= 2
    return size_class(slots // 8 * (8 + 8 * entry_bytes), go)


def channel_bytes(capacity: int, item_bytes: int, go: Go) -> int:
    """Return the bytes of a channel whose items contain pointers."""
    return CHANNEL_HEADER_BYTES + size_class(capacity * item_bytes, go)
