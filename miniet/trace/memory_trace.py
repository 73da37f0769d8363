"""`MemoryTrace`: a server's memory during a block of code, by component."""

import os
import tracemalloc
from base64 import b64encode
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property
from html import escape
from typing import Any

from miniet.common.private_files import write_private
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.trace.data.end import TraceEnd
from miniet.trace.data.result import Result
from miniet.trace.data.samples import BACKEND_ROWS, HEAP
from miniet.trace.output.table import text_of

_OTHER_NAMES = {"lease heap": Component.LEASE}


@dataclass
class Handle:
    """Connects a `MemoryTrace` to the `Block` that records the trace.

    The `Block` runs in the server's process, which may be another process. The callable
    fields are methods of the `Block`. They are None once the trace has ended.
    """

    start: TraceEnd
    mark: Callable[[str], dict[str, int]] | None = None
    settle_and_mark: Callable[[str], Awaitable[dict[str, int]]] | None = None
    settle_end: Callable[[], Awaitable[None]] | None = None
    result: Result | None = None

    def close(self) -> None:
        """Drop the references to the `Block`, and so to its server."""
        self.mark = self.settle_and_mark = self.settle_end = None

    def __getstate__(self) -> dict[str, Any]:
        return {"start": self.start, "result": self.result}


class MemoryTrace:
    """How the server's memory rose and fell during a block, and why.

    `print(trace)` shows a table, and `trace["raft log"]` is one row's growth in bytes.
    Allocations of the calling code and its client are left out. Except in `timeline`,
    sizes are relative to the start of the block.

    `trace["backend"]` counts only the backend's Python objects. Its pages are not on
    the heap: "backend size" is the file, "backend size in use" the part that holds
    data, and "mapped backend" the part that is resident.

    The printed figures have these limits:

    - A component that frees older memory can seem to grow by up to 32 KiB, so a smaller
      total growth is printed as `near 0`.
    - A maximum without `~` can be off by about 10%, and by more below 1 MiB.
    - Maxima miss temporary memory inside one call, and a shape can miss repeats of a
      short spike.
    - Memory that your code frees at the same moment can hide the server's growth,
      unless the server has `process=True`.
    - Beyond several hundred keys or puts, sizes with `~` can be off twofold or read 0,
      and `History` can be further off.
    - `?` means that the writes were counted under a shorter prefix.
    - The keys in `Contents` include deleted ones that the keyIndex still holds.
    - In a row marked `(watch)` or `(range)`, only `Sent` includes other rows' keys.
    - Backups and keep-alives count as `Sent`, but have no key.
    - Among four or more sibling prefixes, a leak may get its own row only when it has
      outgrown the others.
    - The summary names a row of new keys that has stopped rising only from 64 KiB.
    - The estimate for etcd omits deletes of over 10,000 keys at once, and calls that
      wait for a lock or an election; it says `at least` if these could be large.
    - What etcd would load for a watch or a range is estimated from a sample of the
      records. The sample can miss a few large values among many small ones.

    In a store of 2 MiB or more, a traced range comparison can wait for a backend
    commit, as a get does. If that commit fails, the txn returns its error.
    """

    def __init__(self, start: Handle) -> None:
        self._handle = start

    @property
    def before(self) -> Capture:
        """The server's memory when the `with` block began."""
        return self._handle.start.capture

    @property
    def after(self) -> Capture | None:
        """The server's memory when the `with` block ended; None until then."""
        return result_of(self).end.capture if self._handle.result else None

    @property
    def by_component(self) -> dict[Component, int]:
        """Growth in bytes of each component that changed, largest change first."""
        return result_of(self).by_component

    @property
    def total_bytes(self) -> int:
        """Growth of the server's Python heap."""
        return sum(self.by_component.values())

    @property
    def estimated(self) -> frozenset[Component]:
        """The components whose growth in `by_component` is partly estimated.

        These components freed memory that was allocated before the trace, and
        tracemalloc cannot see such frees.
        """
        return result_of(self).estimated

    @property
    def peak_bytes(self) -> int:
        """The highest growth of the server's Python heap during the block."""
        return sum(self.peak_by_component.values())

    @property
    def peak_by_component(self) -> dict[Component, int]:
        """Growth of each component at the moment of the peak, largest first."""
        return result_of(self).peak.growth()

    @cached_property
    def snapshots(self) -> tuple[tracemalloc.Snapshot, tracemalloc.Snapshot]:
        """Snapshots of the server's whole process, at the block's start and end."""
        result = result_of(self)
        return result.start.snapshot(), result.end.snapshot()

    @property
    def timeline(self) -> dict[str, list[Any]]:
        """The sizes over time, as columns for pandas or matplotlib.

        The columns are `time_s`, each size in the table, `is_measured` and `mark`. The
        sizes are in bytes, and include what the server held before the block. Where
        `is_measured` is false, the sizes are estimated from the server's item counts.
        Such a point lies between two measurements, or includes memory that was
        allocated before tracing began.
        """
        return result_of(self).samples.columns()

    def mark(self, label: str) -> dict[str, int]:
        """Measure the server now, and name this point of the timeline.

        Call it inside the `with` block, after a stage of your load. Do not `await` it.

        Returns:
            The current sizes in bytes, by name, such as "raft log" or "backend size".
        """
        if not isinstance(label, str) or not label.strip():
            raise ValueError(f"a mark needs a text as its label, not {label!r}")
        if self._handle.mark is None:
            raise RuntimeError("this trace has ended; call mark() inside its block")
        return self._handle.mark(label)

    def save_report(self, path: str | os.PathLike[str]) -> None:
        """Write an HTML report with the timeline and flame graphs."""
        from miniet.report.html.writer import write_page
        from miniet.trace.output.page import page_of

        write_private(path, write_page(page_of(result_of(self))))

    def __getitem__(self, name: str) -> int:
        name = _OTHER_NAMES.get(name, name)
        for component in Component:
            if name in (component, component.label):
                return self.by_component.get(component, 0)
        if name == HEAP:
            return self.total_bytes
        if name in BACKEND_ROWS:
            growth = result_of(self).backend_growth()[name]
            if growth is None:
                raise KeyError(f"{name!r} is unavailable on this operating system")
            return growth
        labels = [*(component.label for component in Component), *BACKEND_ROWS]
        known = ", ".join(map(repr, labels))
        raise KeyError(f"unknown component {name!r}; use one of {known}")

    def __repr__(self) -> str:
        if self._handle.result is None:
            return "<MemoryTrace, incomplete>"
        return text_of(self._handle.result)

    def _repr_html_(self) -> str | None:
        if self._handle.result is None:
            return None
        from miniet.report import plot
        from miniet.trace.output.chart import trace_png

        text = f"<pre>{escape(repr(self))}</pre>"
        try:
            png = b64encode(trace_png(result_of(self))).decode()
        except plot.PlotsMissingError as error:
            return f"{text}<p>{escape(str(error))}</p>"
        about = "Memory by component over time"
        return (
            f'<img alt="{about}" width="800" src="data:image/png;base64,{png}">{text}'
        )


def result_of(trace: MemoryTrace) -> Result:
    """Return a trace's `Result`; raise RuntimeError if the trace is incomplete."""
    if trace._handle.result is None:
        raise RuntimeError(
            "the trace is incomplete: its with block is still running, or the "
            "server was stopped or paused, or the last measurement was interrupted"
        )
    return trace._handle.result
