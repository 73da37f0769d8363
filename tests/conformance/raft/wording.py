"""Describes entries, messages and Readys as etcd's raft library does in its scripts."""

import json
from collections.abc import Callable, Iterable, Sequence

from miniet.raft import (
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    Ready,
    Snapshot,
    SoftState,
    StateType,
    decode_conf_change,
)
from miniet.raft.progress import Progress, ProgressState
from miniet.raft.raft import etcd_name

LETTERS = {
    "v": ConfChangeType.ADD_NODE,
    "l": ConfChangeType.ADD_LEARNER_NODE,
    "r": ConfChangeType.REMOVE_NODE,
    "u": ConfChangeType.UPDATE_NODE,
}
_LETTER_OF = {kind: letter for letter, kind in LETTERS.items()}
_ENTRY_TYPES = {
    EntryType.NORMAL: "EntryNormal",
    EntryType.CONF_CHANGE: "EntryConfChange",
}


def parse_changes(text: str) -> tuple[ConfChange, ...]:
    """Parse changes like `v1 l2`: a letter of `LETTERS` and a node id."""
    return tuple(ConfChange(0, LETTERS[w[0]], int(w[1:])) for w in text.split())


def quote(data: bytes) -> str:
    """Quote text as Go does, as far as the scripts need it."""
    return json.dumps(data.decode()).replace(r"\u00", r"\x")


def entry_text(entry: Entry, data_text: Callable[[bytes], str] = quote) -> str:
    head = f"{entry.term}/{entry.index} {_ENTRY_TYPES[EntryType(entry.type)]}"
    if entry.type == EntryType.NORMAL:
        return f"{head} {data_text(entry.data)}"
    change = decode_conf_change(entry.data)
    return f"{head} {_LETTER_OF[change.type]}{change.node_id}"


def conf_state_text(state: ConfState) -> str:
    def ids(each: Iterable[int]) -> str:
        return f"[{' '.join(map(str, each))}]"

    return (
        f"Voters:{ids(state.voters)} VotersOutgoing:[]"
        f" Learners:{ids(state.learners)} LearnersNext:[]"
        " AutoLeave:false"
    )


def snapshot_text(snapshot: Snapshot) -> str:
    return (
        f"Index:{snapshot.index} Term:{snapshot.term}"
        f" ConfState:{conf_state_text(snapshot.conf_state)}"
    )


def hard_state_text(state: HardState) -> str:
    vote = f" Vote:{state.vote}" if state.vote else ""
    return f"Term:{state.term}{vote} Commit:{state.commit}"


def soft_state_text(state: SoftState) -> str:
    return f"Lead:{state.lead} State:{state_name(state.state)}"


def state_name(state: StateType | ProgressState) -> str:
    """Return a state as etcd writes it, for example `StatePreCandidate`."""
    return "State" + state.name.title().replace("_", "")


def progress_text(progress: Progress) -> str:
    """Describe the progress as etcd's log lines do."""
    parts = [
        f"{state_name(progress.state)} match={progress.match} next={progress.next}"
    ]
    if progress.is_learner:
        parts.append("learner")
    if progress.is_paused:
        parts.append("paused")
    if progress.pending_snapshot:
        parts.append(f"pendingSnap={progress.pending_snapshot}")
    if not progress.recent_active:
        parts.append("inactive")
    if progress.inflights:
        full = "[full]" if progress.inflights.is_full else ""
        parts.append(f"inflight={len(progress.inflights)}{full}")
    return " ".join(parts)


def message_text(message: Message) -> str:
    text = (
        f"{message.sender:x}->{message.to:x} {etcd_name(message.type)}"
        f" Term:{message.term} Log:{message.log_term}/{message.index}"
    )
    if message.reject:
        text += f" Rejected (Hint: {message.reject_hint})"
    if message.commit:
        text += f" Commit:{message.commit}"
    if len(message.entries) == 1:
        text += f" Entries:[{entry_text(message.entries[0])}]"
    elif message.entries:
        lines = [f"\n  {entry_text(entry)}" for entry in message.entries]
        text += f" Entries:[{''.join(lines)}\n]"
    if message.snapshot is not None:
        text += f"\n  Snapshot: {snapshot_text(message.snapshot)}"
    return text


def ready_text(ready: Ready) -> str:
    """Describe a Ready, one part after the other."""
    lines = []
    if ready.soft_state is not None:
        lines.append(soft_state_text(ready.soft_state))
    if ready.hard_state is not None:
        lines.append(f"HardState {hard_state_text(ready.hard_state)}")
    lines += _part("Entries:", ready.entries)
    if ready.snapshot is not None:
        lines.append(f"Snapshot {snapshot_text(ready.snapshot)}")
    lines += _part("CommittedEntries:", ready.committed_entries)
    if ready.messages:
        lines += ["Messages:", *map(message_text, ready.messages)]
    if not lines:
        return "<empty Ready>"
    return "\n".join([f"Ready MustSync={str(ready.must_sync).lower()}:", *lines])


def _part(title: str, entries: Sequence[Entry]) -> list[str]:
    return [title, *map(entry_text, entries)] if entries else []
