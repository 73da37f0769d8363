"""Parses Go heap profiles: binary, `?debug=1` text, and the output of `pprof top`.

Go samples one allocation per 512 KiB. So a size of 20 MiB is accurate to about 15 %,
and a few 100 KiB may be missed entirely. The binary form and `top` are already scaled
up from the samples; the text form is scaled up here.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any

from miniet.common.protowire import fields, read_varint
from miniet.diagnosis.evidence.model import HeapProfile, HeapStack

_Row = tuple[Sequence[str], Sequence[int]]
"""A stack's frames, and its values in the order of `_COLUMNS`."""
_COLUMNS = ("inuse_objects", "inuse_space", "alloc_objects", "alloc_space")
_FRAMES_MAX = 128
_CALLEES_MAX = 10
_FIELD_MAX = 15

_HEADER = re.compile(r"^ *heap profile: .{0,100}@ heap/(\d+)", re.MULTILINE)
_SAMPLE = re.compile(r"\s*(\d+): (\d+) \[(\d+): (\d+)\]")
_FRAME = re.compile(r"\s*#\s+0x[0-9a-f]+\s+(\S+?)\+0x")
_MEMSTAT = re.compile(r"^ *# (\w+) = (\d+)", re.MULTILINE)

_TOP_HEADER = re.compile(r"flat\s+flat%\s+sum%\s+cum\s+cum%")
_TOP_ROW = re.compile(r"\s*(-?[\d.]+[a-zA-Z]*)\s+\S+%\s+\S+%\s+(\S+)\s+\S+%\s+(\S+)")
_TOP_TOTAL = re.compile(r" of ([\d.]+[kMGT]?B) total")
_TOP_TYPE = re.compile(r"(?:Type: |sample_index ?= ?)(\w+)")
_TOP_SIZE = re.compile(r"([\d.]+)([kMGT]?)B")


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
    rows: list[_Row] = []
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
            for stack in _stacks([row])
        )
    else:
        stacks = _stacks(rows)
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


def parse_top(text: str, origin: str = "") -> HeapProfile | None:
    """Parse tables of `go tool pprof -top`; None if `text` has none.

    Raises:
        ValueError: the tables do not show bytes of a heap profile.
    """
    before, *tables = _TOP_HEADER.split(text)
    if not tables:
        return None
    flat: dict[str, dict[str, int]] = defaultdict(dict)
    cumulative: dict[str, dict[str, int]] = defaultdict(dict)
    totals: dict[str, int] = {}
    column = "inuse_space"
    for table in tables:
        column = [column, *_TOP_TYPE.findall(before)][-1]
        if column in ("inuse_space", "alloc_space"):
            if total := _TOP_TOTAL.search(before):
                if totals.get(column) != _top_bytes(total[1]):
                    flat[column].clear()  # a later profile replaces the earlier one
                    cumulative[column].clear()
                totals[column] = _top_bytes(total[1])
            for row in filter(None, map(_TOP_ROW.match, table.splitlines())):
                flat[column][row[3]] = _top_bytes(row[1])
                cumulative[column][row[3]] = _top_bytes(row[2])
        before = table
    if not flat:
        raise ValueError(f"pprof output shows {column}; use -sample_index=inuse_space")
    rows: list[_Row] = []
    for column, sizes in flat.items():
        sizes[""] = max(totals.get(column, 0) - sum(sizes.values()), 0)
        callers = _callers(sizes, cumulative[column])
        for name, size in sizes.items():
            values = [size * (each == column) for each in _COLUMNS]
            rows.append(([name, *callers[name]] if name else [], values))
    return HeapProfile(
        origin=origin,
        stacks=_stacks(rows),
        has_in_use="inuse_space" in flat,
        has_allocated="alloc_space" in flat,
        has_callers=False,
    )


def _callers(
    flat: Mapping[str, int], cumulative: Mapping[str, int]
) -> dict[str, list[str]]:
    """Guess each function's callers, nearest first; `pprof top` shows no stacks.

    A function's cumulative size minus its flat size is the bytes that its callees
    allocated. Two rules infer a callee from those bytes:

    1. The function with the largest flat size is a callee if the bytes must include at
       least half of that flat size, because all other functions are too small to supply
       them.

    2. Otherwise, a function is a callee if its flat size is within 5 % of the bytes.
    """
    callers: dict[str, list[str]] = defaultdict(list)
    total = sum(flat.values())
    largest = sorted(flat, key=flat.__getitem__)[-_CALLEES_MAX:]
    for name in sorted(cumulative, key=cumulative.__getitem__):
        below = cumulative[name] - flat[name]
        rows = [each for each in largest if each != name and flat[each]]
        if below <= 0 or not rows:
            continue
        gaps = {each: abs(flat[each] - below) for each in rows}
        nearest = min(gaps, key=gaps.__getitem__)
        if 2 * (cumulative[name] + flat[rows[-1]] - total) >= flat[rows[-1]]:
            callers[rows[-1]].append(name)
        elif 20 * gaps[nearest] <= below:
            callers[nearest].append(name)
    return callers


def _top_bytes(text: str) -> int:
    """Convert a size that pprof prints to bytes. Its `MB` is 2**20 bytes."""
    if text == "0":
        return 0
    found = _TOP_SIZE.fullmatch(text)
    if found is None:
        raise ValueError(
            f"pprof output has {text} where a size is expected; use a heap profile "
            "with -sample_index=inuse_space and without -base"
        )
    return round(float(found[1]) * (1 << 10 * " kMGT".index(found[2] or " ")))


def starts_like_profile(head: bytes) -> bool:
    """Return whether the first bytes of a file are fields of `profile.proto`."""
    try:
        numbers = [number for number, _ in islice(fields(head), 8)]
    except ValueError:
        return False
    return 0 < max(numbers, default=0) <= _FIELD_MAX


def parse_binary(data: bytes, origin: str = "") -> HeapProfile | None:
    """Parse an uncompressed `profile.proto`; None if `data` has another format.

    Raises:
        ValueError: the profile is not a heap profile.
    """
    try:
        # Profile: 1 sample_type, 6 string_table, 9 time_nanos
        profile = _message(data)
        strings = [str(text, "utf-8", "replace") for text in profile[6]]
        types = [strings[_message(each)[1][0]] for each in profile[1]]
        if set(_COLUMNS) <= set(types):
            columns = [types.index(name) for name in _COLUMNS]
            return HeapProfile(
                origin=origin,
                time_s=sum(profile[9]) / 1e9 or None,
                stacks=_stacks(_binary_rows(profile, strings, columns)),
            )
    except ValueError, LookupError, TypeError:
        return None
    if types:
        raise ValueError(f"this is a {types[-1]} profile; fetch /debug/pprof/heap")
    return None


def _binary_rows(
    profile: dict[int, list[Any]], strings: list[str], columns: list[int]
) -> Iterator[_Row]:
    # Profile.function (5): 1 id, 2 name
    names = {each[1][0]: strings[sum(each[2])] for each in map(_message, profile[5])}
    # Profile.location (4): 1 id, 4 line (1 function_id), inlined functions first
    locations = {
        each[1][0]: [names[_message(line)[1][0]] for line in each[4]]
        for each in map(_message, profile[4])
    }
    # Profile.sample (2): 1 location_id, 2 value
    for sample in map(_message, profile[2]):
        frames = (name for at in _integers(sample[1]) for name in locations[at])
        values = list(_integers(sample[2]))
        yield list(islice(frames, _FRAMES_MAX)), [values[n] for n in columns]


def _message(data: bytes) -> dict[int, list[Any]]:
    message: dict[int, list[Any]] = defaultdict(list)
    for number, value in fields(data):
        message[number].append(value if isinstance(value, int) else bytes(value))
    return message


def _integers(values: Iterable[int | bytes]) -> Iterator[int]:
    """Yield the numbers of a repeated field, packed or not."""
    for value in values:
        if isinstance(value, int):
            yield value
            continue
        position = 0
        while position < len(value):
            number, position = read_varint(value, position)
            yield number


def _stacks(rows: Iterable[_Row]) -> tuple[HeapStack, ...]:
    """Add up rows with the same frames; most bytes in use first.

    Go writes a row for each stack and object size.
    """
    largest: dict[tuple[str, ...], int] = defaultdict(int)
    sums: dict[tuple[str, ...], list[int]] = defaultdict(lambda: [0] * len(_COLUMNS))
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
