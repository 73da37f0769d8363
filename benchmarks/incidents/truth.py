"""Measures what an incident really did to etcd's memory, without the doctor."""

from collections.abc import Mapping
from dataclasses import dataclass

from .client import Client
from .plan import IN_BACKEND, MIB

NOTABLE_BYTES = 32 * MIB
"""About the RSS of an empty etcd. Anything smaller is not a cause."""
MAIN_BYTES = 48 * MIB
"""The least that the largest planted cause must take."""
HEALTHY_HEAP_BYTES = 64 * MIB


@dataclass(frozen=True)
class Reading:
    """Sizes in bytes at one moment."""

    rss: int
    peak: int
    heap: int
    """Allocated heap and stacks: the live size, if read after a garbage collection."""
    backend: int
    backend_in_use: int
    mapped: int
    raft_log: int
    """From the sizes of the requests sent; the other fields are measured."""

    def resident(self, backend_bytes: int) -> int:
        """Scale a part of the backend file by the share of the file that is in RSS."""
        return round(backend_bytes * min(self.mapped / self.backend, 1))


def read(client: Client, *, collect: bool = True) -> Reading:
    """Read the kernel's and the Go runtime's counters."""
    member = client.member
    if collect:
        member.collect_garbage()
    metrics = member.metrics()
    stacks = metrics["go_memstats_stack_inuse_bytes"]
    return Reading(
        rss=member.status_bytes("VmRSS"),
        peak=member.status_bytes("VmHWM"),
        heap=int(metrics["go_memstats_heap_alloc_bytes"] + stacks),
        backend=int(metrics["etcd_mvcc_db_total_size_in_bytes"]),
        backend_in_use=int(metrics["etcd_mvcc_db_total_size_in_use_in_bytes"]),
        mapped=member.mapped_bytes(),
        raft_log=client.log_bytes(),
    )


def effect(cause: str, before: Reading, after: Reading, final: Reading) -> int:
    """Return the bytes that a cause added, and that the final reading still shows."""
    if cause == "large-ranges":
        return after.peak - before.rss if after.peak > before.peak else 0
    if cause == "fragmentation":
        return final.resident(final.backend - final.backend_in_use)
    heap = min(after.heap, final.heap) - before.heap
    if cause == "raft-log":
        return min(heap + before.raft_log, final.raft_log)
    heap = max(heap - (after.raft_log - before.raft_log), 0)
    if cause in IN_BACKEND:
        return heap + final.resident(after.backend_in_use - before.backend_in_use)
    return heap


@dataclass(frozen=True)
class Truth:
    """The causes of an incident, with their sizes in bytes."""

    planted: Mapping[str, int]
    side_effects: Mapping[str, int]
    """Notable, but not planted. Naming one is not wrong; ranking it first is a miss."""

    def flaw(self, final: Reading) -> str:
        """Explain why the measurements contradict the plan; empty if they do not."""
        largest = max(self.planted.values(), default=0)
        for cause, size in self.planted.items():
            if size < (MAIN_BYTES if size == largest else NOTABLE_BYTES):
                return f"{cause} took only {size // MIB} MiB"
        for cause, size in self.side_effects.items():
            if size > largest:
                return f"{cause} was not planted but took {size // MIB} MiB"
        if not self.planted and final.heap > HEALTHY_HEAP_BYTES:
            return f"nothing was planted but {final.heap // MIB} MiB of heap are live"
        return ""
