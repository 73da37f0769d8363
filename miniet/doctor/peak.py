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


@dataclass(frozen=True, slots=True)
class Spike:
    """Heap beyond what the member's lasting contents need."""

    size_bytes: int
    suspects: Sequence[Suspect]
    """Possible causes, the likeliest first. `BUFFERS` stands for a defragmentation."""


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
    if peak - _SLACK * needed < SPIKE_BYTES_MIN:
        return None
    size = round(peak - needed)
    suspects = [
        Suspect(part, min(size, round(most)))
        for part, most in _upper_bounds(facts, heap)
        if 2 * most >= size
    ]
    return Spike(size, suspects)


def _upper_bounds(facts: Facts, heap: Heap) -> Iterator[tuple[Part, float]]:
    """Yield the largest spike that each activity can have caused."""
    counts, factor, allocated = facts.counts, facts.heap_factor, facts.allocated
    if facts.has_backlog:
        yield Part.WATCH_BACKLOG, heap_peak_bytes(facts)
    elif facts.replayed_bytes > facts.range_bytes:
        yield Part.WATCH_BACKLOG, 2 * factor * facts.replayed_bytes
    read = fitted.READ_COPIES * max(facts.range_bytes, facts.concurrent_range_bytes)
    if facts.has_large_reads:
        yield Part.RANGES, max(allocated[Part.RANGES], read)
    if facts.v2_write_count and facts.raft_snapshots:
        # Each raft snapshot clones the v2 store and encodes it as JSON.
        yield Part.V2_STORE, 4 * factor * (facts.written_bytes - counts.put_bytes_total)
    if facts.defragment_count:
        yield Part.BUFFERS, 2 * factor * counts.backend_size_bytes
    log = total(entry for entry in heap.entries if entry.part is Part.RAFT_LOG)
    yield Part.RAFT_LOG, factor * (ALLOCATION_FACTOR * facts.written_bytes - log)
    if not facts.has_large_reads:
        # A range that returns only keys still decodes all values.
        yield Part.RANGES, max(allocated[Part.RANGES], read) / 2
