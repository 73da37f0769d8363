"""`RaftConfig`: the settings of one raft node."""

from dataclasses import dataclass

from miniet.raft.messages import APPLY_THREAD
from miniet.raft.ports import RandomSource


@dataclass(slots=True, frozen=True)
class RaftConfig:
    """Settings of one raft node.

    Raises:
        ValueError: a field is out of its range.
    """

    id: int
    """Id of this node; not 0, and not one of the two highest 64-bit numbers."""

    random: RandomSource
    """Source of the randomized election timeouts."""

    election_ticks: int = 10
    """Shortest election timeout. A follower without a leader campaigns after a random
    number of ticks, from `election_ticks` to less than twice as many."""

    heartbeat_ticks: int = 1
    """Ticks between two heartbeats of a leader; fewer than `election_ticks`."""

    applied: int = 0
    """Index of the last entry that the application has applied. With 0, all entries
    after the snapshot are returned for applying again."""

    message_bytes_max: int = 1024 * 1024
    """Maximum encoded size of the entries in one message. A single entry may be
    larger."""

    ready_committed_bytes_max: int = 1024 * 1024
    """Maximum encoded size of the committed entries that were returned in a `Ready` but
    not yet confirmed as applied. A single entry may be larger."""

    uncommitted_bytes_max: int = 0
    """Maximum payload bytes of proposals not yet confirmed as applied; the leader drops
    proposals that would exceed it. 0 = no limit."""

    inflight_messages_max: int = 512
    """Maximum number of unacknowledged messages with entries to one follower."""

    inflight_bytes_max: int = 0
    """Maximum payload bytes of the unacknowledged messages to one follower; the last
    message may exceed it. 0 = no limit."""

    pre_vote: bool = False
    """Whether a node checks that it could win an election before it increments its
    term. This keeps a partitioned node from deposing a healthy leader when it rejoins.
    """

    check_quorum: bool = False
    """Whether a leader steps down if no quorum has responded within an election
    timeout. Followers then also ignore vote requests as long as they hear from a
    leader."""

    lease_based_reads: bool = False
    """Whether a leader serves read index requests without contacting a quorum. This
    requires `check_quorum`, and clocks that run at the same rate."""

    async_storage_writes: bool = False
    """Whether completed storage writes are reported by messages instead of
    `advance`."""

    forward_proposals: bool = True
    """Whether a follower forwards proposals to the leader; if False, it drops them."""

    validate_conf_changes: bool = True
    """Whether the leader substitutes an empty entry for a membership change that is not
    allowed yet. If False, the application must prevent such changes itself."""

    step_down_on_removal: bool = False
    """Whether a leader steps down immediately when it is removed or becomes a
    learner."""

    def __post_init__(self) -> None:
        if not 0 < self.id < APPLY_THREAD:
            raise ValueError(f"{self.id} is not a valid raft node ID")
        if not 0 < self.heartbeat_ticks < self.election_ticks:
            raise ValueError(
                f"heartbeat_ticks ({self.heartbeat_ticks}) must be positive and below"
                f" election_ticks ({self.election_ticks})"
            )
        if self.ready_committed_bytes_max <= 0 or self.inflight_messages_max <= 0:
            raise ValueError(
                "ready_committed_bytes_max and inflight_messages_max must be positive"
            )
        if min(self.applied, self.message_bytes_max, self.uncommitted_bytes_max) < 0:
            raise ValueError(
                "the applied index and the byte limits must not be negative"
            )
        if self.inflight_bytes_max and self.inflight_bytes_max < self.message_bytes_max:
            raise ValueError("inflight_bytes_max must not be below message_bytes_max")
        if self.lease_based_reads and not self.check_quorum:
            raise ValueError("lease_based_reads requires check_quorum to be enabled")
