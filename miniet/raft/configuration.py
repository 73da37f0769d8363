"""Apply a membership change to a configuration.

A change adds or removes at most one voter, so that a majority of the old and of the new
voters always have a member in common.

Source: etcd-io/raft v3.6.0 confchange/confchange.go.
"""

from miniet.raft.errors import RaftInvariantError
from miniet.raft.messages import NO_NODE, ConfChange, ConfChangeType, ConfState


def changed(conf_state: ConfState, change: ConfChange) -> ConfState:
    """Return the configuration after `change`.

    Raises:
        RaftInvariantError: no voter would be left.
    """
    voters, learners = set(conf_state.voters), set(conf_state.learners)
    # Two changes leave the voters and learners as they are: one that the server has
    # rejected by setting its ID to `NO_NODE`, and an update of a member's URLs.
    if change.node_id != NO_NODE and change.type != ConfChangeType.UPDATE_NODE:
        voters.discard(change.node_id)
        learners.discard(change.node_id)
        if change.type == ConfChangeType.ADD_NODE:
            voters.add(change.node_id)
        elif change.type == ConfChangeType.ADD_LEARNER_NODE:
            learners.add(change.node_id)
    if not voters:
        raise RaftInvariantError("removed all voters")
    return ConfState(tuple(sorted(voters)), tuple(sorted(learners)))
