"""Find a past spike of the heap, and what may have caused it.

Go never unmaps heap, so in-use plus idle heap is the highest size since startup, even
after the pages went back to the OS.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from miniet.diagnosis.doctor.claims import Heap, Suspect, total
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.thresholds import SPIKE_BYTES_MIN, SUSPECT_SHARE
from miniet.memory.go_sizes import ALLOCATION_FACTOR
from miniet.memory.parts import Part
from miniet.memory.predict import calibration as fitted

_SLACK = 1.2
"""The factor by which fragmentation lets a busy heap exceed Go's heap goal."""


@dataclass(frozen=True, slots=True)
class Spike:
    """The past peak of Go's heap, beyond what the member's long-lived data needs."""

    size_bytes: int
    suspects: Sequence[Suspect]
    """Possible causes, the likeliest first."""
    write_bytes_max: int = 0
    """The most bytes of the spike that a burst of writes can explain."""


def spike_of(facts: Facts, heap: Heap) -> Spike | None:
    """Return the spike, or None if the heap never outgrew its contents."""
    if not facts.live_heap_bytes and (facts.gogc is None or facts.gogc > 100):
        return None  # a high GOGC fills the heap with garbage even without a spike
    lasting = total(entry for entry in heap.entries if entry.part not in OPERATIONS)
    if heap.suspects and heap.suspects[0].part in OPERATIONS:
        lasting -= heap.suspects[0].size_bytes
    log = total(entry for entry in heap.entries if entry.part is Part.RAFT_LOG)
    # The raft log has been full before, so count it at its full size.
    if facts.raft_snapshots and facts.log_count:
        lasting += max(0, log * facts.full_log_count // facts.log_count - log)
    peak, needed = facts.heap_peak_bytes, facts.heap_factor * lasting
    needed = max(needed, fitted.HEAP_MIN_BYTES * (facts.heap_factor - 1))
    if facts.is_restarted:
        needed = max(needed, lasting + facts.batch_bytes)
    if peak - _SLACK * needed < SPIKE_BYTES_MIN:
        return None
    size = round(peak - needed)
    writes = facts.heap_factor * max(0, ALLOCATION_FACTOR * facts.written_bytes - log)
    replayed = facts.heap_factor * _dropped_at_startup_bytes(facts)
    # The spike that startup alone can cause. Startup keeps a batch of decoded database
    # records live until it has indexed them, which raises Go's heap goal.
    startup = facts.heap_factor * (lasting + facts.batch_bytes) - needed
    suspects = [
        Suspect(part, min(size, round(most)))
        for part, most in _upper_bounds(
            facts, size, max(writes, replayed), facts.is_restarted * startup
        )
        if most >= SUSPECT_SHARE * size
    ]
    return Spike(size, suspects, min(size, round(writes)))


def _dropped_at_startup_bytes(facts: Facts) -> int:
    """Return an upper bound for the entries that startup loaded and then truncated."""
    if not facts.has_replayed_log:
        return 0
    count = min(max(facts.counts.raft_first_index - 1, 0), facts.snapshot_count)
    return facts.log_heap_bytes(count * facts.recent_entry_bytes, count)


def _upper_bounds(
    facts: Facts, size: int, writes: float, startup: float
) -> Iterator[tuple[Part, float]]:
    """Yield the largest spike that each activity can have caused, likeliest first."""
    if facts.has_backlog:
        yield Part.WATCH_BACKLOG, facts.heap_peak_bytes
    seen = {part: operation.activity(facts) for part, operation in OPERATIONS.items()}
    routine = {
        part: seen.pop(part).peak_bytes_max
        for part, operation in OPERATIONS.items()
        if operation.is_routine
    }
    burst = facts.heap_factor * facts.full_log_count * facts.mean_record_bytes
    usual = max(min(writes, burst), *routine.values())
    # Rank an operation first only with strong evidence. A high byte total is not
    # enough, because harmless paginated lists have one too. Either the operation's
    # memory was measured, or the spike is too large for routine operations and for a
    # raft log full of ordinary values.
    for part, activity in list(seen.items()):
        is_measured = activity.measured_bytes >= SPIKE_BYTES_MIN
        # Clients list all keys after every restart, so do not blame ranges for a spike
        # that the startup itself can explain.
        other = max(usual, startup) if part is Part.RANGES else usual
        is_routine = other >= SUSPECT_SHARE * size
        if is_measured or (activity.is_shown and not is_routine):
            yield part, seen.pop(part).peak_bytes_max
    yield from routine.items()
    yield Part.RAFT_LOG, writes
    yield Part.INDEX, startup
    yield from ((part, activity.peak_bytes_max) for part, activity in seen.items())
