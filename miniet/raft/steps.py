"""Dispatch each message to a handler, based on its term and the node's role."""

from collections.abc import Callable
from typing import Final

from miniet.raft.elections import (
    is_in_lease,
    on_timeout_now,
    on_vote_request,
    on_vote_response,
    reject_vote,
)
from miniet.raft.following import (
    on_leader_message,
    on_read_index_response,
)
from miniet.raft.messages import (
    NO_NODE,
    Entry,
    Message,
    MessageType,
    StateType,
)
from miniet.raft.progress import Progress
from miniet.raft.proposals import propose
from miniet.raft.raft import Raft
from miniet.raft.read_only import ReadRequest
from miniet.raft.reads import read_index
from miniet.raft.responses import (
    on_append_response,
    on_heartbeat_response,
    on_snapshot_status,
    on_transfer_leader,
    on_unreachable,
)

_FROM_LEADER: Final = frozenset(
    {MessageType.APP, MessageType.HEARTBEAT, MessageType.SNAP}
)
_VOTE_REQUESTS: Final = frozenset({MessageType.VOTE, MessageType.PRE_VOTE})


def step(raft: Raft, message: Message) -> None:
    """Handle one message.

    The message is ignored if neither `STEPS` nor `LEADER_STEPS` has a handler for it.

    Raises:
        ProposalDroppedError: the proposal was dropped.
        ValueError: a proposed membership change is malformed.
    """
    if message.term != 0 and message.term != raft.term and not _heeds(raft, message):
        return
    action = STEPS.get((raft.state, message.type))
    if action is not None:
        action(raft, message)
        return
    answer = LEADER_STEPS.get(message.type)
    if answer is not None and raft.state == StateType.LEADER:
        progress = raft.progress.get(message.sender)
        if progress is not None:
            answer(raft, message, progress)


def _heeds(raft: Raft, message: Message) -> bool:
    """Compare a message's term with the node's; return whether to handle the message.

    A higher term makes any node a follower. A lower term shows that the sender is out
    of date.
    """
    kind = message.type
    if message.term < raft.term:
        _respond_to_lower_term(raft, message)
        return False
    if kind in _VOTE_REQUESTS and is_in_lease(raft, message):
        return False
    if kind == MessageType.PRE_VOTE or (
        kind == MessageType.PRE_VOTE_RESP and not message.reject
    ):
        # A pre-vote request or grant carries a future term, so do not adopt that term.
        return True
    lead = message.sender if kind in _FROM_LEADER else NO_NODE
    raft.become_follower(message.term, lead)
    return True


def _respond_to_lower_term(raft: Raft, message: Message) -> None:
    kind = message.type
    config = raft.config
    if (config.check_quorum or config.pre_vote) and kind in (
        MessageType.HEARTBEAT,
        MessageType.APP,
    ):
        # Respond so that the sender, a leader with a lower term, learns this node's
        # term. This node may have raised its term by campaigning while it was
        # partitioned. It could never rejoin otherwise, because the other nodes ignore
        # its vote requests as long as they hear from that leader.
        raft.send(Message(MessageType.APP_RESP, message.sender))
    elif kind == MessageType.PRE_VOTE:
        # Reject the pre-vote explicitly, so that the sender learns the higher term.
        # Otherwise two nodes with different terms could wait forever.
        reject_vote(raft, message)


def _propose(raft: Raft, message: Message) -> None:
    # Copy the entries, because the log keeps them and the sender keeps its own.
    propose(
        raft,
        [
            Entry(type=entry.type, data=bytes(memoryview(entry.data)))
            for entry in message.entries
        ],
    )


def _read_index(raft: Raft, message: Message) -> None:
    context = bytes(memoryview(message.entries[0].data))
    read_index(raft, ReadRequest(message.sender, context))


def _forward_read_index(raft: Raft, message: Message) -> None:
    if raft.lead == NO_NODE:
        return
    raft.send(
        Message(
            MessageType.READ_INDEX, raft.lead, message.sender, entries=message.entries
        )
    )


def _forward_transfer(raft: Raft, message: Message) -> None:
    if raft.lead == NO_NODE:
        return
    raft.send(Message(MessageType.TRANSFER_LEADER, raft.lead, message.sender))


_Step = Callable[[Raft, Message], None]

_ANY_ROLE: Final[dict[MessageType, _Step]] = {
    MessageType.PROP: _propose,
    MessageType.VOTE: on_vote_request,
    MessageType.PRE_VOTE: on_vote_request,
}
_NOT_LEADER: Final[dict[MessageType, _Step]] = {
    MessageType.APP: on_leader_message,
    MessageType.HEARTBEAT: on_leader_message,
    MessageType.SNAP: on_leader_message,
}
_BY_ROLE: Final[dict[StateType, dict[MessageType, _Step]]] = {
    StateType.FOLLOWER: {
        **_NOT_LEADER,
        MessageType.TIMEOUT_NOW: on_timeout_now,
        MessageType.TRANSFER_LEADER: _forward_transfer,
        MessageType.READ_INDEX: _forward_read_index,
        MessageType.READ_INDEX_RESP: on_read_index_response,
    },
    StateType.PRE_CANDIDATE: {
        **_NOT_LEADER,
        MessageType.PRE_VOTE_RESP: on_vote_response,
    },
    StateType.CANDIDATE: {**_NOT_LEADER, MessageType.VOTE_RESP: on_vote_response},
    StateType.LEADER: {
        MessageType.READ_INDEX: _read_index,
    },
}

STEPS: Final[dict[tuple[StateType, MessageType], _Step]] = {
    (role, kind): action
    for role, steps in _BY_ROLE.items()
    for kind, action in {**_ANY_ROLE, **steps}.items()
}
"""(role, message type) -> function that handles the message."""

LEADER_STEPS: Final[dict[MessageType, Callable[[Raft, Message, Progress], None]]] = {
    MessageType.APP_RESP: on_append_response,
    MessageType.HEARTBEAT_RESP: on_heartbeat_response,
    MessageType.SNAP_STATUS: on_snapshot_status,
    MessageType.UNREACHABLE: on_unreachable,
    MessageType.TRANSFER_LEADER: on_transfer_leader,
}
"""Message type -> function that handles it for a leader, with the sender's progress."""
