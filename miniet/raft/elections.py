"""Elections: when a node campaigns, how it votes, and when a leader steps down."""

from typing import Final

from miniet.raft.log_slice import EntryId
from miniet.raft.messages import (
    NO_NODE,
    EntryType,
    Message,
    MessageType,
    StateType,
)
from miniet.raft.quorum import VoteResult, vote_result
from miniet.raft.raft import Raft
from miniet.raft.replication import broadcast_append, broadcast_heartbeat

CAMPAIGN_TRANSFER: Final = b"CampaignTransfer"
"""Context of a vote request whose sender campaigns because of a leadership transfer."""


def tick(raft: Raft) -> None:
    """Advance by one tick; campaign, send heartbeats or check the quorum as needed."""
    raft.election_elapsed += 1
    if raft.state != StateType.LEADER:
        if raft.is_promotable and is_past_election_timeout(raft):
            raft.election_elapsed = 0
            hup(raft)
        return
    if raft.election_elapsed >= raft.config.election_ticks:
        raft.election_elapsed = 0
        if raft.config.check_quorum:
            check_quorum(raft)
            if raft.state != StateType.LEADER:
                return
        raft.transferee = NO_NODE
    broadcast_heartbeat(raft)


def is_past_election_timeout(raft: Raft) -> bool:
    """Whether the randomized election timeout has elapsed."""
    return raft.election_elapsed >= raft.randomized_election_ticks


def check_quorum(raft: Raft) -> None:
    """Step down if no quorum has responded to this leader since the last check."""
    answered = {
        node_id: node_id == raft.id or each.recent_active
        for node_id, each in raft.progress.items()
    }
    if vote_result(raft.conf_state.voters, answered) != VoteResult.WON:
        raft.become_follower(raft.term, NO_NODE)
    for node_id in raft.others:
        raft.progress[node_id].recent_active = False


def hup(raft: Raft, *, is_transfer: bool = False) -> None:
    """Start an election, unless this node is already the leader or may not campaign.

    Args:
        is_transfer: the leader is transferring leadership to this node, so the pre-vote
            is skipped.
    """
    if raft.state == StateType.LEADER or not raft.is_promotable:
        return
    if _has_unapplied_conf_change(raft):
        return
    if raft.config.pre_vote and not is_transfer:
        raft.become_pre_candidate()
        _ask_for_votes(raft, MessageType.PRE_VOTE, raft.term + 1, b"")
    else:
        _campaign(raft, CAMPAIGN_TRANSFER if is_transfer else b"")


def _campaign(raft: Raft, context: bytes) -> None:
    raft.become_candidate()
    _ask_for_votes(raft, MessageType.VOTE, raft.term, context)


def _ask_for_votes(raft: Raft, kind: MessageType, term: int, context: bytes) -> None:
    last = raft.log.last_entry_id()
    for node_id in raft.conf_state.voters:
        if node_id == raft.id:
            # Like any other vote, the node's own vote counts only once it is durable.
            raft.send(Message(_ANSWERS[kind], node_id, term=term))
            continue
        raft.send(
            Message(
                kind,
                node_id,
                term=term,
                log_term=last.term,
                index=last.index,
                context=context,
            )
        )


_ANSWERS: Final = {
    MessageType.VOTE: MessageType.VOTE_RESP,
    MessageType.PRE_VOTE: MessageType.PRE_VOTE_RESP,
}


def _has_unapplied_conf_change(raft: Raft) -> bool:
    log = raft.log
    pages = log.scan(log.applied + 1, log.committed + 1, log.applying_bytes_max)
    return any(entry.type != EntryType.NORMAL for page in pages for entry in page)


def is_in_lease(raft: Raft, message: Message) -> bool:
    """Whether to ignore a vote request because a leader was heard from recently."""
    return (
        raft.config.check_quorum
        and raft.lead != NO_NODE
        and raft.election_elapsed < raft.config.election_ticks
        and message.context != CAMPAIGN_TRANSFER
    )


def on_vote_request(raft: Raft, message: Message) -> None:
    """Vote for the sender if its log is up to date and this node may still vote.

    Learners vote, too: a learner may have been promoted without knowing it yet.
    """
    is_pre_vote = message.type == MessageType.PRE_VOTE
    can_vote = (
        raft.vote == message.sender
        or (raft.vote == NO_NODE and raft.lead == NO_NODE)
        or (is_pre_vote and message.term > raft.term)
    )
    last = EntryId(message.log_term, message.index)
    if not can_vote or not raft.log.is_up_to_date(last):
        reject_vote(raft, message)
        return
    # Respond with the request's term, which for a pre-vote is not this node's term.
    raft.send(Message(_ANSWERS[message.type], message.sender, term=message.term))
    if not is_pre_vote:
        raft.election_elapsed = 0
        raft.vote = message.sender


def reject_vote(raft: Raft, message: Message) -> None:
    """Reject a vote request, responding with this node's own term."""
    answer = _ANSWERS[message.type]
    raft.send(Message(answer, message.sender, term=raft.term, reject=True))


def on_vote_response(raft: Raft, message: Message) -> None:
    """Count a vote for this candidate or pre-candidate."""
    raft.votes.setdefault(message.sender, not message.reject)
    result = vote_result(raft.conf_state.voters, raft.votes)
    if result == VoteResult.LOST:
        # Use this node's term, not the message's: a pre-vote is for the next term,
        # which never began.
        raft.become_follower(raft.term, NO_NODE)
    elif result == VoteResult.WON and raft.state == StateType.PRE_CANDIDATE:
        _campaign(raft, b"")
    elif result == VoteResult.WON:
        raft.become_leader()
        broadcast_append(raft)


def on_timeout_now(raft: Raft, message: Message) -> None:
    """Campaign immediately, because the leader is transferring leadership here."""
    hup(raft, is_transfer=True)
