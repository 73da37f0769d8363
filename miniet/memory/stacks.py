"""Group tracemalloc's raw traces by stack, attribute them, and pack them for transfer.

`tracemalloc.Snapshot.statistics` takes ten seconds per million blocks, so this module
works on the raw traces.
"""

import json
import re
import tracemalloc
import zlib
from _tracemalloc import _get_traces
from base64 import b64decode, b64encode
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from operator import attrgetter
from pathlib import Path
from typing import cast

from miniet.memory.attribution import ROOT, Frame, is_measurement, owner_of, shown_path
from miniet.memory.components import Component
from miniet.memory.traced import Line

Stack = tuple[Frame, ...]
"""The stack of an allocation, innermost frame first."""
Trace = tuple[int, int, Stack, int]
"""One allocated block: (domain, size in bytes, recorded frames, full stack depth)."""
Lines = Mapping[Component, tuple[Line, ...]]

_owner_of = lru_cache(maxsize=4096)(owner_of)
_DEFINITION = re.compile(r"(?:async def|def|class) (\w+)")


def current_traces() -> list[Trace]:
    """Return every traced block; the list itself is not traced."""
    return cast(list[Trace], _get_traces())


def sizes_by_stack(traces: Iterable[Trace]) -> dict[Stack, list[int]]:
    """Return the sizes of the blocks that each stack allocated.

    The loop allocates nothing per block, so it stays fast while tracing is on.
    """
    sizes: dict[Stack, list[int]] = defaultdict(list)
    for trace in traces:
        sizes[trace[2]].append(trace[1])
    return sizes


def attribute(sizes: Mapping[Stack, list[int]]) -> tuple[Lines, int, int]:
    """Sum the blocks by component and source line.

    Returns:
        The lines of each component, largest first, followed by the total bytes and the
        number of the blocks that belong to no component.
    """
    owned: dict[tuple[Component, Frame] | None, list[int]] = defaultdict(list)
    for stack, blocks in sizes.items():
        owned[_owner_of(stack)] += blocks
    lines: dict[Component, list[Line]] = {component: [] for component in Component}
    for owner, blocks in owned.items():
        if owner is not None:
            component, (file, line) = owner
            lines[component].append(
                Line(shown_path(file), line, sum(blocks), len(blocks))
            )
    for found in lines.values():
        found.sort(key=attrgetter("bytes"), reverse=True)
    others = owned[None]
    return {c: tuple(found) for c, found in lines.items()}, sum(others), len(others)


def with_source(lines: Lines) -> Lines:
    """Add the source text and the function name to each line.

    The report may be read on a machine that does not have the source files.
    """
    texts: dict[str, list[str]] = {}

    def quoted(line: Line) -> Line:
        if line.line < 1:
            return line
        try:
            if line.file not in texts:
                texts[line.file] = Path(ROOT, line.file).read_text("utf-8").split("\n")
            text = texts[line.file]
            source = text[line.line - 1].strip()
            return replace(line, source=source, function=function_at(text, line.line))
        except OSError, IndexError:  # the installation has changed since startup
            return line

    return {component: tuple(map(quoted, found)) for component, found in lines.items()}


def function_at(text: Sequence[str], number: int) -> str:
    """Return the qualified name of the function or class around line `number`.

    The name is derived from the indentation, because parsing miniet's files would stall
    a traced server for seconds.
    """
    names, depth = [], None
    for line in reversed(text[:number]):
        code = line.lstrip()
        indent = len(line) - len(code)
        # A line that starts with `)` may end a multi-line signature. Treat it as
        # indented, so that the search still finds the `def` above it.
        if code.startswith(")"):
            indent += 1
        if code and (depth is None or indent < depth):
            depth = indent
            if found := _DEFINITION.match(code):
                names.append(found[1])
        if depth == 0:
            break
    return ".".join(reversed(names)) or "<module>"


def interned(traces: Sequence[Trace]) -> list[Trace]:
    """Return a list in which equal traces share one tuple, to save memory."""
    return [*map(dict[Trace, Trace]().setdefault, traces, traces)]


def without_measurement(traces: Sequence[Trace]) -> tuple[Trace, ...]:
    """Drop the blocks that measuring allocated, without allocating per block."""
    dropped = {*filter(is_measurement, {trace[2] for trace in traces})}
    return tuple(trace for trace in traces if trace[2] not in dropped)


def pack(traces: Sequence[Trace]) -> str:
    """Encode traces as text, without the blocks that measuring itself allocated.

    tracemalloc's own snapshot file is a pickle, which a client must not accept from a
    server. So the format is compressed JSON with the number of blocks of each size for
    each stack.
    """
    groups: dict[tuple[int, Stack, int], list[tuple[int, int]]] = defaultdict(list)
    counts = Counter(without_measurement(traces))
    for (domain, size, stack, depth), count in counts.items():
        groups[domain, stack, depth].append((size, count))
    document = json.dumps([(*place, blocks) for place, blocks in groups.items()])
    return b64encode(zlib.compress(document.encode())).decode()


def unpack(packed: str, frame_count: int) -> tracemalloc.Snapshot:
    """Build a standard snapshot from the result of `pack`.

    Raises:
        ValueError: the text is damaged.
    """
    traces: list[Trace] = []
    try:
        for domain, frames, depth, blocks in json.loads(
            zlib.decompress(b64decode(packed))
        ):
            stack = tuple((file, line) for file, line in frames)
            for size, count in blocks:
                traces += [(domain, size, stack, depth)] * count
    except (ValueError, TypeError, zlib.error) as error:
        raise ValueError(f"the tracemalloc snapshot is damaged: {error}") from error
    return tracemalloc.Snapshot(tuple(traces), frame_count)
