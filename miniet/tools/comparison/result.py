"""`MemoryComparison`: the readings of each stage, and the rows that show them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from textwrap import fill

from miniet.common.table import WIDTH, bottom_aligned, column_widths, span, table_lines
from miniet.common.terminal import escape
from miniet.common.units import MIB
from miniet.memory.structures import ON_HEAP, NodeSizes, Sizes

OTHER = "other live objects"
GARBAGE = "garbage and runtime"
MAPPED = "mapped backend"
PEAK = "peak in this stage"
TEMPORARY = "peak of temporary objects"
_TOTAL = "total (RSS)"
_STACKS = "  of which stacks"
_IN_USE = "  of which in use"
_COUNTS = {
    "live keys": attrgetter("key_count"),
    "revisions": attrgetter("revision_count"),
    "leases": attrgetter("lease_count"),
    "watchers": attrgetter("watcher_count"),
}
_HEADING_WIDTH_MAX = 16
_SHOWN_BYTES_MIN = MIB // 2
_SHOWN_STACK_BYTES_MIN = 4 * MIB  # an empty etcd has about 1 MiB


@dataclass(frozen=True, slots=True)
class NodeReading:
    """The toy node at the end of a stage.

    heap_bytes: the raft log, index, leases and watchers, as tracemalloc measures them.
    estimate_bytes: the estimate of the same structures in etcd.
    traced_peak_bytes: the highest rise of Python's heap above the stage's start.
    file_bytes: the backend's size.
    resident_bytes: the resident part of that file; None except on Linux.
    sizes: bytes by structure, like `ToyNode.memory()`; `sizes.etcd` is the estimate.
    temporary_bytes: the part of the traced peak that was free at the stage's end. It
        includes the experiment's own objects, such as a list of values to put.
    in_use_bytes: the part of the backend that is not free pages.
    key_count, lease_count, watcher_count: the live keys, the leases and the watchers.
    revision_count: the revisions in the keyIndex. Each put and each deleted key adds
        one, which stays until a compaction drops it.
    """

    heap_bytes: int
    estimate_bytes: int
    traced_peak_bytes: int
    file_bytes: int
    resident_bytes: int | None
    sizes: NodeSizes = field(hash=False, repr=False)
    temporary_bytes: int
    in_use_bytes: int
    key_count: int
    lease_count: int
    watcher_count: int
    revision_count: int


@dataclass(frozen=True, slots=True)
class EtcdReading:
    """A real etcd at the end of a stage; None if a value could not be measured.

    heap_bytes: Go's live heap, minus that of the empty member. With `node=False`, it is
        None if the second etcd, which measures it, has failed.
    start_rss_bytes, peak_rss_bytes: the RSS when the stage began, and its peak. In a
        stage with a restart, the peak covers both processes.
    allocated_bytes: all that Go allocated in the stage, even if it was freed again.
        None after a restart. The table omits it.
    file_bytes: the backend's size, `dbSize`. The file can be 16 MiB larger.
    resident_bytes: the resident part of that file.
    sizes: bytes by the name of the table's row, with "RSS" for the total. A value that
        could not be measured has no key. "WAL" includes up to 122 MiB that etcd
        preallocates.
    is_coarse: whether etcd sampled its heap so rarely that a structure's size can be
        wrong by a few MiB. That happens with Go 1.19 or older (Go issue 55100), or if
        the heap is measured on the first etcd.
    stack_bytes: the goroutines' stacks, which are part of "garbage and runtime".
    in_use_bytes: the part of the backend that is not free pages, `dbSizeInUse`. It can
        count compacted pages until the next write.
    key_count, lease_count, watcher_count: the live keys, the leases and the watchers.
        The last two are None if `heap_bytes` is.
    revision_count: as on the node, but counted in the backend's file. It is None if
        the file lagged behind a compaction or the last write.
    alarms: the active alarms, such as "NOSPACE".
    """

    heap_bytes: int | None
    start_rss_bytes: int | None
    peak_rss_bytes: int | None
    allocated_bytes: int | None
    file_bytes: int
    resident_bytes: int | None
    sizes: Sizes = field(hash=False, repr=False)
    is_coarse: bool
    stack_bytes: int
    in_use_bytes: int
    key_count: int
    lease_count: int | None
    watcher_count: int | None
    revision_count: int | None
    alarms: tuple[str, ...]

    @property
    def noise_bytes(self) -> int:
        """The sampling error to expect in the size of a small structure."""
        return 4 * MIB if self.is_coarse else MIB


@dataclass(frozen=True, slots=True)
class Stage:
    """One column of the table; `node` or `etcd` is None if that side did not run."""

    name: str
    node: NodeReading | None
    etcd: EtcdReading | None = None


@dataclass(frozen=True, slots=True, repr=False)
class MemoryComparison:
    """The result of `miniet.compare_memory`; it prints as a table.

    version: the etcd release that ran, or that the node emulated.
    stages: the readings in bytes, in the order of the experiment.
    summary: the text below the table. Each row's note is one line. Remarks on the
        measurement follow after an empty line.
    """

    version: str
    stages: tuple[Stage, ...]
    summary: str = ""

    def __repr__(self) -> str:
        on_etcd = [stage.etcd for stage in self.stages if stage.etcd]
        on_node = [stage.node for stage in self.stages if stage.node]
        shown = shown_structures(self.stages)
        if on_etcd:
            rows = [*_etcd_rows(on_etcd, shown), *_count_rows(on_etcd, on_node)]
            if any(each.alarms for each in on_etcd):
                rows.append(("Alarm", *(",".join(r.alarms) or "none" for r in on_etcd)))
        else:
            estimates = _by_name([each.sizes.etcd for each in on_node], shown)
            rows = [*_section("Memory, estimated (no etcd was measured)", estimates)]
        if on_node:
            rows += _node_rows(on_node, shown)
        if not on_etcd:
            rows += _count_rows([], on_node)
        names = [escape(stage.name) for stage in self.stages]
        text = _table(f"etcd {self.version}, MiB", names, rows)
        notes = "\n".join(map(_wrapped, self.summary.split("\n")))
        return f"{text}\n\n{notes}".rstrip()


Row = Sequence[str]
"""A label with a cell for each stage, or the title of a section."""


def _table(title: str, names: Sequence[str], rows: Sequence[Row]) -> str:
    """Return the table. Stages that do not fit continue in another table below it.

    After an error, one side's rows can have fewer cells. Their last cells stay blank.
    """
    header = [title, *(fill(name, _HEADING_WIDTH_MAX) for name in names)]
    rows = [
        row if isinstance(row, str) else [*row, *[""] * (len(header) - len(row))]
        for row in rows
    ]
    widths = column_widths([header, *(r for r in rows if not isinstance(r, str))])
    parts: list[list[int]] = []
    for column in range(1, len(widths)):
        if not parts or span([widths[n] for n in (*parts[-1], column)]) > WIDTH:
            parts.append([0])
        parts[-1].append(column)
    tables = []
    for part in parts:
        shown = (
            row if isinstance(row, str) else [row[n] for n in part] for row in rows
        )
        headings = bottom_aligned([header[n] for n in part])
        tables.append(
            "\n".join(table_lines([headings, *shown], "<" + ">" * len(names)))
        )
    return "\n\n".join(tables)


def _wrapped(note: str) -> str:
    return fill(escape(note), WIDTH, subsequent_indent="  ", break_on_hyphens=False)


_Values = Mapping[str, Sequence[int | None]]
"""Bytes in each stage, by the label of a row."""


def shown_structures(stages: Sequence[Stage]) -> list[str]:
    """Return the heap structures that get a row; one that stays near zero does not."""
    on_etcd = [stage.etcd for stage in stages if stage.etcd]
    on_node = [stage.node for stage in stages if stage.node]
    in_node = [sizes for each in on_node for sizes in (each.sizes, each.sizes.etcd)]
    return [
        name
        for name in ON_HEAP
        if name == "raft log"
        or any(sizes.get(name, 0) >= _SHOWN_BYTES_MIN for sizes in in_node)
        or any(each.sizes.get(name, 0) >= each.noise_bytes / 2 for each in on_etcd)
    ]


def shows_stacks(readings: Sequence[EtcdReading]) -> bool:
    """Return whether the goroutines' stacks are large enough to get a row."""
    return any(each.stack_bytes >= _SHOWN_STACK_BYTES_MIN for each in readings)


def _etcd_rows(readings: Sequence[EtcdReading], shown: list[str]) -> Iterator[Row]:
    columns = [_adding_up(each, shown) for each in readings]
    memory = _by_name(columns, [*shown, OTHER, GARBAGE])
    if shows_stacks(readings):
        memory[_STACKS] = [each.stack_bytes for each in readings]
    memory |= _by_name(columns, [MAPPED, "RSS", PEAK])
    memory = {_TOTAL if k == "RSS" else k: row for k, row in memory.items()}
    if any(each.is_coarse for each in readings):
        title = "Memory (~ is from a coarse heap profile, and can be off by a few MiB)"
        yield from _section(title, memory, coarse=[*shown, OTHER])
    else:
        yield from _section("Memory", memory)
    disk = _by_name(columns, ["backend"])
    disk[_IN_USE] = [each.in_use_bytes for each in readings]
    yield from _section("Disk", disk | _by_name(columns, ["WAL"]))


def _adding_up(reading: EtcdReading, shown: list[str]) -> dict[str, int]:
    """Return a stage's sizes, rounded to 0.1 MiB so that they add up to the RSS.

    Structures without a row are added to "other live objects", and "garbage and
    runtime" absorbs the rounding errors.
    """
    column = dict(reading.sizes)
    if OTHER in column:
        column[OTHER] += sum(column.pop(name) for name in ON_HEAP if name not in shown)
    column = {name: round(10 * size / MIB) * MIB // 10 for name, size in column.items()}
    if GARBAGE in column:
        parts = (column.get(name, 0) for name in (*shown, OTHER, MAPPED))
        column[GARBAGE] = max(0, column["RSS"] - sum(parts))
    return column


def _node_rows(readings: Sequence[NodeReading], shown: list[str]) -> Iterator[Row]:
    values = _by_name([each.sizes for each in readings], [*shown, MAPPED])
    values[TEMPORARY] = [each.temporary_bytes for each in readings]
    values["backend on disk"] = [each.file_bytes for each in readings]
    values[_IN_USE] = [each.in_use_bytes for each in readings]
    return _section("The toy node, measured", values)


def _count_rows(
    on_etcd: Sequence[EtcdReading], on_node: Sequence[NodeReading]
) -> list[Row]:
    """Return the table's "Counts" section; omit a count that is 0 in every stage.

    A count on which the two sides differ gets a row for each side.
    """
    rows: list[Row] = []
    for name, count_of in _COUNTS.items():
        of_etcd, of_node = [*map(count_of, on_etcd)], [*map(count_of, on_node)]
        if of_etcd and of_node and of_etcd != of_node:
            sides = {f"{name} (etcd)": of_etcd, f"{name} (toy node)": of_node}
        else:
            sides = {name: of_etcd or of_node}
        if {*of_etcd, *of_node} != {0}:
            rows += (
                (f"  {label}", *("?" if n is None else f"{n:,}" for n in counts))
                for label, counts in sides.items()
            )
    return ["Counts", *rows] if rows else []


def _by_name(
    columns: Sequence[Mapping[str, int]], names: Sequence[str]
) -> dict[str, list[int | None]]:
    return {name: [column.get(name) for column in columns] for name in names}


def _section(title: str, values: _Values, coarse: Sequence[str] = ()) -> Iterator[Row]:
    """Yield a section of the table: its title, and then a row for each label.

    An unknown size prints as "?". A platform without /proc lacks the RSS, its peak and
    the mapped backend, so those rows are omitted if no stage has a value.
    """
    yield title
    for name, sizes in values.items():
        mark = "~" if name in coarse else ""
        cells = ["?" if each is None else f"{mark}{each / MIB:.1f}" for each in sizes]
        if set(cells) != {"?"} or name not in (MAPPED, _TOTAL, PEAK):
            yield f"  {name}", *cells
