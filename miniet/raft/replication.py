"""What a leader sends to its followers: entries, snapshots, heartbeats."""

from collections.abc import Sequence

from miniet.raft.errors import (
    RaftInvariantError,
    StorageError,
)
from miniet.raft.log_slice import EntryId
from miniet.raft.messages import Entry, Message, MessageType
from miniet.raft.progress import Progress, ProgressState
from miniet.raft.quorum import committed_index
from miniet.raft.raft import Raft
from miniet.raft.sizes import payload_bytes


def maybe_commit(raft: Raft) -> bool:
    """Commit what a quorum has acknowledged; return True if the commit index grew."""
    acknowledged = {node_id: each.match for node_id, each in raft.progress.items()}
    index = committed_index(raft.conf_state.voters, acknowledged)
    return raft.log.maybe_commit(EntryId(raft.term, index))


def has_committed_in_term(raft: Raft) -> bool:
    """Whether an entry of the current term is committed.

    Until then, a new leader does not know which entries of earlier terms are committed.
    """
    return raft.log.term_or_zero(raft.log.committed) == raft.term


def broadcast_append(raft: Raft) -> None:
    """Send each follower the entries it lacks, or at least the commit index."""
    for node_id in raft.others:
        send_append(raft, node_id)


def send_append(raft: Raft, to: int, *, even_if_empty: bool = True) -> bool:
    """Send a follower the next entries, or a snapshot if they are compacted.

    Args:
        even_if_empty: also send a message without entries, which carries only the
            commit index.
    Returns:
        Whether a message was sent.
    """
    progress = raft.progress[to]
    if progress.is_paused:
        return False
    log = raft.log
    before = progress.next - 1
    entries: Sequence[Entry] = ()
    is_compacted = False
    try:
        before_term = log.term(before)
    except StorageError:
        return _send_snapshot(raft, to, progress)
    if progress.state != ProgressState.REPLICATE or not progress.inflights.is_full:
        try:
            entries = log.entries(progress.next, raft.config.message_bytes_max)
        except StorageError:
            is_compacted = True
    if not entries and not even_if_empty:
        return False
    if is_compacted:
        return _send_snapshot(raft, to, progress)
    raft.send(
        Message(
            MessageType.APP,
            to,
            log_term=before_term,
            index=before,
            entries=entries,
            commit=log.committed,
        )
    )
    progress.sent_entries(len(entries), payload_bytes(entries))
    progress.sent_commit = log.committed
    return True


def _send_snapshot(raft: Raft, to: int, progress: Progress) -> bool:
    if not progress.recent_active:
        return False
    snapshot = raft.log.snapshot()
    if snapshot.is_empty:
        raise RaftInvariantError("need non-empty snapshot")
    progress.become_snapshot(snapshot.index)
    raft.send(Message(MessageType.SNAP, to, snapshot=snapshot))
    return True


def broadcast_heartbeat(raft: Raft) -> None:
    """Send every follower a heartbeat with the number of the newest waiting read."""
    context = raft.read_only.heartbeat_context()
    for node_id in raft.others:
        progress = raft.progress[node_id]
        # The follower must not commit an entry that it may not have.
        commit = min(progress.match, raft.log.committed)
        raft.send(
            Message(MessageType.HEARTBEAT, node_id, commit=commit, context=context)
        )
        progress.sent_commit = commit
