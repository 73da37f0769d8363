"""Lists the structures that hold the selected keys, and what frees that memory."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from miniet.common.units import counted
from miniet.memory.inspection.model import Holder, Structure
from miniet.memory.inspection.raft_log import LogScan
from miniet.mvcc.packed import REVISION_BYTES


@dataclass(slots=True)
class Amount:
    """A number of items and their total size in bytes."""

    count: int = 0
    size_bytes: int = 0
    is_estimate: bool = False

    def add(self, size_bytes: int) -> None:
        """Count one item of `size_bytes`."""
        self.count += 1
        self.size_bytes += size_bytes


@dataclass(slots=True)
class Holdings:
    """What the selected keys occupy in the index, backend, leases and watchers."""

    index_keys: Amount = field(default_factory=Amount)
    live: Amount = field(default_factory=Amount)
    """Backend records with current values."""
    old: Amount = field(default_factory=Amount)
    """Backend records of old revisions, including tombstones."""
    attached: Amount = field(default_factory=Amount)
    events: Amount = field(default_factory=Amount)

    @property
    def record_count(self) -> int:
        """The number of backend records, which equals the revisions in the index."""
        return self.live.count + self.old.count


def holders(log: LogScan, dropped_in: int, held: Holdings) -> tuple[Holder, ...]:
    """Return the structures that hold the selected keys, in write path order.

    Args:
        dropped_in: number of writes until the raft log drops the newest selected entry.
    """
    return tuple(
        Holder(
            structure=structure,
            count=amount.count,
            what=what,
            size_bytes=amount.size_bytes,
            is_estimate=amount.is_estimate,
            freed_by=freed_by,
        )
        for structure, amount, what, freed_by in _places(log, dropped_in, held)
        if amount.count
    )


def _places(
    log: LogScan, dropped_in: int, held: Holdings
) -> Iterator[tuple[Structure, Amount, str, str]]:
    writes = [counted(log.put_count, "copy", "copies")] if log.put_count else []
    writes += [counted(log.delete_count, "delete")] if log.delete_count else []
    yield (
        Structure.RAFT_LOG,
        Amount(log.put_count + log.delete_count, log.size_bytes),
        ", ".join(writes),
        f"log truncation, in about {counted(dropped_in, 'write')}",
    )
    revisions = held.record_count
    index_bytes = held.index_keys.size_bytes + REVISION_BYTES * revisions
    freed_by = "compaction" if held.old.count else "delete, then compaction"
    if held.old.count and held.live.count:
        freed_by += f", down to {counted(held.live.count, 'revision')}"
    yield (
        Structure.INDEX,
        Amount(revisions, index_bytes),
        counted(revisions, "revision"),
        freed_by,
    )
    yield (
        Structure.BACKEND,
        held.old,
        counted(held.old.count, "old revision"),
        "compaction, then defragmentation",
    )
    yield (
        Structure.BACKEND,
        held.live,
        counted(held.live.count, "current value"),
        "delete, compaction, defragmentation",
    )
    yield (
        Structure.LEASES,
        held.attached,
        counted(held.attached.count, "attached key"),
        "delete, or the end of the lease",
    )
    yield (
        Structure.WATCHERS,
        held.events,
        counted(held.events.count, "waiting event"),
        "the client reading or disconnecting",
    )
