"""Quorum calculations: the committed index, and the result of a vote.

An empty set of voters agrees with everything.
"""

from collections.abc import Mapping, Sequence
from enum import IntEnum

from miniet.raft.sizes import NO_LIMIT


class VoteResult(IntEnum):
    """The result of a vote so far."""

    PENDING = 1
    LOST = 2
    WON = 3


def committed_index(voters: Sequence[int], acknowledged: Mapping[int, int]) -> int:
    """Return the highest index that a quorum has acknowledged.

    Args:
        acknowledged: highest index by node id; a voter that is missing counts as 0.
    Returns:
        `NO_LIMIT` if `voters` is empty.
    """
    if not voters:
        return NO_LIMIT
    indexes = sorted([acknowledged.get(node_id, 0) for node_id in voters])
    # This is the highest index that a majority of the voters has reached.
    return indexes[(len(indexes) - 1) // 2]


def vote_result(voters: Sequence[int], votes: Mapping[int, bool]) -> VoteResult:
    """Return the result of a vote so far; `votes` omits voters yet to respond."""
    answers = [votes[node_id] for node_id in voters if node_id in votes]
    needed = len(voters) // 2 + 1 if voters else 0
    granted = sum(answers)
    if granted >= needed:
        return VoteResult.WON
    unanswered = len(voters) - len(answers)
    return VoteResult.PENDING if granted + unanswered >= needed else VoteResult.LOST
