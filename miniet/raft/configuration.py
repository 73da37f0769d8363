"""Apply membership changes to a configuration, and format both as etcd's logs do.

Changes are applied one at a time, in one of two ways:

- *simple*: at most one voter is added or removed, so that a majority of the old and
  of the new voters always have a member in common;
- *joint*: any number of changes in two steps. In between, the configuration has the old
  voters as `voters_outgoing`, and needs a majority of both sets.

These functions are pure. Source: etcd-io/raft v3.6.0 confchange/confchange.go.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from miniet.raft.errors import RaftInvariantError
from miniet.raft.messages import (
    NO_NODE,
    ConfChangeTransition,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    NodeChange,
)

_TYPE_NAMES: Final = {
    ConfChangeType.ADD_NODE: "ConfChangeAddNode",
    ConfChangeType.REMOVE_NODE: "ConfChangeRemoveNode",
    ConfChangeType.UPDATE_NODE: "ConfChangeUpdateNode",
    ConfChangeType.ADD_LEARNER_NODE: "ConfChangeAddLearnerNode",
}
_TRANSITION_NAMES: Final = {
    ConfChangeTransition.AUTO: "ConfChangeTransitionAuto",
    ConfChangeTransition.JOINT_IMPLICIT: "ConfChangeTransitionJointImplicit",
    ConfChangeTransition.JOINT_EXPLICIT: "ConfChangeTransitionJointExplicit",
}


def ends_joint(change: ConfChangeV2) -> bool:
    """Whether `change` is a request to leave the joint configuration."""
    return not change.changes and change.transition == ConfChangeTransition.AUTO


def changed(conf_state: ConfState, change: ConfChangeV2) -> ConfState:
    """Return the configuration after `change`.

    Raises:
        RaftInvariantError: the change is invalid for this configuration.
    """
    if ends_joint(change):
        return leave_joint(conf_state)
    automatic = change.transition == ConfChangeTransition.AUTO
    if automatic and len(change.changes) == 1:
        return simple(conf_state, change.changes)
    auto_leave = change.transition != ConfChangeTransition.JOINT_EXPLICIT
    return enter_joint(conf_state, change.changes, auto_leave=auto_leave)


def simple(conf_state: ConfState, changes: Iterable[NodeChange]) -> ConfState:
    """Return the configuration after changes that affect at most one voter.

    Raises:
        RaftInvariantError: more than one voter changes, no voter would be left, or the
            configuration is joint.
    """
    if conf_state.is_joint:
        raise RaftInvariantError("can't apply simple config change in joint config")
    result = _with_changes(conf_state, changes)
    if len(set(conf_state.voters) ^ set(result.voters)) > 1:
        raise RaftInvariantError(
            "more than one voter changed without entering joint config"
        )
    return result


def enter_joint(
    conf_state: ConfState, changes: Iterable[NodeChange], *, auto_leave: bool
) -> ConfState:
    """Return the joint configuration that is the first phase of `changes`.

    Raises:
        RaftInvariantError: the configuration is joint already, or either set of voters
            would be empty.
    """
    if conf_state.is_joint:
        raise RaftInvariantError("config is already joint")
    if not conf_state.voters:
        raise RaftInvariantError("can't make a zero-voter config joint")
    joint = replace(conf_state, voters_outgoing=conf_state.voters)
    return replace(_with_changes(joint, changes), auto_leave=auto_leave)


def leave_joint(conf_state: ConfState) -> ConfState:
    """Return the configuration that ends a joint change.

    Raises:
        RaftInvariantError: the configuration is not joint.
    """
    if not conf_state.is_joint:
        raise RaftInvariantError("can't leave a non-joint config")
    learners = {*conf_state.learners, *conf_state.learners_next}
    return ConfState(conf_state.voters, tuple(sorted(learners)))


def _with_changes(conf_state: ConfState, changes: Iterable[NodeChange]) -> ConfState:
    voters = set(conf_state.voters)
    learners = set(conf_state.learners)
    learners_next = set(conf_state.learners_next)
    for change in changes:
        node_id = change.node_id
        if node_id == NO_NODE or change.type == ConfChangeType.UPDATE_NODE:
            # `NO_NODE` marks a change that the application rejected, and `UPDATE_NODE`
            # concerns only the application.
            continue
        if change.type == ConfChangeType.ADD_LEARNER_NODE:
            if node_id in learners:
                continue
            # An outgoing voter still votes, so it cannot be a learner yet.
            outgoing = node_id in conf_state.voters_outgoing
            (learners_next if outgoing else learners).add(node_id)
            voters.discard(node_id)
            continue
        learners.discard(node_id)
        learners_next.discard(node_id)
        if change.type == ConfChangeType.ADD_NODE:
            voters.add(node_id)
        else:
            voters.discard(node_id)
    if not voters:
        raise RaftInvariantError("removed all voters")
    return replace(
        conf_state,
        voters=tuple(sorted(voters)),
        learners=tuple(sorted(learners)),
        learners_next=tuple(sorted(learners_next)),
    )


def describe_configuration(conf_state: ConfState) -> str:
    """Describe a configuration as etcd's log lines do."""
    text = f"voters={_describe_ids(conf_state.voters)}"
    if conf_state.is_joint:
        text += f"&&{_describe_ids(conf_state.voters_outgoing)}"
    if conf_state.learners:
        text += f" learners={_describe_ids(conf_state.learners)}"
    if conf_state.learners_next:
        text += f" learners_next={_describe_ids(conf_state.learners_next)}"
    return text + " autoleave" if conf_state.auto_leave else text


def describe_change(change: ConfChangeV2) -> str:
    """Describe a membership change as etcd's log lines do, without its context."""
    changes = [
        f" changes:{{type:{_TYPE_NAMES[each.type]} node_id:{each.node_id}}}"
        for each in change.changes
    ]
    return f"transition:{_TRANSITION_NAMES[change.transition]}{''.join(changes)}"


def _describe_ids(ids: Sequence[int]) -> str:
    return f"({' '.join([f'{node_id:x}' for node_id in ids])})"
