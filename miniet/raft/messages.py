"""Entries, states, snapshots and messages of raft.

These are slotted classes, so that tracemalloc attributes a retained record to the file
that created it. An `Entry` never changes once it is in a log, so several logs can share
it. Numbers and names are those of etcd's `raftpb`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from miniet.common.units import size

NO_NODE: Final = 0
"""The node id that means "none": no leader is known, or no vote was cast."""


class EntryType(IntEnum):
    """Type of an entry's data: a request, or a membership change."""

    NORMAL = 0
    CONF_CHANGE = 1
    CONF_CHANGE_V2 = 2


_NORMAL: Final = EntryType.NORMAL


@dataclass(slots=True)
class Entry:
    """One entry of the log. Do not change it.

    `data` is the encoded request; it is empty in the entry that a new leader appends.
    `index` counts from 1.

    `__init__` is written by hand because mypyc does not compile a dataclass's own.
    """

    term: int
    index: int
    type: int
    data: bytes

    def __init__(
        self,
        term: int = 0,
        index: int = 0,
        type: int = _NORMAL,
        data: bytes = b"",
    ) -> None:
        self.term = term
        self.index = index
        self.type = type
        self.data = data

    def __repr__(self) -> str:
        kind = "" if self.type == _NORMAL else " conf change"
        return f"<Entry {self.index} term={self.term}{kind} {size(len(self.data))}>"


@dataclass(slots=True, frozen=True)
class HardState:
    """Term, vote and commit index.

    They must be durable before any message that depends on them is sent.
    """

    term: int = 0
    vote: int = NO_NODE
    commit: int = 0

    @property
    def is_empty(self) -> bool:
        return self.term == 0 and self.vote == NO_NODE and self.commit == 0


class StateType(IntEnum):
    """The role of a node in its term."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2
    PRE_CANDIDATE = 3


@dataclass(slots=True, frozen=True)
class SoftState:
    """Leader and role; they need not survive a restart."""

    lead: int = NO_NODE
    state: StateType = StateType.FOLLOWER


@dataclass(slots=True, frozen=True)
class ConfState:
    """Membership of the cluster; each tuple is sorted."""

    voters: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()


@dataclass(slots=True, frozen=True)
class Snapshot:
    """The state after the entry at `index`; replaces the entries up to that one.

    `data` belongs to the application. etcd keeps only the membership there; the keys
    are in the backend.
    """

    index: int = 0
    term: int = 0
    conf_state: ConfState = ConfState()
    data: bytes = b""

    @property
    def is_empty(self) -> bool:
        return self.index == 0


class MessageType(IntEnum):
    """Message types, numbered as in etcd's wire protocol."""

    HUP = 0
    BEAT = 1
    PROP = 2
    APP = 3
    APP_RESP = 4
    VOTE = 5
    VOTE_RESP = 6
    SNAP = 7
    HEARTBEAT = 8
    HEARTBEAT_RESP = 9
    UNREACHABLE = 10
    SNAP_STATUS = 11
    CHECK_QUORUM = 12
    TRANSFER_LEADER = 13
    TIMEOUT_NOW = 14
    READ_INDEX = 15
    READ_INDEX_RESP = 16
    PRE_VOTE = 17
    PRE_VOTE_RESP = 18
    STORAGE_APPEND = 19
    STORAGE_APPEND_RESP = 20
    STORAGE_APPLY = 21
    STORAGE_APPLY_RESP = 22
    FORGET_LEADER = 23


LOCAL_MESSAGE_TYPES: Final = frozenset(
    {
        MessageType.HUP,
        MessageType.BEAT,
        MessageType.UNREACHABLE,
        MessageType.SNAP_STATUS,
        MessageType.CHECK_QUORUM,
        MessageType.STORAGE_APPEND,
        MessageType.STORAGE_APPEND_RESP,
        MessageType.STORAGE_APPLY,
        MessageType.STORAGE_APPLY_RESP,
    }
)
"""Types of messages that a node sends to itself; rejected if they come from outside."""

RESPONSE_MESSAGE_TYPES: Final = frozenset(
    {
        MessageType.APP_RESP,
        MessageType.VOTE_RESP,
        MessageType.HEARTBEAT_RESP,
        MessageType.UNREACHABLE,
        MessageType.READ_INDEX_RESP,
        MessageType.PRE_VOTE_RESP,
        MessageType.STORAGE_APPEND_RESP,
        MessageType.STORAGE_APPLY_RESP,
    }
)
"""Types of response messages; they are accepted only from known nodes."""


NO_ENTRIES: Final[tuple[Entry, ...]] = ()


@dataclass(slots=True)
class Message:
    """One message between nodes.

    `__init__` is written by hand because mypyc does not compile a dataclass's own.
    """

    type: MessageType
    to: int
    sender: int

    term: int
    """Term of the sender; 0 = the message comes from the node itself."""

    log_term: int
    index: int
    """A log index; usually that of the entry just before `entries`."""

    entries: Sequence[Entry]
    commit: int

    snapshot: Snapshot | None
    reject: bool

    reject_hint: int
    """When a follower rejects entries: the index at which the leader should start
    searching for the last entry that both logs share."""

    context: bytes
    """Identifies a heartbeat's read requests, or gives the reason for a vote
    request."""

    def __init__(
        self,
        type: MessageType,
        to: int = NO_NODE,
        sender: int = NO_NODE,
        term: int = 0,
        log_term: int = 0,
        index: int = 0,
        entries: Sequence[Entry] = NO_ENTRIES,
        commit: int = 0,
        snapshot: Snapshot | None = None,
        reject: bool = False,
        reject_hint: int = 0,
        context: bytes = b"",
    ) -> None:
        self.type = type
        self.to = to
        self.sender = sender
        self.term = term
        self.log_term = log_term
        self.index = index
        self.entries = entries
        self.commit = commit
        self.snapshot = snapshot
        self.reject = reject
        self.reject_hint = reject_hint
        self.context = context


class ConfChangeType(IntEnum):
    """The operation that a membership change performs on a node."""

    ADD_NODE = 0
    REMOVE_NODE = 1
    UPDATE_NODE = 2
    ADD_LEARNER_NODE = 3


@dataclass(slots=True, frozen=True)
class ConfChange:
    """A change of one member, in the v1 format that etcd proposes."""

    id: int
    type: ConfChangeType
    node_id: int
    context: bytes = b""


@dataclass(slots=True, frozen=True)
class ReadState:
    """The result of a read index request: serve the read once `index` is applied.

    The state then includes every write that finished before the request.
    """

    index: int
    context: bytes
