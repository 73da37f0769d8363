"""Names from earlier releases that miniet no longer uses, kept for compatibility.

`miniet.compat.deprecated` imports them on first use. They import higher layers, so they
cannot be in `miniet.compat`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from io import StringIO
from typing import Self

from miniet.diagnosis.report.document import Figure
from miniet.diagnosis.report.plot import drawings
from miniet.diagnosis.report.run import Run
from miniet.errors import RequestError
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.go_memory import GoMemory
from miniet.memory.predict import profile_of
from miniet.memory.predict.profiles import Profile
from miniet.memory.process import ProcessMemory
from miniet.memory.traced import Traced
from miniet.raft import ConfState
from miniet.releases import BASE_RELEASE

BUDGET_BYTES = 64 << 20
VERSION = BASE_RELEASE.name
PROFILES = {name: profile_of(name) for name in ("3.4.9", "3.4", "3.5", "3.6")}


@dataclass(frozen=True, slots=True)
class LiveHeap:
    """A real etcd's Go memory statistics, and the inputs for modeling its heap."""

    go: GoMemory
    profile: Profile
    gogc: int = 100
    peer_count: int = 0
    is_young: bool = False


@dataclass(frozen=True, slots=True, order=True)
class Revision:
    """A write transaction (`main`) and the position of a change in it (`sub`)."""

    main: int
    sub: int = 0


@dataclass(frozen=True, slots=True)
class KeyRange:
    """The keys selected by `key` and `range_end` of an etcd request."""

    key: bytes
    range_end: bytes = b""

    @classmethod
    def prefix(cls, prefix: bytes) -> Self:
        """Return the range of all keys that start with `prefix`."""
        if stem := prefix.rstrip(b"\xff"):
            return cls(prefix, stem[:-1] + bytes([stem[-1] + 1]))
        return cls(prefix or b"\0", b"\0")

    @property
    def is_single(self) -> bool:
        """Whether the range selects one key."""
        return not self.range_end

    def __contains__(self, key: bytes) -> bool:
        if self.is_single:
            return key == self.key
        return key >= self.key and (self.range_end == b"\0" or key < self.range_end)


class UnsupportedConfigurationError(RequestError):
    """Never raised, because raft now supports every cluster configuration."""

    def __init__(self, node_id: int, conf_state: ConfState) -> None:
        super().__init__(f"node {node_id:x} does not support {conf_state}")
        self.node_id = node_id
        self.conf_state = conf_state


class PartOf(StrEnum):
    """A part of the resident memory; the value is its name in the legend.

    The parts are in the order of the stacked plot, from the bottom to the top.
    """

    BASELINE = "before the first request"
    LOG = "raft log, payload"
    INDEX = "keys of the index"
    BUFFERS = "uncommitted, payload"
    CLIENTS = "events and responses"
    MAPPED = "mapped backend pages"
    FREED = "freed, kept by Go"
    REST = "everything else"


def split(capture: Capture) -> Mapping[PartOf, int]:
    """Split RSS into the `PartOf` categories; no size is negative.

    The known sizes may add up to more than RSS, because some pages are swapped out or
    were never touched. Each category therefore gets at most the RSS that the earlier
    categories have left. `PartOf.REST` gets any remainder.
    """
    process = capture.process
    if process is None:
        return {}
    counts, baseline, go = capture.counts, capture.baseline, capture.go
    known = {
        PartOf.MAPPED: process.mapped_bytes or 0,
        PartOf.BASELINE: (
            baseline.resident_bytes - (baseline.mapped_bytes or 0) if baseline else 0
        ),
        PartOf.LOG: counts.payload_bytes(Component.RAFT),
        PartOf.INDEX: counts.payload_bytes(Component.MVCC),
        PartOf.BUFFERS: counts.payload_bytes(Component.BACKEND),
        PartOf.CLIENTS: counts.payload_bytes(Component.WATCH)
        + counts.payload_bytes(Component.SERVER),
        PartOf.FREED: go.heap_idle_bytes - go.heap_released_bytes if go else 0,
    }
    rest = process.resident_bytes
    parts: dict[PartOf, int] = {}
    for part, held in known.items():
        parts[part] = min(held, rest)
        rest -= parts[part]
    return parts | {PartOf.REST: rest}


def figures(run: Run) -> list[Figure]:
    """Return the plots of one `miniet lab run` as SVG."""
    found = []
    for name, canvas in drawings(run):
        canvas.savefig(file := StringIO(), format="svg", metadata={"Date": None})
        svg = file.getvalue()
        found.append(Figure(svg[svg.index("<svg") :], name))
    return found


@dataclass(frozen=True, slots=True)
class Account:
    """One row of the result of `accounts`: a part of the resident memory."""

    name: str
    bytes: int
    """Size of this memory. It can be negative only in the `unexplained` row, whose
    `note` then gives the reason."""
    note: str = ""
    """A description of the memory in this row."""


def accounts(capture: Capture) -> tuple[Account, ...]:
    """Split the resident memory into rows that add up to it exactly.

    For miniet the rows are its components, if tracing is on; for a real etcd they are
    the parts of Go's heap. The last row, `unexplained`, is all remaining RSS.

    Returns:
        () for a process on another machine.
    """
    process = capture.process
    if process is None:
        return ()
    rows = list(_named(capture, process))
    rest = process.resident_bytes - sum(row.bytes for row in rows)
    return (*rows, Account("unexplained", rest, _remainder_note(capture, rest)))


def _named(capture: Capture, process: ProcessMemory) -> Iterator[Account]:
    if capture.baseline is not None:
        yield Account(
            "baseline",
            # Subtract the database file's mapped pages, or they would be counted twice:
            # the "mapped database file" account includes them.
            capture.baseline.resident_bytes - (capture.baseline.mapped_bytes or 0),
            "interpreter, libraries and earlier allocations",
        )
    if capture.traced is not None:
        yield from _traced_accounts(capture.traced)
    if capture.go is not None:
        yield from _go_accounts(capture.go, process)
    if process.mapped_bytes is not None:
        yield Account(
            "mapped database file",
            process.mapped_bytes,
            "page cache that the kernel can reclaim",
        )


def _traced_accounts(traced: Traced) -> Iterator[Account]:
    for component in Component:
        booked_bytes = traced.bytes_by_component.get(component, 0)
        name = "key index" if component is Component.MVCC else component.label
        yield Account(name, booked_bytes, "attributed by tracemalloc")
    yield Account(
        "other Python objects",
        traced.other_bytes,
        "traced, but not attributed to a component",
    )
    yield Account("tracemalloc", traced.tracer_bytes, "overhead of tracing")


def _go_accounts(go: GoMemory, process: ProcessMemory) -> Iterator[Account]:
    yield Account(
        "Go heap in use", go.heap_in_use_bytes, ("live objects and uncollected garbage")
    )
    yield Account(
        "Go freed heap",
        go.heap_idle_bytes - go.heap_released_bytes,
        "free, but not yet returned to the OS",
    )
    if process.lazy_free_bytes:
        yield Account(
            "Go released heap",
            process.lazy_free_bytes,
            "MADV_FREE pages, reclaimed only under memory pressure",
        )
    yield Account("Go stacks", go.stack_in_use_bytes, "goroutine stacks")


def _remainder_note(capture: Capture, rest: int) -> str:
    if capture.go is not None:
        return (
            "mostly program code and Go runtime metadata"
            if rest >= 0
            else _GO_NOT_TOUCHED
        )
    if rest < 0:
        return (
            "negative because the components reuse memory that is also counted in the "
            "baseline"
        )
    if capture.traced is None:
        return "includes all components, because tracing is off"
    return "native memory (LMDB, protobuf) and free space inside the Python heap"


_GO_NOT_TOUCHED = (
    "negative because Go's statistics also count pages that are not resident"
)
