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
    """Draws the election timeouts."""

    election_ticks: int = 10
    """Shortest election timeout. A follower without a leader campaigns after a random
    number of ticks, from `election_ticks` to less than twice as many."""

    heartbeat_ticks: int = 1
    """Ticks between two heartbeats of a leader; fewer than `election_ticks`."""

    applied: int = 0
    """Index of the last entry that the application has applied; 0 = hand out all
    entries after the snapshot again."""

    message_bytes_max: int = 1024 * 1024
    """Most encoded bytes of entries in one message. A single entry may be larger."""

    ready_committed_bytes_max: int = 1024 * 1024
    """Most encoded bytes of committed entries that may be handed out and not yet
    confirmed as applied. A single entry may be larger."""

    uncommitted_bytes_max: int = 0
    """Most payload bytes of proposals not yet confirmed as applied; the leader drops
    proposals that would exceed it. 0 = no limit."""

    inflight_messages_max: int = 512
    """Most unacknowledged messages with entries to one follower."""

    inflight_bytes_max: int = 0
    """Most payload bytes of these messages; the last one may exceed it. 0 = no
    limit."""

    pre_vote: bool = False
    """Whether a node asks if it could win before it starts a term. So a node that was
    cut off does not depose a healthy leader when it returns."""

    check_quorum: bool = False
    """Whether a leader steps down if no quorum answered for an election timeout, and
    followers refuse to vote as long as they hear from a leader."""

    lease_based_reads: bool = False
    """Whether a leader answers reads without asking a quorum. This needs
    `check_quorum`, and clocks that run equally fast."""

    async_storage_writes: bool = False
    """Whether the writes of a Ready are reported by messages, not by `advance`."""

    forward_proposals: bool = True
    """Whether a follower forwards proposals to the leader, or drops them."""

    validate_conf_changes: bool = True
    """Whether the leader replaces a membership change that must wait by an empty
    entry. If False, the application must see to that."""

    step_down_on_removal: bool = False
    """Whether a leader that is removed or becomes a learner steps down at once."""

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
