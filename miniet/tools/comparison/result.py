"""`MemoryComparison`: the readings of each stage, and the rows that show them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from textwrap import fill
from typing import Any

from miniet.common.terminal import escape
from miniet.common.units import MIB
from miniet.memory.structures import ON_HEAP, NodeSizes, Sizes
from miniet.tools.comparison.table import WIDTH, Row, table

OTHER = "other live objects"
GARBAGE = "garbage and runtime"
MAPPED = "mapped backend"
PEAK = "peak in this stage"
TEMPORARY = "peak of temporary objects"
_TOTAL = "total (RSS)"
_SHOWN_BYTES_MIN = MIB // 2
_RarelyNone = Any
"""In a union, marks a value that can be None, without making a type checker demand a
test for it."""


def _unpickle(self: Any, values: Sequence[Any]) -> None:
    """Set the fields from a pickle, which lacks the last ones if it is from 0.16.0."""
    self.__init__(*values)


@dataclass(frozen=True, slots=True)
class NodeReading:
    """The toy node at the end of a stage.

    heap_bytes: the raft log, index, leases and watchers, as tracemalloc measures them.
    estimate_bytes: the estimate of the same structures in etcd.
    traced_peak_bytes: the highest rise of Python's heap above the stage's start.
    file_bytes: the backend's size.
    resident_bytes: the resident part of that file; None except on Linux.
    sizes: bytes by structure, like `ToyNode.memory()`; `sizes.etcd` is the estimate.
    temporary_bytes: the part of the traced peak that was free at the stage's end.
    """

    heap_bytes: int
    estimate_bytes: int
    traced_peak_bytes: int
    file_bytes: int
    resident_bytes: int | None
    sizes: NodeSizes = field(default_factory=NodeSizes, hash=False, repr=False)
    temporary_bytes: int | _RarelyNone = None

    __setstate__ = _unpickle

    def __post_init__(self) -> None:
        if not isinstance(self.sizes, NodeSizes):  # such as a dict from JSON
            object.__setattr__(self, "sizes", NodeSizes(self.sizes))


@dataclass(frozen=True, slots=True)
class EtcdReading:
    """A real etcd at the end of a stage; None if a value could not be measured.

    heap_bytes: Go's live heap, minus that of the empty member. With `node=False`, it is
        None if the second etcd, which measures it, has failed.
    start_rss_bytes, peak_rss_bytes: the RSS when the stage began, and its peak.
    allocated_bytes: all that Go allocated in the stage, even if it was freed again.
        None after a restart. The table omits it.
    file_bytes: the backend's size, `dbSize`.
    resident_bytes: the resident part of that file.
    sizes: bytes by the name of the table's row, with "RSS" for the total. A value that
        could not be measured has no key.
    is_coarse: whether etcd sampled its heap so rarely that a structure's size can be
        wrong by a few MiB.
    """

    heap_bytes: int | _RarelyNone
    start_rss_bytes: int | None
    peak_rss_bytes: int | None
    allocated_bytes: int | None
    file_bytes: int
    resident_bytes: int | None
    sizes: Sizes = field(default_factory=Sizes, hash=False, repr=False)
    is_coarse: bool = False

    __setstate__ = _unpickle

    @property
    def noise_bytes(self) -> int:
        """The sampling error to expect in the size of a small structure."""
        return 4 * MIB if self.is_coarse else MIB


@dataclass(frozen=True, slots=True)
class Stage:
    """One column of the table; `node` or `etcd` is None if that side did not run."""

    name: str
    node: NodeReading | _RarelyNone
    etcd: EtcdReading | None = None


@dataclass(frozen=True, slots=True, repr=False)
class MemoryComparison:
    """The result of `miniet.compare_memory`; it prints as a table.

    version: the etcd release that ran, or that the node emulated.
    stages: the readings in bytes, in the order of the experiment.
    summary: the sentences below the table.
    """

    version: str
    stages: tuple[Stage, ...]
    summary: str = ""

    __setstate__ = _unpickle

    def __repr__(self) -> str:
        on_etcd = [stage.etcd for stage in self.stages if stage.etcd]
        on_node = [stage.node for stage in self.stages if stage.node]
        shown = [name for name in ON_HEAP if _is_shown(name, on_node, on_etcd)]
        if on_etcd:
            rows = [*_etcd_rows(on_etcd, shown)]
        else:
            estimates = _by_name([each.sizes.etcd for each in on_node], shown)
            rows = [*_section("Memory, estimated (no etcd ran)", estimates)]
        if on_node:
            rows += _node_rows(on_node, shown)
        names = [escape(stage.name) for stage in self.stages]
        text = table(f"etcd {self.version}, MiB", names, rows)
        summary = fill(escape(self.summary), WIDTH, break_on_hyphens=False)
        return f"{text}\n\n{summary}".rstrip()


_Values = Mapping[str, Sequence[int | None]]
"""Bytes in each stage, by the label of a row."""


def _is_shown(
    name: str, on_node: Sequence[NodeReading], on_etcd: Sequence[EtcdReading]
) -> bool:
    """Return whether a heap structure gets a row; one that stays near zero does not."""
    in_node = [sizes for each in on_node for sizes in (each.sizes, each.sizes.etcd)]
    return (
        name == "raft log"
        or any(sizes.get(name, 0) >= _SHOWN_BYTES_MIN for sizes in in_node)
        or any(each.sizes.get(name, 0) >= each.noise_bytes / 2 for each in on_etcd)
    )


def _etcd_rows(readings: Sequence[EtcdReading], shown: list[str]) -> Iterator[Row]:
    columns = [_adding_up(each, shown) for each in readings]
    memory = _by_name(columns, [*shown, OTHER, GARBAGE, MAPPED, "RSS", PEAK])
    memory = {_TOTAL if k == "RSS" else k: row for k, row in memory.items()}
    if any(each.is_coarse for each in readings):
        title = "Memory (~ is from a coarse heap profile, and can be off by a few MiB)"
        yield from _section(title, memory, coarse=[*shown, OTHER])
    else:
        yield from _section("Memory", memory)
    yield from _section("Disk", _by_name(columns, ["backend", "WAL"]))


def _adding_up(reading: EtcdReading, shown: list[str]) -> dict[str, int]:
    """Return a stage's sizes, rounded to 0.1 MiB so that they add up to the RSS.

    Structures without a row are added to "other live objects", and "garbage and
    runtime" absorbs the rounding errors.
    """
    column = dict(reading.sizes) or {"backend": reading.file_bytes}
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
    return _section("The toy node, measured", values)


def _by_name(
    columns: Sequence[Mapping[str, int]], names: Sequence[str]
) -> dict[str, list[int | None]]:
    return {name: [column.get(name) for column in columns] for name in names}


def _section(title: str, values: _Values, coarse: Sequence[str] = ()) -> Iterator[Row]:
    """Yield a section of the table: its title, and then a row for each label.

    An unknown size prints as "?". The rows for RSS, its peak and the mapped backend are
    omitted if no stage has a value, as on a platform without /proc.
    """
    yield title, ()
    for name, sizes in values.items():
        mark = "~" if name in coarse else ""
        cells = ["?" if each is None else f"{mark}{each / MIB:.1f}" for each in sizes]
        if set(cells) != {"?"} or name not in (MAPPED, _TOTAL, PEAK):
            yield f"  {name}", cells
