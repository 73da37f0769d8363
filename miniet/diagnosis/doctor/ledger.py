"""`Ledger`: a member's observed memory, split into parts that add up to it.

    RSS = live heap and stacks, by part + garbage + freed heap
          + program and runtime + mapped database file + unexplained

One scrape of `/metrics` is enough; every further source replaces estimates. Every
command that splits RSS renders this ledger.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from miniet.common.units import parse_size, rough_size, size
from miniet.diagnosis.doctor.claims import Suspect, fit, split_heap, total
from miniet.diagnosis.doctor.container import Container, container_of
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.peak import Spike, spike_of
from miniet.diagnosis.evidence.model import Evidence
from miniet.memory.capture import Capture
from miniet.memory.parts import Entry, Method, Part
from miniet.memory.predict import calibration as fitted
from miniet.memory.process import ProcessMemory

_GO = "Go statistics"
_INPUTS = {
    Part.RAFT_LOG: "raft_payload_bytes",
    Part.INDEX: "index_revision_count",
    Part.LEASES: "lease_count",
    Part.WATCHERS: "watcher_count",
    Part.CONNECTIONS: "connection_count",
}
"""The field of `Counts` from which each measured or counted part is derived."""
_STACK_BYTES_MAX = 32 << 10
"""The most goroutine stack that is attributed to one connection or call."""
_STREAM_STACKS = 2
"""A watch stream takes about this many times the stack of a connection or call."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ledger:
    """A member's memory, split into parts."""

    entries: Sequence[Entry] = ()
    """Largest first, at most one for each part. They add up to `resident_bytes`."""
    resident_bytes: int | None = None
    """RSS. If it is unknown, the entries cover only the live heap."""
    peak_bytes: int | None = None
    """Highest RSS since startup."""
    is_peak_measured: bool = False
    """False if `peak_bytes` is estimated from the peak size of Go's heap."""
    limit_bytes: int | None = None
    """The member's current memory limit."""
    suspects: Sequence[Suspect] = ()
    """The parts that may hold the unexplained memory, the likeliest first."""
    spike: Spike | None = None
    """A past growth of the heap that the present contents do not explain."""
    container: Container | None = None
    """The usage of the member's cgroup, of which RSS is only a part."""

    @property
    def total_bytes(self) -> int:
        """The sum of all entries."""
        return total(self.entries)

    @property
    def live_bytes(self) -> int:
        """The sum of the parts that the server still references."""
        return total(entry for entry in self.entries if entry.part.is_live)

    def entry(self, part: Part) -> Entry:
        """Return a part's entry; its size is 0 if the ledger has none."""
        found = (entry for entry in self.entries if entry.part is part)
        return next(found, Entry(part, 0, Method.ESTIMATED, ""))

    def suspected(self, part: Part) -> int:
        """Return the most bytes of unexplained memory that may belong to `part`."""
        return sum(each.size_bytes for each in self.suspects if each.part is part)

    def size(self, part: Part) -> int:
        """Return a part's bytes."""
        return self.entry(part).size_bytes


def ledger_of(evidence: Evidence | Facts) -> Ledger:
    """Split a member's memory into the parts of a ledger."""
    facts = evidence if isinstance(evidence, Facts) else Facts(evidence)
    capture = facts.capture
    is_observed = capture.process or capture.go or facts.profiled
    if not is_observed and not facts.knows("key_count"):
        return Ledger(limit_bytes=facts.limit_bytes)
    heap, process = split_heap(facts), capture.process
    entries = _with_stacks(facts, heap.entries)
    peak = None
    if process is not None:
        entries = _split_resident(facts, process, entries, total(heap.entries))
        peak = process.peak_resident_bytes or _estimated_peak(facts, entries)
        peak = peak and max(peak, process.resident_bytes)
    anonymous = (e for e in entries if e.part not in (Part.MAPPED_FILE, Part.RUNTIME))
    return Ledger(
        entries=sorted(
            (_as_certain_as_input(facts, e) for e in entries if e.size_bytes > 0),
            key=lambda entry: -entry.size_bytes,
        ),
        resident_bytes=process.resident_bytes if process else None,
        peak_bytes=peak,
        is_peak_measured=bool(process and process.peak_resident_bytes),
        limit_bytes=facts.limit_bytes,
        suspects=heap.suspects,
        spike=spike_of(facts, heap),
        container=container_of(facts, total(anonymous)),
    )


def reconciled(facts: Facts, ledger: Ledger) -> Capture:
    """Return the member's capture, with the ledger's estimate of an unread raft log."""
    capture, log = facts.capture, ledger.entry(Part.RAFT_LOG)
    if facts.is_log_read or not facts.evidence.metrics or not facts.log_count:
        return capture
    if ledger.suspected(Part.RAFT_LOG):
        # The raft log may also hold some of the unexplained memory, so its size in the
        # ledger is uncertain.
        return capture
    counts = replace(
        capture.counts,
        raft_entry_count=facts.log_count,
        raft_payload_bytes=facts.payload_of_heap(log.size_bytes, facts.log_count),
    )
    name = "raft_payload_bytes"
    return replace(
        capture,
        counts=counts,
        unseen=tuple(each for each in capture.unseen if each != name),
        estimated={**capture.estimated, name: log.basis or "the live heap"},
    )


def _as_certain_as_input(facts: Facts, entry: Entry) -> Entry:
    count = _INPUTS.get(entry.part)
    is_guessed = count and not facts.is_exact(count) and not facts.capture.traced
    if is_guessed and entry.method.is_exact:
        return replace(entry, method=Method.ESTIMATED)
    return entry


def _with_stacks(facts: Facts, entries: list[Entry]) -> list[Entry]:
    """Divide the goroutine stacks between watch streams, connections and calls."""
    go, counts = facts.capture.go, facts.counts
    weights = {
        Part.WATCHERS: _STREAM_STACKS * max(0, counts.stream_count),
        Part.CONNECTIONS: counts.connection_count,
        Part.OPEN_CALLS: facts.open_call_counts.total(),
    }
    if go is None or not any(weights.values()):
        return entries
    stacks = max(0, go.stack_in_use_bytes - fitted.STACK_BYTES)
    each = min(stacks // sum(weights.values()), _STACK_BYTES_MAX)
    return [
        replace(entry, size_bytes=entry.size_bytes + each * weights.get(entry.part, 0))
        for entry in entries
    ]


def _split_resident(
    facts: Facts, process: ProcessMemory, live: list[Entry], heap_bytes: int
) -> list[Entry]:
    """Split RSS into entries, starting with the most reliably known parts.

    Go's statistics include pages that it never touched, so they can exceed the RSS that
    remains. Each entry is therefore capped at that remainder.
    """
    entries: list[Entry] = []

    def left() -> int:
        return process.resident_bytes - total(entries)

    def take(part: Part, size: int, method: Method, basis: str) -> None:
        # A capped size counts as estimated, because the remaining RSS depends on the
        # estimates of earlier entries.
        if size > left():
            size, method = left(), Method.ESTIMATED
        entries.append(Entry(part, max(0, size), method, basis))

    if process.mapped_bytes is not None:
        take(Part.MAPPED_FILE, process.mapped_bytes, Method.MEASURED, "/proc")
    take(Part.RUNTIME, _runtime_bytes(facts, process), Method.ESTIMATED, "memory model")
    entries += fit(live, left())
    if go := facts.capture.go:
        # This "garbage" includes live objects that were allocated since the last GC.
        take(Part.GARBAGE, go.heap_in_use_bytes - heap_bytes, Method.ESTIMATED, _GO)
        freed, method = go.heap_idle_bytes - go.heap_released_bytes, Method.MEASURED
        if process.lazy_free_bytes is not None:
            freed += process.lazy_free_bytes
        elif facts.keeps_released_heap:
            spare = left() - freed - facts.counts.backend_size_bytes
            freed += max(0, min(go.heap_released_bytes, spare))
            method = Method.ESTIMATED
        take(Part.FREED_HEAP, freed, method, _GO)
        if process.mapped_bytes is None:
            file = facts.counts.backend_size_bytes + facts.release.file_step_bytes
            take(Part.MAPPED_FILE, file, Method.ESTIMATED, "RSS outside Go's heap")
    entries[:] = [entry for entry in entries if entry.part is not Part.UNEXPLAINED]
    take(Part.UNEXPLAINED, left(), Method.ESTIMATED, "remainder")
    return entries


def _runtime_bytes(facts: Facts, process: ProcessMemory) -> int:
    """Return the resident pages of the executable, and the runtime's own tables."""
    baseline, go = facts.capture.baseline, facts.capture.go
    if facts.is_miniet and baseline is not None:
        # The baseline RSS stands for the runtime's memory. If it was measured when
        # tracing began, it also includes the data that the server held then, so
        # subtract that data.
        traced = facts.capture.traced
        held = sum((traced.untraced_bytes or {}).values()) if traced else 0
        return baseline.resident_bytes - (baseline.mapped_bytes or 0) - held
    program = facts.release.program_bytes
    if process.file_bytes is not None and process.mapped_bytes is not None:
        program = max(0, process.file_bytes - process.mapped_bytes)
    names = ("gc", "mspan", "buck_hash", "other")
    tables = sum(facts.total(f"go_memstats_{name}_sys_bytes") for name in names)
    heap = go.heap_in_use_bytes + go.heap_idle_bytes if go else 0
    modelled = round(fitted.RUNTIME_BYTES[1] + fitted.RUNTIME_SHARE * heap)
    # If Go's metrics for its runtime tables are missing, cap the estimate at the RSS
    # that the program, the heap and the mapped database do not explain.
    if go and not tables:
        measured = heap - go.heap_released_bytes + (process.mapped_bytes or 0)
        tables = max(1, process.resident_bytes - program - measured)
    return program + min(tables or modelled, modelled)


def _estimated_peak(facts: Facts, entries: list[Entry]) -> int | None:
    go = facts.capture.go
    if go is None:
        return None
    beside = (e for e in entries if e.part in (Part.RUNTIME, Part.MAPPED_FILE))
    return facts.heap_peak_bytes + go.stack_in_use_bytes + total(beside)


def rough_part(part_bytes: int, *whole_bytes: int) -> str:
    """Format an estimate, with more digits if rounding would exceed `whole_bytes`."""
    rough = rough_size(part_bytes)
    is_past = any(part_bytes <= whole < parse_size(rough) for whole in whole_bytes)
    return size(part_bytes) if is_past else rough
