"""`Traffic`: what a member's counters show of its requests since startup.

It also has the one estimate of the raft log's size for when the WAL cannot be read.
Captures and the doctor's ledger both start from it. Heap that nothing explains is never
assumed to be the log's here; only the ledger weighs that against the other candidates.
"""

from functools import cached_property
from math import inf

from miniet.compat.deprecated import moved_attribute
from miniet.diagnosis.evidence.metrics import STARTED, MetricSample
from miniet.diagnosis.evidence.model import LogDigest, LogEvent
from miniet.memory.counts import Counts
from miniet.releases import Release

LEASES_REVOKED = "etcd_debugging_lease_revoked_total"
V2_WRITES = "etcd_debugging_store_writes_total"
PUT_TOTAL = ("etcd_mvcc_put_total", "etcd_debugging_mvcc_put_total")
DELETE_TOTAL = ("etcd_mvcc_delete_total", "etcd_debugging_mvcc_delete_total")
"""Names of each metric: today's name, then the name in 3.3."""
ALLOCATION_FACTOR = 1.07
"""Mean rounding of an allocation to Go's size classes."""
FROM_WAL = "the WAL"
"""How the basis begins if the sizes were read, and only the first index is not."""
_APPLIES = "etcd_server_apply_duration_seconds_count"
_KEY_OPERATIONS = ("Put", "Txn", "DeleteRange", "LeaseRevoke")
_SNAPSHOTS_RECEIVED = "etcd_snap_db_fsync_duration_seconds_count"
_STARTUP_S = 60
"""A process logs its startup within this time, even if another program embeds etcd."""
_EQUAL_SHARE = 0.99
"""Counters that are this close are equal: they are not read at the same instant."""
_OWN_ENTRIES = 10
"""Entries without a request: one for each election and each membership change."""
_PAGE_BYTES = 8192
"""The most that Go rounds an allocation up by."""
_V2_OWN_WRITES = 200
"""etcd itself writes a few v2 keys for each member and restart."""
_OBJECTS_PER_ITEM = 3
"""A lease, and a key in the keyIndex, each take at least this many heap objects."""


def heap_items_max(sample: MetricSample) -> float:
    """Return the most leases, or keys in the keyIndex, that Go's heap can contain."""
    return (sample.get("go_memstats_heap_objects") or inf) / _OBJECTS_PER_ITEM


class Traffic:
    """Totals since a member's last startup. A missing metric counts as 0."""

    def __init__(
        self,
        sample: MetricSample,
        counts: Counts,
        release: Release,
        *,
        is_miniet: bool = False,
        log: LogDigest | None = None,
    ) -> None:
        self.sample = sample
        self.counts = counts
        self.release = release
        self.is_miniet = is_miniet
        self._events = log.events if log else ()

    def total(self, *names: str, **labels: str) -> int:
        """Return a metric, or 0 if it is missing."""
        return int(self.sample.get(*names, **labels) or 0)

    def calls(self, method: str) -> int:
        """Return how often clients called a gRPC method of this member."""
        return self.total("grpc_server_started_total", grpc_method=method)

    def open_calls(self, method: str) -> int:
        """Return how many calls of a gRPC method are in progress; 0 if unknown."""
        done = self.sample.get("grpc_server_handled_total", grpc_method=method)
        return 0 if done is None else max(0, self.calls(method) - int(done))

    @cached_property
    def key_change_count(self) -> int:
        """Puts and deletes, each key of a txn and each delete of nothing included."""
        return self.counts.put_total + self.total(*DELETE_TOTAL)

    write_count = moved_attribute("write_count", "key_change_count")

    @property
    def write_call_count(self) -> int:
        """Put and Txn calls to this member, including txns that change nothing."""
        return self.calls("Put") + self.calls("Txn")

    @cached_property
    def request_count(self) -> int:
        """Requests applied, one per raft entry; 0 before etcd 3.5, which has no metric.

        The operation `unknown` counts replayed entries that the backend already had.
        """
        return self.total(_APPLIES) - self.total(_APPLIES, op="unknown")

    def applies(self, *operations: str, **labels: str) -> int:
        """Return the part of `request_count` for operations such as `Put`."""
        return sum(self.total(_APPLIES, op=each, **labels) for each in operations)

    @property
    def has_all_entries(self) -> bool:
        """Whether the member has received no snapshot since startup; False if unknown.

        A snapshot from the leader raises the commit index without adding entries.
        """
        return self.sample.get(_SNAPSHOTS_RECEIVED) == 0

    @property
    def startup_index(self) -> int | None:
        """The commit index that this process logged at startup, if it is usable."""
        return self._startup.value if self._startup else None

    @property
    def new_revision_count(self) -> int | None:
        """Revisions created since startup; None if the revision then is unknown."""
        first = self._startup.revision if self._startup else None
        has_applied_all = self.applied_count == self.counts.raft_last_index
        if first is None and self.knows_applied_count and has_applied_all:
            first = 1  # of an empty store
        last = self.counts.current_revision
        return last - first if first and first <= last else None

    @cached_property
    def _startup(self) -> LogEvent | None:
        started_s, last = self.sample.get(STARTED), self.counts.raft_last_index
        if started_s is None or not self.has_all_entries:
            return None
        running_s = self.sample.get("go_memstats_last_gc_time_seconds") or started_s
        for event in reversed(self._events):
            if event.kind == "stop" and (event.time_s or inf) < running_s:
                return None  # an earlier process wrote the remaining lines
            is_near = 0 <= (event.time_s or 0) - started_s < _STARTUP_S
            index = event.value if event.kind == "start" and is_near else None
            if index is not None and index < last:  # not that of a later process
                return event if self._may_have_applied(last - index) else None
        return None

    def _may_have_applied(self, entry_count: int) -> bool:
        return not 0 < self.request_count < _EQUAL_SHARE * entry_count - _OWN_ENTRIES

    @property
    def is_restarted(self) -> bool:
        """Whether the process started on existing data, or has received a snapshot."""
        if self.startup_index or self.total(_SNAPSHOTS_RECEIVED):
            return True
        # Each revision takes a request, and a put or the delete of a key that was put.
        requests = self.applies(*_KEY_OPERATIONS) or self.request_count or inf
        created = min(self.key_change_count, 2 * self.counts.put_total, requests)
        return created < _EQUAL_SHARE * (self.counts.current_revision - 1)

    @cached_property
    def written_bytes(self) -> int:
        """Size of all raft entries; old releases only give an upper bound."""
        logged = self.total("etcd_disk_wal_write_bytes_total")
        received = max(
            self.total("etcd_network_client_grpc_received_bytes_total"),
            self.total("etcd_network_peer_received_bytes_total"),
        )
        if self.release.counts_wal_bytes_twice and not self.is_miniet:
            logged = min(logged, max(logged // 2, received))
        return max(logged, self.counts.put_bytes_total) or received

    @property
    def lease_grants(self) -> int:
        """Leases granted."""
        return self.total("etcd_debugging_lease_granted_total")

    @property
    def earlier_leases_max(self) -> float:
        """The most leases that the startup can have loaded; no metric counts them."""
        counts, most = self.counts, heap_items_max(self.sample)
        if counts.raft_last_index < counts.current_revision - 1:
            return most  # a restore from a snapshot resets the raft index
        # Each grant is a raft entry that creates no revision.
        entries = counts.raft_last_index - counts.current_revision - self.lease_grants
        return max(0, min(entries, most))

    @cached_property
    def login_count(self) -> int:
        """Logins; every member applies those of the whole cluster."""
        return max(self.calls("Authenticate"), self.applies("Authenticate"))

    @cached_property
    def v2_write_count(self) -> int:
        """Writes of clients to the v2 store."""
        count = self.total(V2_WRITES)
        return count if count > _V2_OWN_WRITES and self.release.writes_v2_facts else 0

    @property
    def knows_applied_count(self) -> bool:
        """Whether `applied_count` is a count, and not an upper bound."""
        return self.startup_index is not None or self.request_count > 0

    @cached_property
    def applied_count(self) -> int:
        """Raft entries added since startup.

        Without `knows_applied_count`, each key of a txn may count as an entry.
        """
        last = self.counts.raft_last_index
        if self.startup_index is not None:
            return last - self.startup_index
        if not self.is_restarted and self._may_have_applied(last):
            return last
        leases = self.lease_grants + self.total(LEASES_REVOKED)
        changes = (
            self.key_change_count + leases + self.login_count + self.v2_write_count
        )
        # A failed txn changes nothing, but is in the WAL; a read-only txn is not.
        calls = self.write_call_count
        if put_bytes := self.counts.put_bytes_total:
            calls = min(calls, self.counts.put_total * self.written_bytes // put_bytes)
        return min(last, self.request_count or max(changes, calls))

    @property
    def mean_entry_bytes(self) -> int:
        """Mean size of a raft entry."""
        return self.written_bytes // max(1, self.applied_count)

    def log_payload_bytes(self, entry_count: int) -> int:
        """Estimate the data of the newest entries, without those read at startup."""
        applied = max(1, entry_count, self.applied_count)
        return self.written_bytes * entry_count // applied

    def log_heap_bytes(self, payload_bytes: int, entry_count: int) -> int:
        """Return the heap that a raft log with this much data takes."""
        rounding = (ALLOCATION_FACTOR - 1) * payload_bytes
        rounding = min(rounding, _PAGE_BYTES * entry_count)
        return round(payload_bytes + rounding) + self._slot_bytes(entry_count)

    def payload_of_heap(self, heap_bytes: int, entry_count: int) -> int:
        """Reverse `log_heap_bytes`."""
        data = max(0, heap_bytes - self._slot_bytes(entry_count))
        return round(max(data / ALLOCATION_FACTOR, data - _PAGE_BYTES * entry_count))

    def _slot_bytes(self, entry_count: int) -> int:
        release = self.release
        return entry_count * (release.entry_slot_bytes + release.entry_object_bytes)


def estimate_payload(
    traffic: Traffic, profiled_bytes: int | None
) -> tuple[int, str] | None:
    """Return the size of the raft log's data and the basis; None if it is unknown.

    Args:
        profiled_bytes: the raft log's heap according to a profile.
    """
    count = traffic.counts.raft_entry_count
    by_mean = traffic.log_payload_bytes(count)
    if by_mean and not traffic.is_restarted and count >= traffic.applied_count - 1:
        return by_mean, "the total size of all writes"
    if profiled_bytes is not None:
        return traffic.payload_of_heap(profiled_bytes, count), "the heap profile"
    if by_mean and 2 * traffic.applied_count > count:
        return by_mean, "the mean size of writes"
    return None
