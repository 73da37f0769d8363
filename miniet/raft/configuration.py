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
    # `NO_NODE` marks a change that the application rejected, and `UPDATE_NODE` concerns
    # only the application.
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
