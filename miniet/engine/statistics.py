"""`EngineStatistics`: the counts of a whole member."""

from dataclasses import dataclass

from miniet.lease import LeaseStatistics
from miniet.mvcc import StoreStatistics
from miniet.raft import RaftStatistics
from miniet.watch import WatchStatistics


@dataclass(slots=True, frozen=True)
class EngineStatistics:
    """Current counts of all components of a member."""

    raft: RaftStatistics
    store: StoreStatistics
    lease: LeaseStatistics
    watch: WatchStatistics
    snapshot_index: int
    """Index of the last raft snapshot that was taken for the disk, 0 for none."""
    proposals_pending: int
    """Requests that wait for their result."""
    proposals_failed_total: int
    """Requests that never reached the log, or timed out."""
    leader_changes_total: int
    """The number of leader changes that this member has seen."""
    slow_applies_total: int
    """Requests that took longer to apply than the configured limit."""
    quota_bytes: int
    """The space quota; a negative value means no limit."""
