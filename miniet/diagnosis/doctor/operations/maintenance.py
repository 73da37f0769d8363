"""The operation that reads the whole database: a defragmentation."""

from collections.abc import Iterator

from miniet.common.units import counted, utc
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.operations.model import Activity, Operation
from miniet.diagnosis.doctor.thresholds import FLOOR_BYTES, RECENT_S
from miniet.memory.parts import Part
from miniet.memory.predict.limit import DEFRAGMENTED_COPIES


def _defragmentation(facts: Facts) -> Activity:
    is_running = facts.total("etcd_disk_defrag_inflight") > 0
    ends = facts.logged_times("defragment")
    count = max(facts.defragment_count, len(ends))
    if not count and not is_running:
        return Activity()
    most = DEFRAGMENTED_COPIES * facts.batch_bytes
    is_current = is_running or any(map(facts.is_after_collection, ends))
    may_be_recent = facts.may_be_recent(count) or _follows_compaction(facts)
    may_be_held = is_current or (not ends and may_be_recent)
    return Activity(
        held_bytes_max=may_be_held * most,
        peak_bytes_max=facts.heap_factor * most,
        is_shown=True,
        is_current=is_current,
    )


def _follows_compaction(facts: Facts) -> bool:
    """Return whether a recent compaction has left no free pages in the backend.

    No metric dates a defragmentation, but this shows one since that compaction.
    """
    compacted_s = facts.total("etcd_debugging_mvcc_db_compaction_last")
    is_recent = compacted_s > 0 and facts.is_after_collection(compacted_s + RECENT_S)
    counts = facts.counts
    free = counts.backend_size_bytes - counts.backend_in_use_bytes
    return is_recent and free < FLOOR_BYTES


def _defragmentation_signs(facts: Facts) -> Iterator[str]:
    if facts.total("etcd_disk_defrag_inflight"):
        yield "A defragmentation is running."
    elif ends := facts.logged_times("defragment"):
        yield f"The log shows a defragmentation at {utc(ends[-1])}."
    elif count := facts.defragment_count:
        yield f"The member was defragmented {counted(count, 'time')} since startup."


DEFRAGMENTATION = Operation(
    part=Part.DEFRAGMENTATION,
    kind="defragmentation",
    name="a defragmentation",
    title="A defragmentation adds about {} at its peak",
    activity=_defragmentation,
    signs=_defragmentation_signs,
    cost="It holds two copies of 10,000 revisions at a time.",
    remedy=lambda _: (
        "Compact before each defragmentation, and leave room for this peak in the "
        "memory limit."
    ),
    is_routine=True,
)
