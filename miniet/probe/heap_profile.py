"""Go's heap profile, and the parser of its `?debug=1` text.

Go samples one allocation per 512 KiB. So a size of 20 MiB is accurate to about 15 %,
and a few 100 KiB may be missed entirely. The parser scales the samples up.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

Row = tuple[Sequence[str], Sequence[int]]
"""A stack's frames, and its values in the order of `COLUMNS`."""
COLUMNS = ("inuse_objects", "inuse_space", "alloc_objects", "alloc_space")
_HEADER = re.compile(r"^ *heap profile: .{0,100}@ heap/(\d+)", re.MULTILINE)
_SAMPLE = re.compile(r"\s*(\d+): (\d+) \[(\d+): (\d+)\]")
_FRAME = re.compile(r"\s*#\s+0x[0-9a-f]+\s+(\S+?)\+0x")
_MEMSTAT = re.compile(r"^ *# (\w+) = (\d+)", re.MULTILINE)


@dataclass(frozen=True, slots=True, kw_only=True)
class HeapStack:
    """The allocations of one call stack, scaled up from Go's sample."""

    frames: tuple[str, ...]
    """Function names, the allocating function first."""
    in_use_bytes: int = 0
    in_use_count: int = 0
    allocated_bytes: int = 0
    """Bytes allocated since startup, including those that were freed."""
    allocated_count: int = 0
    largest_bytes: int = 0
    """Size of the largest sampled object since startup; 0 if unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HeapProfile:
    """A Go heap profile. It describes the last completed garbage collection."""

    origin: str = ""
    time_s: float | None = None
    stacks: tuple[HeapStack, ...] = ()
    memstats: Mapping[str, int] = field(default_factory=dict)
    """`runtime.MemStats` and `MaxRSS`; only the `debug=1` form has them."""
    has_in_use: bool = True
    has_allocated: bool = True
    has_callers: bool = True
    """Whether the call stacks are complete. False for the output of `pprof top`, from
    which only some callers can be inferred. In that case, the functions that pprof
    omitted are summed in one stack without frames."""

    @property
    def shows_live_heap(self) -> bool:
        """Whether the in-use sizes are known and show only live objects.

        Until Go's second garbage collection, a profile also counts garbage as in use.
        """
        allocated = sum(stack.allocated_bytes for stack in self.stacks)
        in_use = sum(stack.in_use_bytes for stack in self.stacks)
        is_early = 0 < allocated == in_use or self.memstats.get("NumGC") in (0, 1)
        return self.has_in_use and not is_early


def parse_text(
    text: str, origin: str = "", *, by_size: bool = False
) -> HeapProfile | None:
    """Parse `/debug/pprof/heap?debug=1`; None if `text` has another format.

    Args:
        by_size: keep a separate stack for each object size, instead of their sum.
            Its `largest_bytes` is exactly that size.
    """
    header = _HEADER.search(text)
    if header is None:
        return None
    if _HEADER.search(text, header.end()):
        raise ValueError("the file contains several heap profiles; save one per file")
    rate = sampling_rate(text)
    rows: list[Row] = []
    object_sizes: list[int] = []
    frames: list[str] = []
    for line in text[header.end() :].splitlines():
        if found := _FRAME.match(line):
            frames.append(found[1])
        elif found := _SAMPLE.match(line):
            count, size, all_count, all_size = map(int, found.groups())
            frames = []
            values = _scaled(count, size, rate) + _scaled(all_count, all_size, rate)
            rows.append((frames, values))
            object_sizes.append(all_size // max(all_count, 1))
    if by_size:
        stacks = tuple(
            replace(stack, largest_bytes=size)
            for row, size in zip(rows, object_sizes, strict=True)
            for stack in stacks_of([row])
        )
    else:
        stacks = stacks_of(rows)
    memstats = {name: int(value) for name, value in _MEMSTAT.findall(text)}
    return HeapProfile(
        origin=origin,
        time_s=memstats.get("LastGC", 0) / 1e9 or None,
        stacks=stacks,
        memstats=memstats,
    )


def sampling_rate(text: str) -> int:
    """Return the mean bytes between two samples of a text profile; 0 if it has none."""
    header = _HEADER.search(text)
    return int(header[1]) // 2 if header else 0  # the header shows twice the rate


def _scaled(count: int, size: int, rate: int) -> tuple[int, int]:
    """Estimate the true object count and bytes from the sampled ones.

    An object of n bytes is sampled with probability 1 - exp(-n/rate).
    """
    if not count or not size or rate <= 1:
        return count, size
    probability = -math.expm1(-size / count / rate)
    return round(count / probability), round(size / probability)


def stacks_of(rows: Iterable[Row]) -> tuple[HeapStack, ...]:
    """Add up rows with the same frames; most bytes in use first.

    Go writes a row for each stack and object size.
    """
    largest: dict[tuple[str, ...], int] = defaultdict(int)
    sums: dict[tuple[str, ...], list[int]] = defaultdict(lambda: [0] * len(COLUMNS))
    for frames, values in rows:
        stack = tuple(frames)
        for column, value in enumerate(values):
            sums[stack][column] += value
        *_, count, size = values
        largest[stack] = max(largest[stack], size // count if count else 0)
    stacks = [
        HeapStack(
            frames=frames,
            in_use_count=count,
            in_use_bytes=size,
            allocated_count=all_count,
            largest_bytes=largest[frames],
            allocated_bytes=all_size,
        )
        for frames, (count, size, all_count, all_size) in sums.items()
        if size or all_size
    ]
    return tuple(sorted(stacks, key=lambda stack: -stack.in_use_bytes))
