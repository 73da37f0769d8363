"""Proposals of requests and membership changes, and their effects once applied."""

from typing import Final

from miniet.raft.codec import decode_conf_change
from miniet.raft.configuration import changed
from miniet.raft.errors import ProposalDroppedError, RaftInvariantError
from miniet.raft.messages import (
    NO_NODE,
    ConfChange,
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
    if raft.id not in raft.progress:  # this node was removed
        raise ProposalDroppedError
    if raft.transferee != NO_NODE:
        raise ProposalDroppedError
    pending_conf_index = raft.pending_conf_index
    for position, entry in enumerate(entries):
        if entry.type == _NORMAL:
            continue
        if entry.type != EntryType.CONF_CHANGE:
            raise ValueError("joint membership changes are not supported")
        decode_conf_change(entry.data)  # rejects a malformed change
        if pending_conf_index > raft.log.applied:
            # An earlier change may not be applied yet.
            entries[position] = Entry()
        else:
            pending_conf_index = raft.log.last_index() + 1 + position
    raft.append(entries)
    raft.pending_conf_index = pending_conf_index
    broadcast_append(raft)


def _forward(raft: Raft, entries: list[Entry]) -> None:
    if raft.lead == NO_NODE or raft.state != StateType.FOLLOWER:
        raise ProposalDroppedError
    raft.send(Message(MessageType.PROP, raft.lead, entries=entries))


def apply_conf_change(raft: Raft, change: ConfChange) -> ConfState:
    """Apply a committed membership change; return the new configuration.

    Raises:
        RaftInvariantError: the change is invalid for the configuration.
    """
    raft.switch_to(changed(raft.conf_state, change))
    if raft.state != StateType.LEADER:
        return raft.conf_state
    own = raft.progress.get(raft.id)
    if own is None or own.is_learner:
        # This leader is no longer a voter. It keeps leading, without counting itself
        # toward the quorum.
        return raft.conf_state
    if maybe_commit(raft):
        # The new quorum may be smaller, so the change itself can commit more entries.
        release_postponed(raft)
        broadcast_append(raft)
    else:
        # Send new members their first message.
        for node_id in raft.others:
            send_append(raft, node_id, even_if_empty=False)
    if raft.transferee not in raft.conf_state.voters:
        raft.transferee = NO_NODE
    return raft.conf_state


def applied_to(raft: Raft, index: int, encoded: int, payload: int) -> None:
    """Record that the entries up to `index` have been applied.

    Args:
        encoded, payload: encoded size and payload size of these entries, in bytes.
    """
    raft.log.applied_to(index, encoded)
    # `uncommitted_bytes` never included entries of earlier terms, so clamp it at 0.
    raft.uncommitted_bytes = max(0, raft.uncommitted_bytes - payload)
