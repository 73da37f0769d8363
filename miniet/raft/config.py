"""`RaftConfig`: the settings of one raft node."""

from dataclasses import dataclass
from random import Random


@dataclass(slots=True, frozen=True)
class RaftConfig:
    """Settings of one raft node.

    Raises:
        ValueError: a field is out of its range.
    """

    id: int
    """Id of this node; a 64-bit number other than 0."""

    random: Random
    """Source of the randomized election timeouts."""

    election_ticks: int = 10
    """Shortest election timeout. A follower without a leader campaigns after a random
    number of ticks, from `election_ticks` to less than twice as many. A leader sends
    heartbeats at every tick."""

    applied: int = 0
    """Index of the last entry that the application has applied. With 0, all entries
    after the snapshot are returned for applying again."""

    message_bytes_max: int = 1024 * 1024
    """Maximum encoded size of the entries in one message. A single entry may be
    larger."""

    ready_committed_bytes_max: int = 1024 * 1024
    """Maximum encoded size of the committed entries that were returned in a `Ready` but
    not yet confirmed as applied. A single entry may be larger."""

    inflight_messages_max: int = 512
    """Maximum number of unacknowledged messages with entries to one follower."""

    pre_vote: bool = False
    """Whether a node checks that it could win an election before it increments its
    term. This keeps a partitioned node from deposing a healthy leader when it rejoins.
    """

    check_quorum: bool = False
    """Whether a leader steps down if no quorum has responded within an election
    timeout. Followers then also ignore vote requests as long as they hear from a
    leader."""

    def __post_init__(self) -> None:
        if not 0 < self.id < 1 << 64:
            raise ValueError(f"{self.id} is not a valid raft node ID")
        if self.election_ticks < 2:
            raise ValueError("election_ticks must be at least 2")
        if self.ready_committed_bytes_max <= 0 or self.inflight_messages_max <= 0:
            raise ValueError(
                "ready_committed_bytes_max and inflight_messages_max must be positive"
            )
        if self.applied < 0 or self.message_bytes_max < 0:
            raise ValueError("applied and message_bytes_max must not be negative")
