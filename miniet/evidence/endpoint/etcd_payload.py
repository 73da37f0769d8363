"""Estimates how much data a real etcd's raft log holds if its files cannot be read.

A metric tells the total size of all puts since the process started. If the log still
has all of them, the total is the answer. If not, there are two estimates:

    the mean size of all puts             wrong if the early puts were much larger or
                                          smaller than the late puts
    the live heap without the other       as wrong as the model of these components;
    components                            the heap profile (--enable-pprof) helps

The first estimate is used, but corrected if the second contradicts it. After a restart
only the second is possible: the log then holds mostly entries from before the start,
which the metric does not count.

Unexplained heap is not assumed to be the log's. A profile overrules it. Without one,
it raises the first estimate only if responses to clients cannot explain it, and only
up to the bytes that were written.
"""

from dataclasses import dataclass, replace
from math import sqrt

from miniet.evidence.metrics import Metrics
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.go_memory import GoMemory
from miniet.predict import Band, GoModel, Profile
from miniet.predict.calibration import READ_COPIES

PUT_TOTAL = ("etcd_mvcc_put_total", "etcd_debugging_mvcc_put_total")
DELETE_TOTAL = ("etcd_mvcc_delete_total", "etcd_debugging_mvcc_delete_total")
"""Names of each metric: today's name, then the name in 3.3."""
_ENTRY_OVERHEAD_BYTES = 22
"""Bytes that encoding adds to a put's key and value: measured, 3.4.23 and 3.5.1."""
_OTHER_ENTRY_BYTES = 30
"""Size of an entry that writes no key: a lease grant, a compaction, an empty entry."""
_SAMPLED_BYTES = 512 << 10
"""The heap profile samples one block per this many bytes, so the error for 20 MiB is
16 %."""
_MUCH_BYTES = 32 << 20
"""Requests in flight and events for slow watchers usually take less than this."""
_BACKLOG_EVENTS = 100
"""Pending events that indicate a backlog; a watch stream buffers 128 responses."""
_HEAP_SHARE = 0.05
"""Error of the live heap, as a share: memory freed or added since the collection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveHeap:
    """The heap of a real etcd, and the data for the model that explains it."""

    go: GoMemory
    profile: Profile
    gogc: int = 100
    peer_count: int = 0
    is_young: bool = False
    """Whether no garbage was collected since the start. The heap then still holds the
    garbage of the start, which can make it twice as large."""

    @property
    def basis(self) -> str:
        """The basis of the estimate, as a text for users."""
        profile = " and the heap profile" if self.go.bytes_by_component else ""
        young = (
            " (an overestimate in the first two minutes after startup)" * self.is_young
        )
        return f"the live Go heap{profile}, minus the other components{young}"

    def payload_bytes(self, counts: Counts, guess: int) -> tuple[int, int]:
        """Estimate the size of the log's data from the heap; return it and its error.

        Args:
            guess: a first estimate of the same size; other components depend on it a
                little.
        """
        live = self.go.live_bytes(self.gogc)
        parts = self._predicted(counts, guess)
        others = sum(
            (band for name, band in parts.items() if name != GoComponent.RAFT),
            Band(0, 0, 0),
        )
        heap = max(live - others.likely, 0)
        error = (others.high - others.low) / 2 + _HEAP_SHARE * live
        if sizes := self.go.bytes_by_component:
            sampled = sizes[GoComponent.RAFT]
            elsewhere = sum(sizes.values()) - sampled
            if elsewhere > others.high + _MUCH_BYTES:  # memory that the model lacks
                heap, error = sampled, 0
            # The two estimates have independent errors, so their mean is better.
            heap = (heap + sampled) // 2
            error = (error + sqrt(sampled * _SAMPLED_BYTES)) / 4
        # Entries take more memory than their data: array slots, rounded block sizes.
        taken = self._predicted(counts, heap)[GoComponent.RAFT].likely
        return round(heap * heap / max(1, taken)), round(error)

    def has_more(self, counts: Counts, payload: int) -> bool:
        """Tell whether the log must have far more data than `payload`."""
        found, error = self.payload_bytes(counts, payload)
        return found - 3 * error > 2 * payload + _MUCH_BYTES

    def _predicted(self, counts: Counts, payload: int) -> dict[str, Band]:
        model = GoModel(self.profile, peer_count=self.peer_count)
        return dict(model.step(replace(counts, raft_payload_bytes=payload)).components)


def estimate_payload(
    counts: Counts, metrics: Metrics, heap: LiveHeap | None
) -> tuple[int, str] | None:
    """Estimate the size of the data in the log.

    Args:
        counts: all other counts, including the number of entries.
    Returns:
        (bytes, basis of the estimate as a text for users); None if it is impossible.
    """
    writes, put_bytes, is_whole = _writes(metrics)
    mean = put_bytes / writes + _ENTRY_OVERHEAD_BYTES if writes else _OTHER_ENTRY_BYTES
    if is_whole:
        others = max(counts.raft_last_index - writes, 0)
        if counts.raft_first_index <= 2:
            payload = round(writes * mean + others * _OTHER_ENTRY_BYTES)
            if heap is None or not heap.has_more(counts, payload):
                return payload, "the total size of all puts"
            # Either txns with many puts hide a restart, or other entries are large.
            by_heap, _ = heap.payload_bytes(counts, payload)
            found = _plausible(by_heap, payload, counts, metrics, heap)
            return (
                found,
                "the total size of all puts" if found == payload else heap.basis,
            )
        share = min(writes / max(1, counts.raft_last_index), 1.0)
        mean = share * mean + (1 - share) * _OTHER_ENTRY_BYTES
    by_mean = round(counts.raft_entry_count * mean)
    is_typical = writes > counts.raft_entry_count / 2
    if heap is None:
        return (by_mean, "the mean size of puts") if is_typical or is_whole else None
    by_heap, error = heap.payload_bytes(counts, by_mean)
    if not is_typical and not is_whole:
        if _may_be_responses(by_heap, metrics, heap):
            return by_heap, f"{heap.basis} (an upper bound: it may include responses)"
        return by_heap, heap.basis
    payload = min(max(by_mean, by_heap - error), by_heap + error)
    payload = _plausible(payload, by_mean, counts, metrics, heap)
    if payload == by_mean:
        return by_mean, "the mean size of puts"
    return max(
        payload, 0
    ), f"the mean size of puts, adjusted to agree with {heap.basis}"


def _plausible(
    by_heap: int, by_mean: int, counts: Counts, metrics: Metrics, heap: LiveHeap
) -> int:
    """Limit how far the heap raises the estimate from the size of puts."""
    writes, put_bytes, _ = _writes(metrics)
    if by_heap <= by_mean or not put_bytes:
        return by_heap
    if _may_be_responses(by_heap - by_mean, metrics, heap):
        return by_mean
    operations = (metrics.get(*PUT_TOTAL) or 0) + (metrics.get(*DELETE_TOTAL) or 0)
    revisions = (metrics.get("etcd_debugging_mvcc_current_revision") or 0) - 1
    if operations > revisions or writes < min(revisions, counts.raft_entry_count):
        return by_heap  # the log may have entries from before a restart
    logged = metrics.get("etcd_disk_wal_write_bytes_total") or 0
    return min(by_heap, max(by_mean, logged, put_bytes))


def _may_be_responses(size: int, metrics: Metrics, heap: LiveHeap) -> bool:
    """Return whether range responses or watch events could fill `size` of the heap."""
    if heap.go.bytes_by_component or size < _MUCH_BYTES:
        return False
    sent = metrics.get("etcd_network_client_grpc_sent_bytes_total") or 0
    pending = metrics.get("etcd_debugging_mvcc_pending_events_total") or 0
    slow = metrics.get("etcd_debugging_mvcc_slow_watcher_total") or 0
    return slow > 0 or pending >= _BACKLOG_EVENTS or READ_COPIES * sent >= size


def _writes(metrics: Metrics) -> tuple[int, int, bool]:
    """Return the number of entries since the start that write keys, and their bytes.

    Each of these entries makes one revision and has one or more puts or deletes. So
    their number is at most the number of revisions, and at most the number of puts and
    deletes since the start.

    Returns:
        (entries, bytes, whether these are all writes ever made to the store).
    """
    puts = metrics.get(*PUT_TOTAL)
    revision = metrics.get("etcd_debugging_mvcc_current_revision")
    if puts is None or revision is None:
        return 0, 0, False
    operations = puts + (metrics.get(*DELETE_TOTAL) or 0)
    put_bytes = metrics.get("etcd_debugging_mvcc_total_put_size_in_bytes") or 0
    return min(operations, revision - 1), put_bytes, operations >= revision - 1
