"""`accounts`: divide a process's resident memory into rows."""

from collections.abc import Iterator
from dataclasses import dataclass

from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.go_memory import GoMemory
from miniet.memory.process import ProcessMemory
from miniet.memory.traced import Traced


@dataclass(frozen=True, slots=True)
class Account:
    """One row: a part of the resident memory."""

    name: str
    bytes: int
    """Only the unexplained row may be negative; `note` then has the reason."""
    note: str = ""
    """What the row consists of."""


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
            # The row of the mapped database file counts the baseline's pages too.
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
        yield Account(component.label, booked_bytes, "attributed by tracemalloc")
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
