"""A leader's handlers for its followers' responses and the transport's reports."""

from typing import Final

from miniet.raft.messages import NO_NODE, Message, MessageType
from miniet.raft.progress import Progress, ProgressState
from miniet.raft.raft import Raft
from miniet.raft.reads import confirm_reads, release_postponed
from miniet.raft.replication import broadcast_append, maybe_commit, send_append

# Enum members as module globals, for speed: every put reads them, and a global is
# faster to look up than an enum member.
_PROBE: Final = ProgressState.PROBE
_REPLICATE: Final = ProgressState.REPLICATE


def on_append_response(raft: Raft, message: Message, progress: Progress) -> None:
    """Update a follower's progress, commit if possible, and send the next entries."""
    progress.recent_active = True
    if message.reject:
        _go_back(raft, message, progress)
        return
    sender = message.sender
    if not progress.maybe_update(message.index) and (
        progress.match != message.index or progress.state != _PROBE
    ):
        return
    if progress.state == _PROBE:
        progress.become_replicate()
    elif progress.state == _REPLICATE:
        progress.inflights.free_to(message.index)
    elif progress.match + 1 >= raft.log.first_index():
        # The follower is in state `SNAPSHOT`, but the leader's log has every entry that
        # it still needs. Resume replication, even if the follower caught up from a
        # different snapshot than the pending one.
        progress.become_probe()
        progress.become_replicate()
    if maybe_commit(raft):
        release_postponed(raft)
        broadcast_append(raft)
    elif sender != raft.id and progress.can_bump_commit(raft.log.committed):
        send_append(raft, sender)
    if sender == raft.id:
        return
    # The inflights window may now have room for several messages.
    while send_append(raft, sender, even_if_empty=False):
        pass
    if sender == raft.transferee and progress.match == raft.log.last_index():
        raft.send(Message(MessageType.TIMEOUT_NOW, sender))


def _go_back(raft: Raft, message: Message, progress: Progress) -> None:
    """After a rejection, search for the last entry that both logs share.

    The follower reports its newest entry whose term is at most that of the rejected
    entry. The leader skips all entries of later terms, which the follower cannot have.
    So the search needs about one message per term, not per entry.
    """
    hint = message.reject_hint
    if message.log_term > 0:
        hint = raft.log.find_conflict_by_term(hint, message.log_term).index
    if progress.maybe_decrease(message.index, hint):
        if progress.state == _REPLICATE:
            progress.become_probe()
        send_append(raft, message.sender)


def on_heartbeat_response(raft: Raft, message: Message, progress: Progress) -> None:
    """Resume sending to a follower that is behind, and confirm waiting reads."""
    progress.recent_active = True
    progress.is_stalled = False
    # Send an append message to recover from lost messages. In `PROBE`, the last probe
    # may have been lost. A full inflights window may mean that responses were lost. In
    # that case the message has no entries, and its response frees the window.
    is_behind = progress.match < raft.log.last_index()
    if is_behind or progress.state == _PROBE:
        send_append(raft, message.sender)
    confirm_reads(raft, message)


def on_snapshot_status(raft: Raft, message: Message, progress: Progress) -> None:
    """Resume replication after a snapshot was sent or failed to send."""
    if progress.state != ProgressState.SNAPSHOT:
        return
    if message.reject:
        progress.pending_snapshot = 0
    progress.become_probe()
    # If the snapshot arrived, wait for the follower's response to it. Otherwise wait
    # for the next heartbeat response.
    progress.is_stalled = True


def on_unreachable(raft: Raft, message: Message, progress: Progress) -> None:
    """Fall back to `PROBE`, because messages to the follower were probably lost."""
    if progress.state == _REPLICATE:
        progress.become_probe()


def on_transfer_leader(raft: Raft, message: Message, progress: Progress) -> None:
    """Transfer leadership to the sender as soon as its log has caught up."""
    target = message.sender
    if progress.is_learner or target == raft.transferee:
        return
    raft.transferee = NO_NODE
    if target == raft.id:
        return
    # The transfer must finish within one election timeout.
    raft.election_elapsed = 0
    raft.transferee = target
    if progress.match == raft.log.last_index():
        raft.send(Message(MessageType.TIMEOUT_NOW, target))
    else:
        send_append(raft, target)
