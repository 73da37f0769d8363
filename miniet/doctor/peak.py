"""Find a past spike of the heap, and what may have caused it.

Go never unmaps heap, so in-use plus idle heap is the highest size since startup, even
after the pages went back to the OS.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from miniet.doctor.claims import ALLOCATION_FACTOR, Heap, total
from miniet.doctor.facts import Facts
from miniet.doctor.parts import Part, Suspect
from miniet.predict import calibration as fitted
from miniet.units import MIB

SPIKE_BYTES_MIN = 48 * MIB
_SLACK = 1.2
"""How far a busy heap exceeds the collector's goal, through fragmentation."""
_ARENA_BYTES = 64 * MIB
"""Old Go releases map heap in steps of this size, without touching it."""
_BATCH_RECORDS = 10_000
"""Startup and defragmentation hold copies of this many records at a time."""


@dataclass(frozen=True, slots=True)
class Spike:
    """Heap beyond what the member's lasting contents need."""

    size_bytes: int
    suspects: Sequence[Suspect]
    """Possible causes, the likeliest first. `BUFFERS` stands for a defragmentation."""
    write_bytes_max: int = 0
    """The most that a burst of writes can have contributed."""


def heap_peak_bytes(facts: Facts) -> int:
    """Return the largest size that Go's heap has had; 0 if unknown."""
    go, process = facts.capture.go, facts.capture.process
    if go is None:
        return 0
    peak = go.heap_in_use_bytes + go.heap_idle_bytes
    if not facts.profile.go.has_memory_limit:
        peak -= min(_ARENA_BYTES, go.heap_idle_bytes)
    return min(peak, (process and process.peak_resident_bytes) or peak)


def spike_of(facts: Facts, heap: Heap) -> Spike | None:
    """Return the spike, or None if the heap never outgrew its contents."""
    lasting = total(entry for entry in heap.entries if entry.part is not Part.RANGES)
    if heap.suspects and heap.suspects[0].part is Part.RANGES:
        lasting -= heap.suspects[0].size_bytes
    if facts.raft_snapshots and facts.log_count:  # the log has been full before
        log = total(entry for entry in heap.entries if entry.part is Part.RAFT_LOG)
        lasting += max(0, log * facts.full_log_count // facts.log_count - log)
    peak, needed = heap_peak_bytes(facts), facts.heap_factor * lasting
    if facts.is_restarted:
        needed = max(needed, lasting + _batch_bytes(facts))
    if peak - _SLACK * needed < SPIKE_BYTES_MIN:
        return None
    size = round(peak - needed)
    log = total(entry for entry in heap.entries if entry.part is Part.RAFT_LOG)
    writes = facts.heap_factor * max(0, ALLOCATION_FACTOR * facts.written_bytes - log)
    suspects = [
        Suspect(part, min(size, round(most)))
        for part, most in _upper_bounds(facts, size, writes)
        if 2 * most >= size
    ]
    return Spike(size, suspects, min(size, round(writes)))


def _batch_bytes(facts: Facts) -> int:
    records = min(facts.counts.index_revision_count, _BATCH_RECORDS)
    return records * facts.mean_record_bytes


def _defragmentation_bytes(facts: Facts) -> float:
    """Return the largest spike of a past defragmentation; 0 if there was none."""
    if not facts.defragment_count:
        return 0
    return 2 * facts.heap_factor * _batch_bytes(facts)


def _are_ranges_shown(facts: Facts, size: int, writes: float) -> bool:
    """Return whether the evidence prefers large ranges to routine causes.

    Paginated lists add up to many bytes too, so their total decides only if the spike
    is too large for a defragmentation or a full raft log of ordinary values.
    """
    if fitted.READ_COPIES * facts.concurrent_range_bytes >= SPIKE_BYTES_MIN:
        return True
    burst = facts.heap_factor * facts.full_log_count * facts.mean_record_bytes
    routine = max(min(writes, burst), _defragmentation_bytes(facts))
    return facts.has_large_reads and 2 * routine < size


def _upper_bounds(
    facts: Facts, size: int, writes: float
) -> Iterator[tuple[Part, float]]:
    """Yield the largest spike that each activity can have caused, likeliest first."""
    counts, factor, allocated = facts.counts, facts.heap_factor, facts.allocated
    if facts.has_backlog:
        yield Part.WATCH_BACKLOG, heap_peak_bytes(facts)
    elif facts.replayed_bytes > facts.range_bytes:
        yield Part.WATCH_BACKLOG, 2 * factor * facts.replayed_bytes
    sent = max(facts.range_bytes_max, facts.concurrent_range_bytes)
    read = fitted.READ_COPIES * sent
    sorts = sum(group.count for group in facts.logged_ranges if group.is_sorted)
    read = max(read, allocated[Part.RANGES], sorts * counts.backend_in_use_bytes)
    are_ranges_shown = _are_ranges_shown(facts, size, writes)
    if are_ranges_shown:
        yield Part.RANGES, read
    if facts.v2_write_count and facts.raft_snapshots:
        # Each raft snapshot clones the v2 store and encodes it as JSON.
        yield Part.V2_STORE, 4 * factor * (facts.written_bytes - counts.put_bytes_total)
    yield Part.BUFFERS, _defragmentation_bytes(facts)
    yield Part.RAFT_LOG, writes
    if not are_ranges_shown:
        # A range that returns only keys still decodes all values.
        yield Part.RANGES, read if facts.has_large_reads else read / 2
