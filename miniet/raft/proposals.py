"""Proposals of requests and membership changes, and their effects once applied."""

from typing import Final

from miniet.raft.codec import decode_change
from miniet.raft.configuration import (
    changed,
    describe_change,
    describe_configuration,
)
from miniet.raft.errors import ProposalDroppedError, RaftInvariantError
from miniet.raft.messages import (
    NO_NODE,
    ConfChangeV2,
    ConfState,
    Entry,
    EntryType,
    Message,
    MessageType,
    StateType,
)
from miniet.raft.raft import Raft
from miniet.raft.reads import release_postponed
from miniet.raft.replication import broadcast_append, maybe_commit, send_append

# Enum members as module globals, for speed: every put reads them, and a global is
# faster to look up than an enum member.
_LEADER: Final = StateType.LEADER
_NORMAL: Final = EntryType.NORMAL


def propose(raft: Raft, entries: list[Entry]) -> None:
    """Append all of `entries` to the leader's log, or none if there is an error.

    A follower forwards them to the leader; they may be lost in transit.

    Args:
        entries: entries with type and data; the leader sets term and index.
    Raises:
        ProposalDroppedError: there is no leader, or it is not accepting proposals.
        ValueError: a proposed membership change is malformed.
    """
    if not entries:
        raise RaftInvariantError(f"{raft.id:x} stepped empty MsgProp")
    if raft.state != _LEADER:
        _forward(raft, entries)
        return
    if raft.id not in raft.progress:
        raise ProposalDroppedError("this node was removed")
    if raft.transferee != NO_NODE:
        raft.debug(
            "%x [term %d] transfer leadership to %x is in progress; dropping proposal",
            raft.id,
            raft.term,
            raft.transferee,
        )
        raise ProposalDroppedError("leadership transfer in progress")
    pending_conf_index = raft.pending_conf_index
    for position, entry in enumerate(entries):
        if entry.type == _NORMAL:
            continue
        if _may_enter(raft, decode_change(entry), pending_conf_index):
            pending_conf_index = raft.log.last_index() + 1 + position
        else:
            entries[position] = Entry()
    raft.append(entries)
    raft.pending_conf_index = pending_conf_index
    broadcast_append(raft)


def _forward(raft: Raft, entries: list[Entry]) -> None:
    if raft.lead == NO_NODE or raft.state != StateType.FOLLOWER:
        raft.info("%x no leader at term %d; dropping proposal", raft.id, raft.term)
        raise ProposalDroppedError("no leader")
    if not raft.config.forward_proposals:
        raft.info(
            "%x not forwarding to leader %x at term %d; dropping proposal",
            raft.id,
            raft.lead,
            raft.term,
        )
        raise ProposalDroppedError("this node is not the leader")
    raft.send(Message(MessageType.PROP, raft.lead, entries=entries))


def _may_enter(raft: Raft, change: ConfChangeV2, pending_conf_index: int) -> bool:
    """Whether a membership change may be appended now; if not, log the reason."""
    is_joint, wants_to_leave = raft.conf_state.is_joint, not change.changes
    if pending_conf_index > raft.log.applied:
        reason = (
            f"possible unapplied conf change at index {pending_conf_index}"
            f" (applied to {raft.log.applied})"
        )
    elif is_joint and not wants_to_leave:
        reason = "must transition out of joint config first"
    elif wants_to_leave and not is_joint:
        reason = "not in joint state; refusing empty conf change"
    else:
        return True
    if not raft.config.validate_conf_changes:
        return True
    raft.info(
        "%x ignoring conf change %s at config %s: %s",
        raft.id,
        describe_change(change),
        describe_configuration(raft.conf_state),
        reason,
    )
    return False


def apply_conf_change(raft: Raft, change: ConfChangeV2) -> ConfState:
    """Apply a committed membership change; return the new configuration.

    Raises:
        RaftInvariantError: the change is invalid for the configuration.
    """
    raft.switch_to(changed(raft.conf_state, change))
    if raft.state != StateType.LEADER:
        return raft.conf_state
    own = raft.progress.get(raft.id)
    if own is None or own.is_learner:
        # This leader is no longer a voter. Unless it steps down here, it keeps leading
        # without counting itself toward the quorum.
        if raft.config.step_down_on_removal:
            raft.become_follower(raft.term, NO_NODE)
        return raft.conf_state
    if maybe_commit(raft):
        # The new quorum may be smaller, so the change itself can commit more entries.
        release_postponed(raft)
        broadcast_append(raft)
    else:
        # Send new members their first message.
        for node_id in raft.others:
            send_append(raft, node_id, even_if_empty=False)
    if raft.transferee not in raft.conf_state.all_voters:
        raft.transferee = NO_NODE
    return raft.conf_state


def applied_to(raft: Raft, index: int, encoded: int, payload: int) -> None:
    """Record that the entries up to `index` have been applied.

    If they include the change to a joint configuration with `auto_leave` set, the
    leader proposes to leave that configuration.

    Args:
        encoded, payload: encoded size and payload size of these entries, in bytes.
    """
    raft.log.applied_to(index, encoded)
    # `uncommitted_bytes` never included entries of earlier terms, so clamp it at 0.
    raft.uncommitted_bytes = max(0, raft.uncommitted_bytes - payload)
    if (
        not raft.conf_state.auto_leave
        or raft.state != StateType.LEADER
        or index < raft.pending_conf_index
    ):
        return
    configuration = describe_configuration(raft.conf_state)
    try:
        propose(raft, [Entry(type=EntryType.CONF_CHANGE_V2)])
    except ProposalDroppedError as error:
        # The proposal is retried when the next entry is applied.
        raft.debug(
            "not initiating automatic transition out of joint configuration %s: %s",
            configuration,
            error,
        )
    else:
        raft.info(
            "initiating automatic transition out of joint configuration %s",
            configuration,
        )
