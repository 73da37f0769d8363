"""Rules about the process: freed heap that stays resident, and tracing."""

from miniet.doctor.case import BUDGET_BYTES, Case, NotKnownError
from miniet.doctor.finding import Finding, Severity, run, start_with
from miniet.memory.go_memory import GoMemory
from miniet.units import duration, size

IDLE_SHARE = 0.25
"""Garbage and freed heap that are normal, as a share of RSS. A heap has more of them
under load, and less after some minutes of rest."""


def freed_heap(case: Case) -> Finding | None:
    """Find much garbage and freed heap in Go, which keeps freed memory for a while."""
    go = case.capture.go
    if go is None:
        return None
    process = case.process
    lazy = process.lazy_free_bytes or 0
    idle = go.heap_idle_bytes - go.heap_released_bytes + lazy
    live = _live_bytes(case, go)
    garbage = max(0, go.heap_in_use_bytes - live)
    if idle + garbage <= max(BUDGET_BYTES, IDLE_SHARE * process.resident_bytes):
        return None
    is_lazy = lazy > idle // 2
    return Finding(
        kind="freed-heap",
        severity=Severity.COSTS if is_lazy else Severity.PASSES,
        title=f"{size(idle + garbage)} of RSS are garbage and freed heap of Go",
        evidence=(
            f"RSS {size(process.resident_bytes)}; live heap {size(live)}, garbage and "
            f"gaps {size(garbage)}, freed and kept {size(idle)}"
            + (f", of that {size(lazy)} by MADV_FREE." if lazy else "."),
        ),
        at_stake_bytes=idle + garbage,
        basis="Go, by its own metrics",
        steps=[start_with("GODEBUG=madvdontneed=1" if is_lazy else "GOGC=50")],
        price=(
            "Pages then leave RSS when they are given back; until now only when the "
            "kernel runs short."
            if is_lazy
            else "Most goes by itself in minutes without load: Go collects after two "
            "and then gives pages back. The variable halves the garbage, for more time "
            "spent collecting."
        ),
    )


def tracing(case: Case) -> Finding | None:
    """Find tracing that is still on: it makes puts 8 to 10 times slower."""
    traced = case.capture.traced
    if traced is None:
        return None
    on_s = max(0.0, case.capture.time_s - traced.since_s)
    return Finding(
        kind="tracing",
        title="Tracing is on",
        evidence=(
            f"For {duration(on_s)}; {size(traced.total_bytes)} traced, "
            f"{size(traced.tracer_bytes)} for the tracer's own tables. It makes puts "
            "8 to 10 times slower.",
        ),
        at_stake_bytes=traced.tracer_bytes,
        basis="Python, tables of the tracer",
        steps=[run(case.ctl.miniet("memory", "--trace", "off"))],
        price="Bytes by component are then no longer known.",
    )


def _live_bytes(case: Case, go: GoMemory) -> int:
    """Return the measured live heap.

    A prediction would not do: any memory that it misses would count as garbage.

    Raises:
        NotKnownError: the server has no heap profile.
    """
    known = case.capture.live_heap_bytes
    if known is not None:
        return known
    if go.bytes_by_component:
        return sum(go.bytes_by_component.values())
    raise NotKnownError("the heap profile (--enable-pprof)")
