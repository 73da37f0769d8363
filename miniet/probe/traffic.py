"""`Traffic`: infers a member's requests since startup from its metrics.

This module also estimates the raft log's size when the WAL cannot be read. Captures and
the doctor's memory breakdown (the ledger) both start from this one estimate. The
estimate never attributes unexplained heap to the raft log. Only the ledger may do so,
after it has considered the other possible causes.
"""

from functools import cached_property
from math import inf

from miniet.memory.counts import Counts
from miniet.memory.go_sizes import ALLOCATION_FACTOR, PAGE_BYTES, mixed_bytes
from miniet.probe.metrics import MetricSample
from miniet.releases import Release

LEASES_REVOKED = "etcd_debugging_lease_revoked_total"
RAFT_SNAPSHOTS = "etcd_debugging_snap_save_total_duration_seconds_count"
V2_WRITES = "etcd_debugging_store_writes_total"
PUT_TOTAL = ("etcd_mvcc_put_total", "etcd_debugging_mvcc_put_total")
DELETE_TOTAL = ("etcd_mvcc_delete_total", "etcd_debugging_mvcc_delete_total")
"""The delete counter's current name, followed by its name in etcd 3.3."""
FROM_WAL = "the WAL"
"""The start of the text that names the source of a raft log size estimate, if the entry
sizes were read from the WAL. In that case, only the log's first index is estimated."""
_APPLIES = "etcd_server_apply_duration_seconds_count"
_KEY_OPERATIONS = ("Put", "Txn", "DeleteRange", "LeaseRevoke")
_REJECTIONS = (
    "InvalidArgument", "NotFound", "PermissionDenied", "ResourceExhausted",
    "FailedPrecondition", "OutOfRange", "Unauthenticated",
)  # fmt: skip
"""gRPC codes of requests that etcd did not carry out. A request that timed out or was
canceled may still have had its effect."""
_SNAPSHOTS_RECEIVED = "etcd_snap_db_fsync_duration_seconds_count"
_EQUAL_SHARE = 0.99
"""Two counters count as equal if one is at least this fraction of the other, because
they are not read at the same instant."""
_OWN_ENTRIES = 10
"""Allowance for raft entries that have no request: one for each election and each
membership change."""
_V2_OWN_WRITES = 200
"""Up to this many v2 writes are attributed to etcd itself, which writes a few v2 keys
for each member and restart."""
_OBJECTS_PER_ITEM = 3
"""Minimum number of heap objects per lease, and per key in the index."""


def heap_items_max(sample: MetricSample) -> float:
    """Return an upper bound on the leases, or the index keys, in the Go heap.

    The bound follows from the number of heap objects; it is infinite without that
    metric.
    """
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
    ) -> None:
        self.sample = sample
        self.counts = counts
        self.release = release
        self.is_miniet = is_miniet

    def total(self, *names: str, **labels: str) -> int:
        """Return the sum of a metric's series that have `labels`; 0 if missing."""
        return int(self.sample.get(*names, **labels) or 0)

    def calls(self, method: str) -> int:
        """Return how often clients called a gRPC method of this member."""
        return self.total("grpc_server_started_total", grpc_method=method)

    def accepted_calls(self, method: str) -> int:
        """Return the `calls` of a gRPC method, without those that etcd rejected."""
        name = "grpc_server_handled_total"
        rejected = (
            self.total(name, grpc_method=method, grpc_code=code) for code in _REJECTIONS
        )
        return max(0, self.calls(method) - sum(rejected))

    def open_calls(self, method: str) -> int:
        """Return how many calls of a gRPC method are in progress; 0 if unknown."""
        done = self.sample.get("grpc_server_handled_total", grpc_method=method)
        return 0 if done is None else max(0, self.calls(method) - int(done))

    @cached_property
    def key_change_count(self) -> int:
        """Number of puts and deletes since startup.

        It counts each key of a txn, and deletes that matched no key.
        """
        return self.counts.put_total + self.total(*DELETE_TOTAL)

    @property
    def write_call_count(self) -> int:
        """Number of Put and Txn calls to this member, even txns that change nothing."""
        return self.calls("Put") + self.calls("Txn")

    @cached_property
    def request_count(self) -> int:
        """Number of requests applied, one per raft entry; 0 before etcd 3.5.

        Older releases lack the metric. The operation `unknown` is excluded, because it
        counts replayed entries that the backend already had.
        """
        return self.total(_APPLIES) - self.total(_APPLIES, op="unknown")

    def applies(self, *operations: str, **labels: str) -> int:
        """Return the number of applied requests for operations such as `Put`."""
        return sum(self.total(_APPLIES, op=each, **labels) for each in operations)

    @property
    def has_all_entries(self) -> bool:
        """Whether every entry committed since startup went through this member's log.

        False if the member has received a snapshot from the leader, which raises the
        commit index without adding entries. Also False if the snapshot metric is
        missing.
        """
        return self.sample.get(_SNAPSHOTS_RECEIVED) == 0

    @property
    def startup_index(self) -> int | None:
        """Raft's commit index when the process started, or None if it is unknown.

        No metric shows it. The doctor overrides this to read it from etcd's log.
        """
        return None

    def _may_have_applied(self, entry_count: int) -> bool:
        return not 0 < self.request_count < _EQUAL_SHARE * entry_count - _OWN_ENTRIES

    @property
    def is_restarted(self) -> bool:
        """Whether the process started on existing data, or has received a snapshot."""
        if self.startup_index or self.total(_SNAPSHOTS_RECEIVED):
            return True
        # Check whether the store has more revisions than this process can have created.
        # Each revision needs one request. Each revision is also a put, or the delete of
        # a key that was put, so there are at most two revisions per put.
        requests = self.applies(*_KEY_OPERATIONS) or self.request_count or inf
        created = min(self.key_change_count, 2 * self.counts.put_total, requests)
        return created < _EQUAL_SHARE * (self.counts.current_revision - 1)

    @property
    def has_all_history(self) -> bool:
        """Whether the metrics prove that this process made every revision of the store.

        Each revision takes a request. Before etcd 3.5, requests are counted only by the
        member that receives them.
        """
        requests = self.applies(*_KEY_OPERATIONS) or self.calls("Put")
        return not self.is_restarted and requests >= self.counts.current_revision - 1

    @cached_property
    def written_bytes(self) -> int:
        """Bytes of all raft entries since startup; an upper bound for old releases."""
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
        """Number of leases granted since startup."""
        return self.total("etcd_debugging_lease_granted_total")

    @property
    def leader_change_count(self) -> int:
        """Number of leader changes since startup, not counting the first leader."""
        return max(0, self.total("etcd_server_leader_changes_seen_total") - 1)

    @property
    def earlier_leases_max(self) -> float:
        """Upper bound on the leases loaded at startup, which no metric counts."""
        counts, most = self.counts, heap_items_max(self.sample)
        if counts.raft_last_index < counts.current_revision - 1:
            # The raft index was reset by a restore from a snapshot, so it cannot bound
            # the number of leases.
            return most
        # Each lease granted before startup took a raft entry that created no revision,
        # so there are at most as many leases as such entries.
        entries = counts.raft_last_index - counts.current_revision - self.lease_grants
        return max(0, min(entries, most))

    @cached_property
    def login_count(self) -> int:
        """Successful logins since startup. Every member applies the whole cluster's."""
        failed = self.applies("Authenticate", success="false")
        applied = self.applies("Authenticate") - failed
        return max(self.accepted_calls("Authenticate"), applied)

    @cached_property
    def v2_write_count(self) -> int:
        """Number of client writes to the v2 store since startup."""
        count = self.total(V2_WRITES)
        return count if count > _V2_OWN_WRITES and self.release.writes_v2_facts else 0

    @property
    def knows_applied_count(self) -> bool:
        """Whether `applied_count` is an actual count, rather than an upper bound."""
        return self.startup_index is not None or self.request_count > 0

    @cached_property
    def applied_count(self) -> int:
        """Number of raft entries added since startup.

        If `knows_applied_count` is False, this is an estimate from the operation
        counters, which may count each key of a txn as an entry.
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
        # Count the Put and Txn calls too, because a txn whose comparison fails changes
        # no key but still adds a raft entry. A read-only txn adds no entry, so cap the
        # count at the bytes written divided by the mean size of a put.
        calls = self.write_call_count
        if put_bytes := self.counts.put_bytes_total:
            calls = min(calls, self.counts.put_total * self.written_bytes // put_bytes)
        return min(last, self.request_count or max(changes, calls))

    @property
    def mean_entry_bytes(self) -> int:
        """Mean size in bytes of the raft entries since startup."""
        return self.written_bytes // max(1, self.applied_count)

    def log_payload_bytes(self, entry_count: int) -> int:
        """Estimate the payload bytes of the newest entries from the mean entry size.

        Entries that were loaded at startup are not included.
        """
        applied = max(1, entry_count, self.applied_count)
        return self.written_bytes * entry_count // applied

    def log_heap_bytes(self, payload_bytes: int, entry_count: int) -> int:
        """Return the Go heap bytes of a raft log with this payload and entry count."""
        return mixed_bytes(payload_bytes, entry_count) + self._slot_bytes(entry_count)

    def payload_of_heap(self, heap_bytes: int, entry_count: int) -> int:
        """Estimate a raft log's payload bytes; the inverse of `log_heap_bytes`."""
        data = max(0, heap_bytes - self._slot_bytes(entry_count))
        return round(max(data / ALLOCATION_FACTOR, data - PAGE_BYTES * entry_count))

    def _slot_bytes(self, entry_count: int) -> int:
        release = self.release
        return entry_count * (release.entry_slot_bytes + release.entry_object_bytes)


def estimate_payload(
    traffic: Traffic, profiled_bytes: int | None
) -> tuple[int, str] | None:
    """Estimate the raft log's payload bytes.

    Args:
        profiled_bytes: the raft log's heap bytes according to a heap profile, if any.
    Returns:
        the bytes and a phrase that names their source; None if no estimate is possible.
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
