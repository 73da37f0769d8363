"""`MemoryTrace`: a tracemalloc diff of a block of code, by server component."""

import gc
import os
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import cached_property
from html import escape
from importlib import import_module
from pathlib import Path

from miniet.memory import stacks
from miniet.memory.capture import Capture
from miniet.memory.compare import Growth, compare, line_growth
from miniet.memory.components import Component
from miniet.memory.peak import PeakFinder
from miniet.memory.traced import Traced
from miniet.server.member.tracing import LATE_IMPORTS
from miniet.server.node import Node
from miniet.server.rpc.workers import in_thread
from miniet.units import KIB, signed_size

_Row = tuple[str, str, str, str]
_SIDES = ("left", "right", "right", "left")

_COUNTS = {
    Component.RAFT: {"raft_entry_count": ("entry", "entries")},
    Component.MVCC: {
        "index_key_count": ("key", "keys"),
        "index_revision_count": ("revision", "revisions"),
    },
    Component.LEASE: {"lease_count": ("lease", "leases")},
    Component.WATCH: {
        "watcher_count": ("watcher", "watchers"),
        "held_event_count": ("queued event", "queued events"),
    },
    Component.SERVER: {"connection_count": ("connection", "connections")},
}
_BACKEND_ROWS = {
    "backend size": "the file, not on the heap",
    "backend size in use": "its pages that hold data",
    "mapped backend": "its resident pages, part of RSS",
}
"""The rows below the heap. Diffs of captures have the same names for these sizes."""
_LATE_IMPORTS = (*LATE_IMPORTS, "miniet.embedded.budget")
"""Modules that a server imports on first use. They are no part of a block's growth."""
_CLIENT_IMPORTS = ("miniet.client.etcd", "grpc._channel")
"""The same for the built-in client; grpcio imports the second for its first channel."""
_UNCERTAIN_BYTES = 32 * KIB
"""Older objects that the server replaces can look like this much growth."""
_ESTIMATE_NOTE = (
    "~ Estimated from the counts: tracemalloc cannot see frees of memory allocated\n"
    "  before tracing began. To measure them, call set_tracing(True) before writing."
)


class MemoryTrace:
    """How the server's memory changed during a block, and how high it rose.

    `print(trace)` shows a table, and `trace["raft log"]` is one row's growth in bytes.
    Allocations of the calling code and its client are left out. All sizes are relative
    to the start of the block.

    `trace["backend"]` counts only the backend's Python objects. Its pages are not on
    the heap: "backend size" is the file, "backend size in use" the part that holds
    data, and "mapped backend" the part that is resident.

    Attributes:
        before, after: the captures at both ends of the block.
    """

    def __init__(self, before: Capture) -> None:
        self.before = before
        self.after: Capture | None = None
        self._highest: stacks.Lines = {}

    @property
    def by_component(self) -> dict[Component, int]:
        """Growth in bytes of each component that changed, largest change first."""
        return {each.component: each.growth_bytes for each in self._growth().components}

    @property
    def total_bytes(self) -> int:
        """Growth of the server's Python heap."""
        return sum(self.by_component.values())

    @property
    def estimated(self) -> frozenset[Component]:
        """Components that freed memory older than the trace; see `by_component`."""
        changed = self._growth().components
        return frozenset(each.component for each in changed if each.is_estimated)

    @property
    def peak_bytes(self) -> int:
        """The highest growth of the server's Python heap during the block.

        It is an upper bound if any component is `estimated`.
        """
        return sum(self.peak_by_component.values())

    @property
    def peak_by_component(self) -> dict[Component, int]:
        """Growth of each component at the moment of the peak, largest first."""
        sizes = {c: _total({c: lines}) for c, lines in self._peak_lines().items()}
        return dict(sorted(sizes.items(), key=lambda item: -item[1]))

    @cached_property
    def snapshots(self) -> tuple[tracemalloc.Snapshot, tracemalloc.Snapshot]:
        """The standard snapshots at both ends, of the server's whole process."""
        before, after = (
            stacks.unpack(traced.packed_snapshot, traced.frame_count)
            for traced in map(_traced, (self.before, self._after()))
        )
        return before, after

    def save_report(self, path: str | os.PathLike[str]) -> None:
        """Write an HTML report with flame graphs of the growth, frees and peak."""
        from miniet.report.html.memory import diff_page
        from miniet.report.html.writer import write_page

        page = diff_page(self.before, self._after(), self._peak_lines(), self._rows())
        Path(path).write_text(write_page(page), "utf-8")

    def __getitem__(self, name: str) -> int:
        if name == "key index":  # the label of earlier releases
            name = Component.MVCC
        for component in Component:
            if name in (component, component.label):
                return self.by_component.get(component, 0)
        if name == "Python heap":
            return self.total_bytes
        if name in _BACKEND_ROWS:
            growth = self._backend_growth()[name]
            if growth is None:
                raise KeyError(f"{name!r} is unavailable on this operating system")
            return growth
        labels = [*(component.label for component in Component), *_BACKEND_ROWS]
        known = ", ".join(map(repr, labels))
        raise KeyError(f"unknown component {name!r}; use one of {known}")

    def __repr__(self) -> str:
        if self.after is None:
            return "<MemoryTrace, incomplete>"
        lines = [
            f"{name:<22}{growth:>12}{peak:>15}  {note}".rstrip()
            for name, growth, peak, note in self._rows()
        ]
        return "\n".join([*lines, _ESTIMATE_NOTE] if self.estimated else lines)

    def _repr_html_(self) -> str | None:
        if self.after is None:
            return None
        rows = [
            "".join(
                f'<{tag} style="text-align:{side}">{escape(cell)}</{tag}>'
                for cell, side in zip(row, _SIDES, strict=True)
            )
            for position, row in enumerate(self._rows())
            for tag in ["td" if position else "th"]
        ]
        note = f"<p>{escape(_ESTIMATE_NOTE)}</p>" if self.estimated else ""
        return f"<table><tr>{'</tr><tr>'.join(rows)}</tr></table>{note}"

    def _rows(self) -> list[_Row]:
        grown, peak = self.by_component, self.peak_by_component
        estimated = self.estimated

        def weight(component: Component) -> int:
            return max(abs(grown.get(component, 0)), abs(peak.get(component, 0)))

        def row(name: str, group: list[Component], note: str = "") -> _Row:
            about, at_most = ("~ ", "<= ") if estimated & {*group} else ("", "")
            growth, top = (sum(by.get(c, 0) for c in group) for by in (grown, peak))
            return name, about + signed_size(growth), at_most + signed_size(top), note

        noise_bytes = max(KIB, sum(map(weight, Component)) // 100)
        ordered = sorted(Component, key=weight, reverse=True)
        shown = [c for c in ordered if self._contents(c) or weight(c) >= noise_bytes]
        others = [c for c in ordered if c not in shown and weight(c)]
        name, total, top, note = row("Python heap", ordered)
        if estimated and abs(self.total_bytes) < _UNCERTAIN_BYTES:
            total, note = "near 0", f"the rows' sum, {total}, is too small to estimate"
        notes = {c: self._contents(c) for c in shown}
        notes[Component.BACKEND] = "only Python objects; its pages are below"
        pages = {
            name: "unavailable" if growth is None else signed_size(growth)
            for name, growth in self._backend_growth().items()
        }
        return [
            ("Component", "Growth", "At peak", "Contents"),
            *(row(c.label, [c], notes[c]) for c in shown),
            *([row("smaller parts", others)] if others else []),
            (name, total, top, note),
            *((name, pages[name], "", note) for name, note in _BACKEND_ROWS.items()),
        ]

    def _backend_growth(self) -> dict[str, int | None]:
        """Return the growth of each of `_BACKEND_ROWS`; None if it is unavailable."""
        before, after = (
            capture.process.mapped_bytes if capture.process else None
            for capture in (self.before, self._after())
        )
        sizes = (
            self._count_growth("backend_size_bytes"),
            self._count_growth("backend_in_use_bytes"),
            None if before is None or after is None else after - before,
        )
        return dict(zip(_BACKEND_ROWS, sizes, strict=True))

    def _after(self) -> Capture:
        if self.after is None:
            raise RuntimeError(
                "the trace is incomplete: its with block is still running or raised an "
                "exception; to trace code that fails, catch the error inside the block"
            )
        return self.after

    def _growth(self) -> Growth:
        return compare(self.before, self._after())

    def _peak_lines(self) -> stacks.Lines:
        """Return the growth of each line at the peak, which may be at either end."""
        start, end = _traced(self.before).lines, _traced(self._after()).lines
        highest = max(start, end, self._highest, key=_total)
        grown = {c: line_growth(start[c], highest[c]) for c in Component}
        return {component: lines for component, lines in grown.items() if lines}

    def _count_growth(self, count: str) -> int:
        before, after = self.before.counts, self._after().counts
        return int(getattr(after, count) - getattr(before, count))

    def _contents(self, component: Component) -> str:
        return ", ".join(
            f"{growth:+,} {one if abs(growth) == 1 else many}"
            for count, (one, many) in _COUNTS.get(component, {}).items()
            if (growth := self._count_growth(count))
        )


async def import_ahead(has_clients: bool) -> None:
    """Import what a traced block may need; best before tracing is switched on."""
    modules = _LATE_IMPORTS + (_CLIENT_IMPORTS if has_clients else ())
    await in_thread(lambda: [*map(import_module, modules)])


@asynccontextmanager
async def trace_memory(
    server: Node, settle: Callable[[], Awaitable[None]], has_clients: bool = True
) -> AsyncIterator[MemoryTrace]:
    """Trace a block. Run this in the server's process; the trace can be pickled.

    Args:
        settle: waits until the server is idle and has committed.
        has_clients: whether `client()` creates its clients in this process.
    """
    await import_ahead(has_clients)

    async def read() -> Capture:
        await settle()
        # Garbage and the interpreter's free lists are traced, but nobody holds them.
        gc.collect()
        return await server.capture(with_snapshot=True)

    await settle()
    reader, holder = server._memory_reader(), object()
    await reader.set_tracing(True, holder=holder)
    try:
        trace = MemoryTrace(await read())
        with PeakFinder() as peak:
            yield trace
            after = await read()
        if (
            after.traced is None
            or after.traced.since_s != _traced(trace.before).since_s
        ):
            raise RuntimeError(
                "tracing was turned off inside trace_memory(), or the server has "
                "restarted; end the block before that"
            )
        trace.after, trace._highest = after, stacks.with_source(peak.lines())
    finally:
        if server.is_running and server._memory_reader() is reader:
            await reader.set_tracing(False, holder=holder)


def _traced(capture: Capture) -> Traced:
    if capture.traced is None:
        raise RuntimeError("the capture was taken while tracing was off")
    return capture.traced


def _total(lines: stacks.Lines) -> int:
    return sum(line.bytes for found in lines.values() for line in found)
