"""A follower's handlers for messages from its leader."""

from miniet.raft.log_slice import EntryId, LogSlice
from miniet.raft.messages import (
    NO_NODE,
    Message,
    MessageType,
    ReadState,
    Snapshot,
    StateType,
)
from miniet.raft.raft import Raft


def on_leader_message(raft: Raft, message: Message) -> None:
    """Accept the sender as this term's leader, then handle its message."""
    if raft.state != StateType.FOLLOWER:
        raft.become_follower(message.term, message.sender)
    raft.election_elapsed = 0
    raft.lead = message.sender
    if message.type == MessageType.APP:
        on_append(raft, message)
    elif message.type == MessageType.HEARTBEAT:
        on_heartbeat(raft, message)
    else:
        on_snapshot(raft, message)


def on_append(raft: Raft, message: Message) -> None:
    """Append the leader's entries, or reject them with a hint where the logs match."""
    log = raft.log
    run = LogSlice(
        message.term, EntryId(message.log_term, message.index), message.entries
    )
    if message.index < log.committed:
        _acknowledge(raft, message, log.committed)
        return
    last = log.maybe_append(run, message.commit)
    if last is not None:
        _acknowledge(raft, message, last)
        return
    hint = log.find_conflict_by_term(
        min(message.index, log.last_index()), message.log_term
    )
    raft.send(
        Message(
            MessageType.APP_RESP,
            message.sender,
            log_term=hint.term,
            index=message.index,
            reject=True,
            reject_hint=hint.index,
        )
    )


def on_heartbeat(raft: Raft, message: Message) -> None:
    """Commit up to the heartbeat's commit index, and echo its context back."""
    raft.log.commit_to(message.commit)
    raft.send(
        Message(MessageType.HEARTBEAT_RESP, message.sender, context=message.context)
    )


def on_snapshot(raft: Raft, message: Message) -> None:
    """Replace the log with the leader's snapshot, unless the log already covers it."""
    snapshot = message.snapshot or Snapshot()
    is_restored = restore(raft, snapshot)
    last = raft.log.last_index() if is_restored else raft.log.committed
    _acknowledge(raft, message, last)


def _acknowledge(raft: Raft, message: Message, index: int) -> None:
    raft.send(Message(MessageType.APP_RESP, message.sender, index=index))


def restore(raft: Raft, snapshot: Snapshot) -> bool:
    """Replace the log and configuration with `snapshot`; return False if ignored."""
    log, conf_state = raft.log, snapshot.conf_state
    if snapshot.index <= log.committed:
        return False
    if raft.state != StateType.FOLLOWER:
        raft.become_follower(raft.term + 1, NO_NODE)
        return False
    if raft.id not in {*conf_state.voters, *conf_state.learners}:
        return False
    if log.match_term(EntryId(snapshot.term, snapshot.index)):
        # The log already has the snapshot's entries, so only advance the commit index.
        log.commit_to(snapshot.index)
        return False
    log.restore(snapshot)
    raft.progress = {}
    raft.switch_to(conf_state)
    return True


def on_read_index_response(raft: Raft, message: Message) -> None:
    """Pass the read index from the leader on to the application."""
    if len(message.entries) != 1:
        return
    raft.read_states.append(ReadState(message.index, message.entries[0].data))
