"""Measures what an incident really did to etcd's memory, without the doctor."""

from collections.abc import Mapping
from dataclasses import dataclass

from .client import Client
from .plan import IN_BACKEND, MIB, REPLICATION, SPIKES
from .servers import FORCED_COLLECTIONS

NOTABLE_BYTES = 32 * MIB
"""The minimum size that counts as a cause: about the RSS of an empty etcd."""
MAIN_BYTES = 48 * MIB
"""The minimum size of the largest planted cause."""
HEALTHY_HEAP_BYTES = 64 * MIB
HEALTHY_SHARE = 0.05
"""The fraction of the backend size that is tolerated as extra heap or a side effect.

A large backend needs more heap, and makes a side effect less significant.
"""
FREQUENT_FACTOR = 4
"""Frequent GC counts as a cause from this multiple of Go's default collection rate."""


@dataclass(frozen=True)
class Reading:
    """A member's memory sizes, in bytes, and its counters at one moment."""

    rss: int
    peak: int
    heap: int
    """Allocated heap and stacks: the live size, if read after a garbage collection."""
    backend: int
    backend_in_use: int
    mapped: int
    raft_log: int
    """Estimated from the sizes of the requests sent. The other fields are measured."""
    anonymous: int = 0
    cache: int = 0
    """The cgroup's active page cache, without the mapped database."""
    tmpfs: int = 0
    allocated: int = 0
    """Bytes allocated since startup. The next two fields also count from startup."""
    collections: int = 0
    snapshots_sent: int = 0

    def bounds(self, part: str) -> tuple[int, int]:
        """Return lower and upper bounds for a part of the doctor's memory breakdown."""
        exact = {"raft-log": self.raft_log, "mapped-file": self.mapped}
        if part in exact:
            return exact[part], exact[part]
        is_idle = part in ("garbage", "freed-heap")
        return 0, max(0, self.anonymous - self.heap) if is_idle else self.heap

    @property
    def excess_garbage(self) -> int:
        """Anonymous memory above twice the live heap, which is Go's default GC goal."""
        return max(0, self.anonymous - 2 * self.heap)

    def resident(self, backend_bytes: int) -> int:
        """Estimate the resident part of `backend_bytes` from the whole file's ratio."""
        return round(backend_bytes * min(self.mapped / self.backend, 1))


def read(client: Client, *, collect: bool = True) -> Reading:
    """Read the kernel's and the Go runtime's counters."""
    member = client.member
    if collect:
        member.collect_garbage()
    metrics = member.metrics()
    stacks = metrics["go_memstats_stack_inuse_bytes"]
    mapped, group = member.mapped_bytes(), member.cgroup
    sends = ("success", "failure", "inflights_total")
    return Reading(
        rss=member.status_bytes("VmRSS"),
        peak=member.status_bytes("VmHWM"),
        heap=int(metrics["go_memstats_heap_alloc_bytes"] + stacks),
        backend=int(metrics["etcd_mvcc_db_total_size_in_bytes"]),
        backend_in_use=int(metrics["etcd_mvcc_db_total_size_in_use_in_bytes"]),
        mapped=mapped,
        raft_log=client.log_bytes(),
        anonymous=member.status_bytes("RssAnon"),
        cache=max(0, group.stat("active_file") - mapped) if group else 0,
        tmpfs=group.stat("shmem") if group else 0,
        allocated=int(metrics["go_memstats_alloc_bytes_total"]),
        collections=int(metrics["go_gc_duration_seconds_count"]),
        snapshots_sent=sum(
            int(metrics[f"etcd_network_snapshot_send_{n}"]) for n in sends
        ),
    )


def effect(cause: str, before: Reading, after: Reading, final: Reading) -> int:
    """Return the bytes that a cause added, and that the final reading still shows."""
    if cause in SPIKES:
        return after.peak - before.rss if after.peak > before.peak else 0
    if cause in REPLICATION:
        # Ignore `final`: the leader may have freed this memory by then.
        return after.heap - before.heap - max(0, after.raft_log - before.raft_log)
    if cause == "frequent-collections":
        return _extra_marked_bytes(before, after)
    if cause == "garbage":
        return final.excess_garbage
    if cause in ("page-cache", "tmpfs"):
        return final.cache if cause == "page-cache" else final.tmpfs
    if cause == "fragmentation":
        return final.resident(final.backend - final.backend_in_use)
    heap = min(after.heap, final.heap) - before.heap
    if cause == "raft-log":
        return min(heap + before.raft_log, final.raft_log)
    heap = max(heap - (after.raft_log - before.raft_log), 0)
    if cause in IN_BACKEND:
        return heap + final.resident(after.backend_in_use - before.backend_in_use)
    return heap


def _extra_marked_bytes(before: Reading, after: Reading) -> int:
    """Return the extra bytes that Go scanned by collecting above its default rate."""
    usual = (after.allocated - before.allocated) / after.heap
    count = after.collections - before.collections - FORCED_COLLECTIONS
    return (
        round((count - usual) * after.heap) if count >= FREQUENT_FACTOR * usual else 0
    )


@dataclass(frozen=True)
class Truth:
    """The causes of an incident, with their sizes in bytes."""

    planted: Mapping[str, int]
    side_effects: Mapping[str, int]
    """Causes of notable size that were not planted.

    The doctor may report a side effect, but ranking it first counts as a miss.
    """
    history_bytes: int = 0
    """The size of old revisions that were not planted, whether resident or not."""

    def flaw(self, final: Reading) -> str:
        """Explain why the measurements contradict the plan; empty if they do not."""
        held = (
            n for cause, n in self.planted.items() if cause != "frequent-collections"
        )
        largest = max(held, default=0)
        for cause, size in self.planted.items():
            if size < (MAIN_BYTES if size == largest else NOTABLE_BYTES):
                return f"{cause} took only {size // MIB} MiB"
        for cause, size in self.side_effects.items():
            if size > max(largest, HEALTHY_SHARE * final.backend):
                return f"{cause} was not planted but took {size // MIB} MiB"
        most = HEALTHY_HEAP_BYTES + HEALTHY_SHARE * final.backend
        if not self.planted and final.heap > most:
            return f"nothing was planted but {final.heap // MIB} MiB of heap are live"
        return ""
