"""Attribute the stacks of a heap profile to the parts of the ledger."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from miniet.common.units import KIB
from miniet.diagnosis.doctor.thresholds import LARGE_RESPONSE_BYTES, QUEUED_RESPONSES
from miniet.memory.components import GoComponent
from miniet.memory.parts import Part
from miniet.probe.heap_owners import Owner, owner_of
from miniet.probe.heap_profile import HeapProfile, HeapStack

_PARTS = {
    Owner.RAFT_LOG: Part.RAFT_LOG,
    Owner.INDEX: Part.INDEX,
    Owner.LEASES: Part.LEASES,
    Owner.WATCHERS: Part.WATCHERS,
    Owner.WATCH_HISTORY: Part.WATCH_BACKLOG,
    Owner.CONNECTIONS: Part.CONNECTIONS,
    Owner.RANGES: Part.RANGES,
    Owner.RANGE_RESPONSES: Part.RANGES,
    Owner.DELETES: Part.DELETES,
    Owner.DEFRAGMENTATION: Part.DEFRAGMENTATION,
    Owner.AUTH_TOKENS: Part.AUTH_TOKENS,
    Owner.V2_STORE: Part.V2_STORE,
    Owner.TRACING: Part.TRACING,
    Owner.HOST_PROGRAM: Part.HOST_PROGRAM,
    Owner.OTHER: Part.UNEXPLAINED,
}
"""Maps the owner of a heap profile stack to its ledger part. `attribute` handles the
owners whose part depends on other evidence; any remaining owner counts as `BUFFERS`."""

_ENCODED_RATIO = 4
"""Encoded responses count as unread by their clients if their size exceeds this
multiple of the decoded values in the heap. A call in progress holds both, but a
finished call leaves only its encoded response."""

PART_OF = {
    GoComponent.RAFT: Part.RAFT_LOG,
    GoComponent.MVCC: Part.INDEX,
    GoComponent.BACKEND: Part.BUFFERS,
    GoComponent.LEASE: Part.LEASES,
    GoComponent.WATCH: Part.WATCHERS,
    GoComponent.CONNECTIONS: Part.CONNECTIONS,
    GoComponent.REQUESTS: Part.RANGES,
    GoComponent.WAL: Part.BUFFERS,
    GoComponent.FIXED: Part.UNEXPLAINED,
}
"""The part for each component of the memory model."""


@dataclass(slots=True)
class Attribution:
    """A heap profile's bytes, summed by ledger part."""

    in_use: Counter[Part] = field(default_factory=Counter)
    allocated: Counter[Part] = field(default_factory=Counter)
    """Bytes allocated since startup, including those that were freed."""
    largest: Counter[Part] = field(default_factory=Counter)
    """Size of the largest object since startup, such as the buffer of a response."""
    unread_count: int = 0
    """The number of responses in `Part.UNREAD`."""


def attribute(
    profile: HeapProfile,
    *,
    has_backlog: bool,
    fan_out_bytes_max: int,
    is_embedded: bool,
) -> Attribution:
    """Add up a profile's stacks by part.

    Args:
        has_backlog: whether watch events may be waiting for slow clients.
        fan_out_bytes_max: watch responses above this size always count as a backlog.
        is_embedded: whether etcd shares its process with another program.
    """
    is_embedded &= profile.has_callers
    owners = [owner_of(stack, is_embedded=is_embedded) for stack in profile.stacks]
    allocated: Counter[Owner] = Counter()
    in_use: Counter[Owner] = Counter()
    for owner, stack in zip(owners, profile.stacks, strict=True):
        allocated[owner] += stack.allocated_bytes
        in_use[owner] += stack.in_use_bytes
    has_backlog |= in_use[Owner.WATCH_RESPONSES] > fan_out_bytes_max
    events = Part.WATCH_BACKLOG if has_backlog else Part.FAN_OUT
    ranges = allocated[Owner.RANGES] + allocated[Owner.RANGE_RESPONSES]
    are_deletes = allocated[Owner.DELETES] > ranges
    parts = _PARTS | {
        Owner.WATCH_RESPONSES: events,
        Owner.APPLIED_VALUES: Part.WATCH_BACKLOG if has_backlog else Part.BUFFERS,
        Owner.RESPONSES: Part.DELETES if are_deletes else Part.RANGES,
    }
    sums = Attribution()
    for owner, stack in zip(owners, profile.stacks, strict=True):
        part = parts.get(owner, Part.BUFFERS)
        sums.in_use[part] += stack.in_use_bytes
        sums.allocated[part] += stack.allocated_bytes
        if stack.allocated_count:
            mean = stack.allocated_bytes // stack.allocated_count
            sums.largest[part] = max(sums.largest[part], mean, stack.largest_bytes)
    count, held = _small_responses(
        stack
        for owner, stack in zip(owners, profile.stacks, strict=True)
        if owner in (Owner.RANGE_RESPONSES, Owner.RESPONSES)
    )
    if (
        count >= QUEUED_RESPONSES
        and held > _ENCODED_RATIO * in_use[Owner.RANGES]
        and not are_deletes
    ):
        sums.in_use[Part.RANGES] -= held
        sums.in_use[Part.UNREAD], sums.unread_count = held, count
    return sums


def _small_responses(stacks: Iterable[HeapStack]) -> tuple[int, int]:
    """Return the count and bytes of the responses that are too small to paginate."""
    small = [
        stack
        for stack in stacks
        if stack.in_use_count
        and KIB <= stack.in_use_bytes / stack.in_use_count < LARGE_RESPONSE_BYTES
    ]
    return sum(s.in_use_count for s in small), sum(s.in_use_bytes for s in small)
