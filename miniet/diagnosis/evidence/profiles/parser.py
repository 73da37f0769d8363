"""Parses saved Go heap profiles: the binary form, and the output of `pprof top`.

Both are already scaled up from Go's samples.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any

from miniet.common.protowire import fields, read_varint
from miniet.probe.heap_profile import COLUMNS, HeapProfile, Row, stacks_of

_FRAMES_MAX = 128
_CALLEES_MAX = 10
_FIELD_MAX = 15


_TOP_HEADER = re.compile(r"flat\s+flat%\s+sum%\s+cum\s+cum%")
_TOP_ROW = re.compile(r"\s*(-?[\d.]+[a-zA-Z]*)\s+\S+%\s+\S+%\s+(\S+)\s+\S+%\s+(\S+)")
_TOP_TOTAL = re.compile(r" of ([\d.]+[kMGT]?B) total")
_TOP_TYPE = re.compile(r"(?:Type: |sample_index ?= ?)(\w+)")
_TOP_SIZE = re.compile(r"([\d.]+)([kMGT]?)B")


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
    rows: list[Row] = []
    for column, sizes in flat.items():
        sizes[""] = max(totals.get(column, 0) - sum(sizes.values()), 0)
        callers = _callers(sizes, cumulative[column])
        for name, size in sizes.items():
            values = [size * (each == column) for each in COLUMNS]
            rows.append(([name, *callers[name]] if name else [], values))
    return HeapProfile(
        origin=origin,
        stacks=stacks_of(rows),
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
        if set(COLUMNS) <= set(types):
            columns = [types.index(name) for name in COLUMNS]
            return HeapProfile(
                origin=origin,
                time_s=sum(profile[9]) / 1e9 or None,
                stacks=stacks_of(_binary_rows(profile, strings, columns)),
            )
    except ValueError, LookupError, TypeError:
        return None
    if types:
        raise ValueError(f"this is a {types[-1]} profile; fetch /debug/pprof/heap")
    return None


def _binary_rows(
    profile: dict[int, list[Any]], strings: list[str], columns: list[int]
) -> Iterator[Row]:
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
