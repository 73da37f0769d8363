"""Quorum calculations: the committed index, and the result of a vote.

There are one or two sets of voters. With two, during a joint change, a majority of each
set is needed. An empty set agrees with everything.
"""

from collections.abc import Mapping, Sequence
from enum import IntEnum

from miniet.raft.sizes import NO_LIMIT


class VoteResult(IntEnum):
    """The result of a vote so far."""

    PENDING = 1
    LOST = 2
    WON = 3


def committed_index(
    voters: Sequence[int], outgoing: Sequence[int], acknowledged: Mapping[int, int]
) -> int:
    """Return the highest index that a quorum has acknowledged.

    Args:
        acknowledged: highest index by node id; a voter that is missing counts as 0.
    Returns:
        `NO_LIMIT` if both `voters` and `outgoing` are empty.
    """
    index = _majority_index(voters, acknowledged)
    return min(index, _majority_index(outgoing, acknowledged)) if outgoing else index


def vote_result(
    voters: Sequence[int], outgoing: Sequence[int], votes: Mapping[int, bool]
) -> VoteResult:
    """Return the result of a vote so far; `votes` omits voters yet to respond."""
    results = {_majority_vote(voters, votes), _majority_vote(outgoing, votes)}
    if VoteResult.LOST in results:
        return VoteResult.LOST
    return VoteResult.PENDING if VoteResult.PENDING in results else VoteResult.WON


def _majority_index(voters: Sequence[int], acknowledged: Mapping[int, int]) -> int:
    if not voters:
        return NO_LIMIT
    indexes = sorted([acknowledged.get(node_id, 0) for node_id in voters])
    # This is the highest index that a majority of the voters has reached.
    return indexes[(len(indexes) - 1) // 2]


def _majority_vote(voters: Sequence[int], votes: Mapping[int, bool]) -> VoteResult:
    answers = [votes[node_id] for node_id in voters if node_id in votes]
    needed = len(voters) // 2 + 1 if voters else 0
    granted = sum(answers)
    if granted >= needed:
        return VoteResult.WON
    unanswered = len(voters) - len(answers)
    return VoteResult.PENDING if granted + unanswered >= needed else VoteResult.LOST
