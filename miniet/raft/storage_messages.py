"""Messages that request storage writes and applies, and report their completion.

Normally, `RawNode.advance` reports completion for a whole Ready. With
`RaftConfig.async_storage_writes`, a Ready instead carries the work as messages to this
node's own storage. Several Readys may then be written at the same time. The code that
handles such a message must deliver the message's `responses`.
"""

from collections.abc import Sequence

from miniet.raft.log_slice import EntryId
from miniet.raft.messages import (
    APPEND_THREAD,
    APPLY_THREAD,
    Entry,
    HardState,
    Message,
    MessageType,
    Snapshot,
)
from miniet.raft.proposals import applied_to
from miniet.raft.raft import Raft, etcd_name
from miniet.raft.sizes import encoded_bytes, payload_bytes


def append_message(
    raft: Raft,
    hard_state: HardState | None,
    entries: Sequence[Entry],
    snapshot: Snapshot | None,
) -> Message | None:
    """Build the STORAGE_APPEND message for a Ready; None if there is nothing to do.

    Its `responses` are this node's pending promises (responses to vote requests and to
    appends), and the report that tells `Unstable` what is now durable.
    """
    responses = list(raft.messages_after_append)
    if not entries and hard_state is None and snapshot is None and not responses:
        return None
    if raft.log.unstable.entries or snapshot is not None:
        report = Message(
            MessageType.STORAGE_APPEND_RESP,
            raft.id,
            APPEND_THREAD,
            raft.term,
            snapshot=snapshot,
        )
        if raft.log.unstable.entries:
            last = raft.log.last_entry_id()
            report.log_term, report.index = last.term, last.index
        responses.append(report)
    state = hard_state or HardState()
    return Message(
        MessageType.STORAGE_APPEND,
        APPEND_THREAD,
        raft.id,
        state.term,
        entries=entries,
        commit=state.commit,
        vote=state.vote,
        snapshot=snapshot,
        responses=responses,
    )


def apply_message(raft: Raft, entries: Sequence[Entry]) -> Message:
    """Build the STORAGE_APPLY message that requests applying committed entries."""
    report = Message(
        MessageType.STORAGE_APPLY_RESP, raft.id, APPLY_THREAD, entries=entries
    )
    return Message(
        MessageType.STORAGE_APPLY,
        APPLY_THREAD,
        raft.id,
        entries=entries,
        responses=(report,),
    )


def on_storage_append_response(raft: Raft, message: Message) -> None:
    """Handle the report that a `STORAGE_APPEND` is done."""
    last = EntryId(message.log_term, message.index) if message.index else None
    stable_to(raft, message.term, last, message.snapshot)


def on_storage_apply_response(raft: Raft, message: Message) -> None:
    """Handle the report that a `STORAGE_APPLY` is done."""
    entries = message.entries
    if entries:
        applied_to(
            raft, entries[-1].index, encoded_bytes(entries), payload_bytes(entries)
        )


def stable_to(
    raft: Raft, term: int, last: EntryId | None, snapshot: Snapshot | None
) -> None:
    """Record that entries and a snapshot are durable and in the storage.

    Args:
        term: this node's term when the Ready was returned.
        last: last entry of the log at that time; None if no entry was unstable.
        snapshot: the snapshot in that Ready, if any.
    """
    if last is not None and term == raft.term:
        raft.log.stable_to(last)
    elif last is not None:
        # The report is from an earlier term. Its entries may have been replaced since,
        # so it is unknown which are on disk. Ignore it and wait for a later report.
        raft.info(
            "%x [term: %d] ignored entry appends from a %s message"
            " with lower term [term: %d]",
            raft.id,
            raft.term,
            etcd_name(MessageType.STORAGE_APPEND_RESP),
            term,
        )
    if snapshot is not None:
        raft.log.stable_snapshot_to(snapshot.index)
        applied_to(raft, snapshot.index, 0, 0)
