"""Every role with every message, and every change of role."""

from itertools import product

import pytest

from miniet.raft import (
    NO_NODE,
    Entry,
    Message,
    MessageType,
    RaftInvariantError,
    StateType,
)
from miniet.raft.raft import TRANSITIONS, Raft
from miniet.raft.steps import LEADER_STEPS, STEPS, step
from tests.conformance.raft.network import make_raft, sent
from tests.conformance.raft.wording import progress_text
from tests.support.invariants import check_invariants

ROLES = tuple(StateType)


def node_in(role: StateType) -> Raft:
    """Make a node of three in this role, with nothing left to send."""
    raft = make_raft([1, 2, 3])
    if role is StateType.PRE_CANDIDATE:
        raft.become_pre_candidate()
    elif role is not StateType.FOLLOWER:
        raft.become_candidate()
    if role is StateType.LEADER:
        raft.become_leader()
    sent(raft)
    assert raft.state is role
    return raft


def seen(raft: Raft) -> tuple[object, ...]:
    """Return all that a message may change."""
    progress = tuple(map(progress_text, raft.progress.values()))
    return (
        *(raft.state, raft.term, raft.vote, raft.lead, repr(raft.log)),
        *(progress, dict(raft.votes), len(raft.messages)),
        len(raft.messages_after_append),
        len(raft.read_states),
    )


@pytest.mark.parametrize(("role", "kind"), list(product(ROLES, MessageType)))
def test_message_without_a_handler_for_the_role_changes_nothing(
    role: StateType, kind: MessageType
) -> None:
    raft = node_in(role)
    if (role, kind) in STEPS or (role is StateType.LEADER and kind in LEADER_STEPS):
        return
    before = seen(raft)
    message = Message(kind, sender=2, term=raft.term, entries=[Entry(data=b"x")])
    step(raft, message)
    assert seen(raft) == before


@pytest.mark.parametrize("role", ROLES)
def test_heartbeat_from_a_valid_leader_makes_any_role_a_follower(
    role: StateType,
) -> None:
    raft = node_in(role)
    term = raft.term + (role is StateType.LEADER)
    step(raft, Message(MessageType.HEARTBEAT, sender=2, term=term))
    assert (raft.state, raft.lead, raft.term) == (StateType.FOLLOWER, 2, term)


@pytest.mark.parametrize(("role", "following"), list(product(ROLES, ROLES)))
def test_role_transitions_match_the_transition_table(
    role: StateType, following: StateType
) -> None:
    raft = node_in(role)
    before = seen(raft)

    def change() -> None:
        if following is StateType.FOLLOWER:
            raft.become_follower(raft.term, NO_NODE)
        elif following is StateType.PRE_CANDIDATE:
            raft.become_pre_candidate()
        elif following is StateType.CANDIDATE:
            raft.become_candidate()
        else:
            raft.become_leader()

    if (role, following) in TRANSITIONS:
        change()
        assert raft.state is following
        check_invariants(raft)
    else:
        names = rf"\[{role.name} -> {following.name}\]".lower().replace("_", "-")
        with pytest.raises(RaftInvariantError, match=names):
            change()
        assert seen(raft) == before
