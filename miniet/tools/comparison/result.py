"""`MemoryComparison`: the readings of each stage, and the table that shows them."""

from collections.abc import Iterator
from dataclasses import dataclass
from textwrap import fill

from miniet.common.terminal import escape
from miniet.common.units import MIB

_FACTOR = 1.5
_WIDTH = 80
_COLUMN_WIDTH = 6
_Column = tuple[str, str]  # (heading, title)
_Row = dict[_Column, str]
_OPTIONAL = {
    ("etcd's RSS", "start"): "etcd's RSS",
    ("etcd's RSS", "peak"): "etcd's peak RSS",
    ("resident", "node"): "the node's resident pages",
    ("resident", "etcd"): "etcd's resident pages",
}


@dataclass(frozen=True, slots=True)
class NodeReading:
    """The toy node at the end of a stage.

    heap_bytes: the raft log, index, leases and watchers, as tracemalloc measures them.
    estimate_bytes: the estimate of the same structures in etcd.
    traced_peak_bytes: the highest rise of Python's heap above the stage's start.
    file_bytes: the backend's size.
    resident_bytes: the resident part of that file; None except on Linux.
    """

    heap_bytes: int
    estimate_bytes: int
    traced_peak_bytes: int
    file_bytes: int
    resident_bytes: int | None


@dataclass(frozen=True, slots=True)
class EtcdReading:
    """A real etcd at the end of a stage; None if the platform cannot measure a value.

    heap_bytes: Go's live heap, minus that of the empty member.
    start_rss_bytes, peak_rss_bytes: the RSS when the stage began, and its peak.
    allocated_bytes: all that Go allocated in the stage, even if it was freed again.
        None after a restart. The table omits it.
    file_bytes: the backend's size, `dbSize`.
    resident_bytes: the resident part of that file.
    """

    heap_bytes: int
    start_rss_bytes: int | None
    peak_rss_bytes: int | None
    allocated_bytes: int | None
    file_bytes: int
    resident_bytes: int | None


@dataclass(frozen=True, slots=True)
class Stage:
    """One row of the table; `etcd` is None if only the node ran."""

    name: str
    node: NodeReading
    etcd: EtcdReading | None = None


@dataclass(frozen=True, slots=True, repr=False)
class MemoryComparison:
    """The result of `miniet.compare_memory`; it prints as a table.

    version: the etcd release that ran, or that the node emulated.
    stages: the readings in bytes, in the order of the experiment.
    """

    version: str
    stages: tuple[Stage, ...]

    def __repr__(self) -> str:
        rows = [_cells(stage) for stage in self.stages]
        known = [key for key in rows[0] if any(row[key] for row in rows)]
        names = [escape(stage.name) for stage in self.stages]
        notes = (fill(note, _WIDTH) for note in self._notes(rows, known))
        return "\n".join([*_table(names, rows, known), "", *notes])

    def _notes(self, rows: list[_Row], known: list[_Column]) -> Iterator[str]:
        yield (
            f"heap: measured in the node; estimated (est.) for etcd {self.version}"
            + ("; live in etcd." if self.stages[0].etcd else ".")
        )
        yield "traced peak: the highest rise of the node's Python heap in the stage."
        if self.stages[0].etcd is None:
            yield 'No etcd ran. To check the node, pass etcd="etcd" or a path.'
        else:
            yield (
                "etcd's RSS: its whole process. Compare peak - start to the traced "
                "peak."
            )
        if any("*" in cell for row in rows for cell in row.values()):
            yield (
                f"* Differs from etcd by over {_FACTOR} times and at least 1 MiB. "
                "Trust etcd's figure."
            )
        if missing := [_OPTIONAL[key] for key in rows[0] if key not in known]:
            yield f"This platform cannot measure {' or '.join(missing)}."


def _table(names: list[str], rows: list[_Row], columns: list[_Column]) -> Iterator[str]:
    """Yield the lines. A name that is too long for its column gets its own line."""
    groups = {h: [each for each in columns if each[0] == h] for h, _ in columns}
    headings = "".join(
        f"|{heading:^{_COLUMN_WIDTH * len(group)}}" for heading, group in groups.items()
    )
    width = min(_WIDTH - len(headings), 1 + max(map(len, ["MiB", *names])))
    yield f"{'':{width}}{headings}".rstrip()
    titles = {column: f"{column[1]} " for column in columns}
    for name, row in zip(["MiB", *names], [titles, *rows], strict=True):
        cells = "".join(
            "|" + "".join(row[column].rjust(_COLUMN_WIDTH) for column in group)
            for group in groups.values()
        )
        if len(name) > width:
            yield fill(name, _WIDTH)
        yield f"{name if len(name) <= width else '':{width}}{cells}".rstrip()


def _cells(stage: Stage) -> _Row:
    """Return the text in each column; it is empty for an unknown value."""
    node, etcd = stage.node, stage.etcd
    if etcd is None:
        return {
            ("heap", "node"): _cell(node.heap_bytes),
            ("heap", "est."): _cell(node.estimate_bytes),
            ("traced", "peak"): _cell(node.traced_peak_bytes),
            ("file", "node"): _cell(node.file_bytes),
            ("resident", "node"): _cell(node.resident_bytes),
        }
    start, peak = etcd.start_rss_bytes, etcd.peak_rss_bytes
    # Estimate the memory that etcd needed, to compare it with the node's peak. It is at
    # least the rise in RSS. It can be as much as the peak RSS, because etcd can reuse
    # pages that were already resident. Use the value in that range that is nearest to
    # the node's peak.
    needed = None
    if start is not None and peak is not None:
        needed = min(max(node.traced_peak_bytes, peak - start), peak)
    return {
        ("heap", "node"): _cell(node.heap_bytes, etcd.heap_bytes),
        ("heap", "est."): _cell(node.estimate_bytes, etcd.heap_bytes),
        ("heap", "etcd"): _cell(etcd.heap_bytes),
        ("traced", "peak"): _cell(node.traced_peak_bytes, needed),
        ("etcd's RSS", "start"): _cell(start),
        ("etcd's RSS", "peak"): _cell(peak),
        ("file", "node"): _cell(node.file_bytes, etcd.file_bytes),
        ("file", "etcd"): _cell(etcd.file_bytes),
        ("resident", "node"): _cell(node.resident_bytes, etcd.resident_bytes),
        ("resident", "etcd"): _cell(etcd.resident_bytes),
    }


def _cell(size_bytes: int | None, etcd_bytes: int | None = None) -> str:
    """Format a size in MiB, with at least three digits.

    Append `*` if it differs from `etcd_bytes` by more than a factor of 1.5, and by at
    least 1 MiB.
    """
    if size_bytes is None:
        return ""
    low, high = sorted((size_bytes, size_bytes if etcd_bytes is None else etcd_bytes))
    mark = "*" if high > _FACTOR * low and high - low >= MIB else " "
    mib = size_bytes / MIB
    decimals = 2 if mib < 9.995 else 1 if mib < 99.95 else 0
    return f"{mib:.{decimals}f}{mark}"
