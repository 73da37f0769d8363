"""The table of etcd's metrics, and the statistics that their values come from.

The metrics for commits and WAL writes differ from etcd's, because miniet commits large
values sooner, batches differently and counts WAL bytes once (3.4 and 3.5 count most of
them twice). `etcd_mvcc_db_open_read_transactions` is 0 when idle, and
`etcd_mvcc_range_total` leaves out some internal reads.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatistics:
    """Facts and counts of the member as a whole, not of one component."""

    member_id: int
    server_version: str
    """Full version, such as `3.4.23`."""
    cluster_version: str
    """Major and minor version, such as `3.4`."""
    has_leader: bool
    is_leader: bool
    is_learner: bool = False
    health_successes_total: int
    """Requests to `/health` that reported a healthy member."""
    health_failures_total: int
    """Requests to `/health` that reported an unhealthy member."""
    compacted_unix_s: float = 0.0
    """When the last compaction ended; 0 if there has been none since startup."""
    auth_revision: int = 1
    keeps_removed_metrics: bool = False
    """Whether to keep exporting etcd 3.4's metrics that the emulated release no longer
    has."""
    feature_gates: Sequence[tuple[str, str, bool]] = ()
    """Name, stage and state of each feature gate."""
    alarms: Sequence[tuple[str, str]] = ()
    """The hexadecimal member ID and the type of each active alarm."""
    probe_results: Mapping[tuple[str, str], bool] = field(default_factory=dict)
    """For each (probe, check), whether it succeeded the last time."""
    probe_results_total: Mapping[tuple[str, str, str], int] = field(
        default_factory=dict
    )
    """For each (probe, check, `success` or `error`), how often that happened."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricSources:
    """The statistics of the member and of each component at one moment.

    Each component field is the result of its `statistics()`; `ROWS` names the fields
    that metrics read.
    """

    member: MemberStatistics
    engine: Any
    raft: Any
    store: Any
    backend: Any
    lease: Any
    watch: Any
    wal: Any
    network: Any


COUNTER, GAUGE = "counter", "gauge"

# (name without `etcd_`, kind, field of MetricSources, help). The kinds are those of
# etcd, which declares some counters as gauges.
ROWS: tuple[tuple[str, str, str, str], ...] = (
    ("server_has_leader", GAUGE, "member.has_leader", "1 if this member has a leader."),
    ("server_is_leader", GAUGE, "member.is_leader", "1 if this member is the leader."),
    ("server_is_learner", GAUGE, "member.is_learner", "1 if this member is a learner."),
    (
        "server_leader_changes_seen_total",
        COUNTER,
        "engine.leader_changes_total",
        "Leader changes seen by this member.",
    ),
    (
        "server_proposals_committed_total",
        GAUGE,
        "raft.committed",
        "Highest committed raft index.",
    ),
    (
        "server_proposals_applied_total",
        GAUGE,
        "raft.applied",
        "Highest applied raft index.",
    ),
    (
        "server_proposals_pending",
        GAUGE,
        "engine.proposals_pending",
        "Proposals waiting to be applied.",
    ),
    (
        "server_proposals_failed_total",
        COUNTER,
        "engine.proposals_failed_total",
        "Proposals that were rejected or timed out.",
    ),
    (
        "server_slow_apply_total",
        COUNTER,
        "engine.slow_applies_total",
        "Entries that took longer to apply than the warning threshold.",
    ),
    (
        "server_health_success",
        COUNTER,
        "member.health_successes_total",
        "Health checks that succeeded.",
    ),
    (
        "server_health_failures",
        COUNTER,
        "member.health_failures_total",
        "Health checks that failed.",
    ),
    (
        "server_quota_backend_bytes",
        GAUGE,
        "engine.quota_bytes",
        "Database size quota in bytes.",
    ),
    (
        "debugging_server_lease_expired_total",
        COUNTER,
        "lease.expired_total",
        "Leases that expired.",
    ),
    (
        "debugging_auth_revision",
        GAUGE,
        "member.auth_revision",
        "Current revision of the auth store.",
    ),
    (
        "mvcc_db_total_size_in_bytes",
        GAUGE,
        "backend.size_bytes",
        "Allocated size of the database in bytes, including free pages.",
    ),
    (
        "debugging_mvcc_db_total_size_in_bytes",
        GAUGE,
        "backend.size_bytes",
        "Older name of etcd_mvcc_db_total_size_in_bytes.",
    ),
    (
        "mvcc_db_total_size_in_use_in_bytes",
        GAUGE,
        "backend.size_in_use_bytes",
        "Size of the database in bytes, excluding free pages.",
    ),
    (
        "mvcc_db_open_read_transactions",
        GAUGE,
        "backend.open_read_tx_count",
        "Open database read transactions.",
    ),
    (
        "mvcc_put_total",
        COUNTER,
        "store.put_total",
        "Puts, including those in transactions.",
    ),
    (
        "debugging_mvcc_put_total",
        COUNTER,
        "store.put_total",
        "Older name of etcd_mvcc_put_total.",
    ),
    (
        "mvcc_delete_total",
        COUNTER,
        "store.delete_total",
        "Delete operations, including those in transactions.",
    ),
    (
        "debugging_mvcc_delete_total",
        COUNTER,
        "store.delete_total",
        "Older name of etcd_mvcc_delete_total.",
    ),
    (
        "mvcc_range_total",
        COUNTER,
        "store.range_total",
        "Range reads, including those in transactions.",
    ),
    (
        "debugging_mvcc_range_total",
        COUNTER,
        "store.range_total",
        "Older name of etcd_mvcc_range_total.",
    ),
    (
        "mvcc_txn_total",
        COUNTER,
        "store.txn_total",
        "Transactions with more than one operation.",
    ),
    (
        "debugging_mvcc_txn_total",
        COUNTER,
        "store.txn_total",
        "Older name of etcd_mvcc_txn_total.",
    ),
    ("debugging_mvcc_keys_total", GAUGE, "store.key_count", "Number of live keys."),
    (
        "debugging_mvcc_current_revision",
        GAUGE,
        "store.current_revision",
        "Revision of the last change.",
    ),
    (
        "debugging_mvcc_compact_revision",
        GAUGE,
        "store.compact_revision",
        "Revision of the last compaction, -1 before the first.",
    ),
    (
        "debugging_mvcc_total_put_size_in_bytes",
        GAUGE,
        "store.put_size_bytes_total",
        "Total size in bytes of the keys and values written by puts.",
    ),
    (
        "debugging_mvcc_db_compaction_keys_total",
        COUNTER,
        "store.compaction_deleted_total",
        "Revisions removed by compactions.",
    ),
    (
        "debugging_mvcc_db_compaction_last",
        GAUGE,
        "member.compacted_unix_s",
        "Unix time of the last compaction; 0 if none since startup.",
    ),
    (
        "debugging_mvcc_watch_stream_total",
        GAUGE,
        "watch.stream_count",
        "Open watch streams.",
    ),
    ("debugging_mvcc_watcher_total", GAUGE, "watch.open_count", "Watchers."),
    (
        "debugging_mvcc_slow_watcher_total",
        GAUGE,
        "watch.slow_watcher_count",
        "Watchers that lag behind the current revision.",
    ),
    (
        "debugging_mvcc_events_total",
        COUNTER,
        "watch.events_total",
        "Events sent to watchers.",
    ),
    (
        "debugging_mvcc_pending_events_total",
        GAUGE,
        "watch.pending_event_count",
        "Events that wait in the queues of watch streams.",
    ),
    (
        "disk_wal_write_bytes_total",
        GAUGE,
        "wal.written_bytes",
        "Bytes written to the write-ahead log.",
    ),
    (
        "debugging_lease_granted_total",
        COUNTER,
        "lease.granted_total",
        "Leases granted.",
    ),
    (
        "debugging_lease_revoked_total",
        COUNTER,
        "lease.revoked_total",
        "Leases revoked, including expired ones.",
    ),
    (
        "debugging_lease_renewed_total",
        COUNTER,
        "lease.renewed_total",
        "Leases renewed by this member as leader.",
    ),
)
