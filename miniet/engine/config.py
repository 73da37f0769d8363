"""`EngineConfig`: the settings of an engine."""

from collections.abc import Callable
from dataclasses import dataclass

from miniet.engine.membership import Member
from miniet.engine.requests import Request
from miniet.releases import CATCHUP_ENTRIES, MAX_REQUEST_BYTES, Release

OnApplied = Callable[[Request, bool, float], None]
"""Takes the request, whether it succeeded, and the seconds it took."""


@dataclass(slots=True, frozen=True)
class EngineConfig:
    """Settings of an engine; times in seconds, sizes in bytes."""

    release: Release
    """The release of etcd whose rules the engine follows."""
    cluster_id: int
    member: Member
    founders: tuple[Member, ...] = ()
    """The initial members of a new cluster, including this one. Empty for a single
    member."""
    pre_vote: bool = False
    learners_max: int = 1
    strict_reconfig_check: bool = True
    """Whether to reject membership changes that could lose quorum."""
    snapshot_count: int = 100_000
    memory_snapshot_count: int = 0
    """Number of entries after which a snapshot is taken in memory only; 0: never."""
    catchup_entries: int = CATCHUP_ENTRIES
    max_request_bytes: int = MAX_REQUEST_BYTES
    quota_bytes: int = 0
    election_ticks: int = 10
    election_timeout_s: float = 1.0
    request_timeout_s: float = 7.0
    compaction_batch_limit: int = 1_000
    lease_ttl_min_s: int = 2
    lease_checkpoints: bool = False
    lease_checkpoints_persist: bool = False
    watch_progress_interval_s: float = 600.0
    watch_fragment_bytes: int = 2_097_152
    slow_apply_s: float = 0.1
    on_applied: OnApplied | None = None
    """Called after each committed request is applied or rejected."""
    hash_password: Callable[[str], bytes] | None = None
    """Hashes the plaintext password in an entry that etcd 3.4 proposed."""
    quota_overhead_bytes: int = 0
    """Bytes of the backend that do not count toward the quota; see `Quota`."""
    raises_cluster_version: bool = True
    """Whether this member, as leader, upgrades an older cluster version."""
    log_bytes_max: int = 0
    """Maximum bytes of entry data in the raft log, or 0; see `LogSnapshots`."""
