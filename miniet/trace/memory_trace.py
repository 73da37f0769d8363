"""`MemoryTrace`: a server's memory during a block of code, by component."""

import os
import sys
import tracemalloc
from base64 import b64encode
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from miniet.memory import stacks
from miniet.memory.capture import Capture
from miniet.memory.compare import Growth, compare, untraced_bytes
from miniet.memory.components import Component
from miniet.memory.traced import Traced
from miniet.trace import layout
from miniet.trace.end import TraceEnd
from miniet.trace.layout import Row
from miniet.trace.marks import TRUNCATION, Mark
from miniet.trace.peak import Peak
from miniet.trace.samples import BACKEND_ROWS, HEAP, HEAP_ROWS, Samples
from miniet.units import KIB, counted, signed_size, size

if TYPE_CHECKING:
    from miniet.report.html.page import Page

_COUNTS = {
    Component.RAFT: {"raft_last_index": ("entry", "entries")},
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
_UNCERTAIN_BYTES = 32 * KIB
"""Older objects that the server replaces can look like this much growth."""
_NOTICED_BYTES = 256 * KIB
"""A component of this size gets a row, however large the others are."""
_ESTIMATE_NOTE = (
    "tracemalloc cannot see frees of memory that is older than the tracing."
)
_ESTIMATE_HINT = " To measure them, call set_tracing(True) before writing."


class Block(Protocol):
    """The running block of a trace, in the server's process."""

    def mark(self, label: str) -> dict[str, int]: ...
    async def settle_and_mark(self, label: str) -> dict[str, int]: ...
    async def settle_end(self) -> None: ...


class MemoryTrace:
    """How the server's memory rose and fell during a block, and why.

    `print(trace)` shows a table, and `trace["raft log"]` is one row's growth in bytes.
    Allocations of the calling code and its client are left out. Except in `timeline`,
    sizes are relative to the start of the block.

    `trace["backend"]` counts only the backend's Python objects. Its pages are not on
    the heap: "backend size" is the file, "backend size in use" the part that holds
    data, and "mapped backend" the part that is resident.
    """

    def __init__(self, start: TraceEnd) -> None:
        self._start = start
        self._end: TraceEnd | None = None
        self._peak: Peak
        self._samples = Samples()
        self._marks: list[Mark] = []
        self._server_notes: list[str] = []
        self._summary: list[str] = []
        # Under `miniet trace`: the name of the command, or "" if there is none.
        self._command: str | None = None
        # Set while the block runs.
        self._block: Block | None = None
        self._remote_mark: Callable[[str], dict[str, int]] | None = None

    @property
    def before(self) -> Capture:
        """The capture at the start of the block."""
        return self._start.capture

    @property
    def after(self) -> Capture | None:
        """The capture at the end of the block; None until then."""
        return self._end.capture if self._end else None

    @property
    def by_component(self) -> dict[Component, int]:
        """Growth in bytes of each component that changed, largest change first."""
        return {each.component: each.growth_bytes for each in self._growth.components}

    @property
    def total_bytes(self) -> int:
        """Growth of the server's Python heap."""
        return sum(self.by_component.values())

    @property
    def estimated(self) -> frozenset[Component]:
        """Components that freed memory older than the trace; see `by_component`."""
        changed = self._growth.components
        return frozenset(each.component for each in changed if each.is_estimated)

    @property
    def peak_bytes(self) -> int:
        """The highest growth of the server's Python heap during the block."""
        return sum(self.peak_by_component.values())

    @property
    def peak_by_component(self) -> dict[Component, int]:
        """Growth of each component at the moment of the peak, largest first."""
        self._ends()
        return self._peak.growth()

    @cached_property
    def snapshots(self) -> tuple[tracemalloc.Snapshot, tracemalloc.Snapshot]:
        """The standard snapshots at both ends, of the server's whole process."""
        before, after = (
            stacks.unpack(traced.packed_snapshot, traced.frame_count)
            for traced in (_traced(end.capture) for end in self._ends())
        )
        return before, after

    @property
    def timeline(self) -> dict[str, list[Any]]:
        """The sizes over time, as columns for pandas or matplotlib.

        The columns are `time_s`, each row of the table, `is_measured` and `mark`. Sizes
        are in bytes, and include what the server held before the block. Where
        `is_measured` is false, the counts fill in between two measurements, or for
        memory that is older than the tracing.
        """
        self._ends()
        return self._samples.columns()

    def mark(self, label: str) -> dict[str, int]:
        """Measure the server now, and name this point of the timeline.

        Call it inside the block, after a stage. Do not `await` it.

        Returns:
            The size of each row in bytes, as in `timeline`.
        """
        if not isinstance(label, str) or not label.strip():
            raise ValueError(f"a mark needs a text as its label, not {label!r}")
        if self._remote_mark:
            return self._remote_mark(label)
        return self._running_block().mark(label)

    def save_report(self, path: str | os.PathLike[str]) -> None:
        """Write an HTML report with the timeline and flame graphs."""
        from miniet.report.html.writer import write_page

        Path(path).write_text(write_page(self._page()), "utf-8")

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | dict.fromkeys(("_block", "_remote_mark"))

    def __getitem__(self, name: str) -> int:
        if name == "key index":  # the label of earlier releases
            name = Component.MVCC
        for component in Component:
            if name in (component, component.label):
                return self.by_component.get(component, 0)
        if name == HEAP:
            return self.total_bytes
        if name in BACKEND_ROWS:
            growth = self._backend_growth()[name]
            if growth is None:
                raise KeyError(f"{name!r} is unavailable on this operating system")
            return growth
        labels = [*(component.label for component in Component), *BACKEND_ROWS]
        known = ", ".join(map(repr, labels))
        raise KeyError(f"unknown component {name!r}; use one of {known}")

    def __repr__(self) -> str:
        if self._end is None:
            return "<MemoryTrace, incomplete>"
        table = self._table(is_ascii=layout.needs_ascii())
        return layout.write(
            table, [*layout.legend(self._marks), *self._notes()], self._summary
        )

    def _repr_html_(self) -> str | None:
        if self._end is None:
            return None
        from miniet.report import plot
        from miniet.trace.chart import trace_png

        text = f"<pre>{escape(repr(self))}</pre>"
        try:
            png = b64encode(trace_png(self._samples)).decode()
        except plot.PlotsMissingError as error:
            return f"{text}<p>{escape(str(error))}</p>"
        about = "Memory by component over time"
        return (
            f'<img alt="{about}" width="800" src="data:image/png;base64,{png}">{text}'
        )

    def _page(self) -> "Page":
        from miniet.report.html.memory import diff_page
        from miniet.trace.page import peak_flame, with_summary, with_timeline

        before, after = (end.capture for end in self._ends())
        diff = diff_page(before, after, peak_flame(self._peak))
        table, notes = self._table(), self._notes()
        older = [
            c
            for c, n in untraced_bytes(before).items()
            if n > max(KIB, self._peak.least[c.label] // 20)
        ]
        page = with_timeline(
            diff, self._samples, self._marks, table, notes, older, self._peak
        )
        program = Path(sys.argv[0]).name if self._command is None else self._command
        return with_summary(page, self._summary, program, after.profile)

    async def _mark_when_idle(self, label: str) -> dict[str, int]:
        """Serve the `mark` of a blocking `Server`, which can wait for the server."""
        return await self._running_block().settle_and_mark(label)

    async def _settle_end(self) -> None:
        await self._running_block().settle_end()

    def _running_block(self) -> Block:
        if self._block is None:
            raise RuntimeError("this trace has ended; call mark() inside its block")
        return self._block

    def _table(self, *, is_ascii: bool = False) -> list[tuple[str, str, str, str]]:
        grown, samples = self.by_component, self._samples

        def series(group: list[Component]) -> list[int]:
            columns = (samples.series(component.label) for component in group)
            return [*map(sum, zip(*columns, strict=True))]

        def rise(sizes: list[int]) -> int:
            return max(sizes) - sizes[0] if sizes else 0

        def row(name: str, group: list[Component]) -> Row:
            sizes, growth = series(group), sum(grown.get(c, 0) for c in group)
            rows = [HEAP] if name == HEAP else [c.label for c in group]
            return Row(
                name,
                "~ " * any(self._has_estimate(r, growth) for r in rows)
                + signed_size(growth),
                "~ " * any(map(self._is_estimated_maximum, rows))
                + signed_size(rise(sizes)),
                sizes,
            )

        weight = {c: max(abs(grown.get(c, 0)), rise(series([c]))) for c in Component}
        noise_bytes = max(KIB, min(sum(weight.values()) // 100, _NOTICED_BYTES))
        ordered = sorted(Component, key=weight.__getitem__, reverse=True)
        marked = {mark.component for mark in self._marks}
        shown = [
            c
            for c in ordered
            if self._contents(c)
            or weight[c] >= (KIB if c in marked else noise_bytes)
            or self._peak.is_estimate(c.label)
        ]
        others = [c for c in ordered if c not in shown and weight[c]]
        rows = [row(component.label, [component]) for component in shown]
        rows += [row("smaller parts", others)] if others else []
        rows.append(row(HEAP, ordered))
        if self._is_near_zero:
            rows[-1] = replace(rows[-1], growth="near 0")
        for name, growth in self._backend_growth().items():
            if growth is None:
                rows.append(Row(name, "unavailable", ""))
            else:
                sizes = samples.series(name)
                rows.append(
                    Row(name, signed_size(growth), signed_size(rise(sizes)), sizes)
                )
        return layout.cells(rows, samples, self._marks, is_ascii=is_ascii)

    @property
    def _is_near_zero(self) -> bool:
        return bool(self.estimated) and abs(self.total_bytes) < _UNCERTAIN_BYTES

    def _notes(self) -> list[str]:
        notes, points = [], self._samples.all
        if contents := ", ".join(filter(None, map(self._contents, Component))):
            notes.append(f"Contents: {contents}.")
        if any(name == Component.BACKEND.label for name, *_ in self._table()):
            notes.append("`backend` counts Python objects; `backend size` is the file.")
        notes += self._server_notes
        if (count := sum(point.is_walked for point in points)) < len(points):
            notes.append(
                f"tracemalloc measured {count} of {len(points)} points; the server's "
                "counts fill in the rest."
            )
        if any(map(self._peak.is_estimate, (*HEAP_ROWS, HEAP))):
            notes.append(
                "~ Maximum: an estimate, because it fell between measurements."
            )
            if (rise_bytes := self._peak.unattributed_bytes) >= _NOTICED_BYTES:
                notes[-1] += (
                    f" Up to {size(rise_bytes)} of the process was not attributed."
                )
        notes += [
            f"~ {each.component.label}: measured "
            f"{signed_size(each.after_bytes - each.before_bytes)}, less about "
            f"{size(each.untraced_freed_bytes)} of older memory that it freed."
            for each in self._growth.components
            if each.is_estimated
        ]
        if self._is_near_zero:
            total = signed_size(self.total_bytes)
            notes.append(f"~ The rows' sum, {total}, is too small to estimate.")
        if self.estimated:
            notes.append(_ESTIMATE_NOTE + _ESTIMATE_HINT * (self._command is None))
        return notes

    def _is_estimated_maximum(self, row: str) -> bool:
        rise_bytes = self._samples.rise_bytes(row)
        return self._peak.is_estimate(row) or self._has_estimate(row, rise_bytes)

    def _has_estimate(self, row: str, size_bytes: int) -> bool:
        """Return whether estimated frees can have changed a figure of this size."""
        parts = (c for c in self._growth.components if row in (HEAP, c.component.label))
        return sum(each.untraced_freed_bytes for each in parts) > abs(size_bytes) // 50

    def _backend_growth(self) -> dict[str, int | None]:
        """Return the growth of each of `BACKEND_ROWS`; None if it is unavailable."""
        before, after = (
            end.sizes.process.mapped_bytes if end.sizes.process else None
            for end in self._ends()
        )
        sizes = (
            self._count_growth("backend_size_bytes"),
            self._count_growth("backend_in_use_bytes"),
            None if before is None or after is None else after - before,
        )
        return dict(zip(BACKEND_ROWS, sizes, strict=True))

    def _ends(self) -> tuple[TraceEnd, TraceEnd]:
        if self._end is None:
            raise RuntimeError(
                "the trace is incomplete: its with block is still running, or the "
                "server was stopped or paused, or the last measurement was interrupted"
            )
        return self._start, self._end

    @cached_property
    def _growth(self) -> Growth:
        return compare(*(end.sizes for end in self._ends()))

    def _count_growth(self, count: str) -> int:
        before, after = (end.sizes.counts for end in self._ends())
        return int(getattr(after, count) - getattr(before, count))

    def _contents(self, component: Component) -> str:
        changes = [
            f"{growth:+,} {one if abs(growth) == 1 else many}"
            for count, (one, many) in _COUNTS.get(component, {}).items()
            if (growth := self._count_growth(count))
        ]
        truncated = self._count_growth("raft_first_index")
        is_marked = any(m.name == TRUNCATION and not m.is_own for m in self._marks)
        if changes and component is Component.RAFT and is_marked:
            changes[0] += f" ({truncated:,} truncated)"
        indexed, live = map(self._count_growth, ("index_key_count", "key_count"))
        deleted = indexed - live
        if changes and component is Component.MVCC and deleted > 0:
            changes[-1] += f" ({counted(deleted, 'deleted key')} not yet compacted)"
        return ", ".join(changes)


def _traced(capture: Capture) -> Traced:
    if capture.traced is None:
        raise RuntimeError("the capture was taken while tracing was off")
    return capture.traced
