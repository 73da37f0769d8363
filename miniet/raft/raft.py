"""`Raft`: the state of one node, its changes of role, and its outgoing messages."""

from collections.abc import Sequence
from typing import Final

from miniet.raft.config import RaftConfig
from miniet.raft.errors import RaftInvariantError
from miniet.raft.log import RaftLog
from miniet.raft.memory_storage import MemoryStorage
from miniet.raft.messages import (
    NO_NODE,
    ConfState,
    Entry,
    HardState,
    Message,
    MessageType,
    ReadState,
    SoftState,
    StateType,
)
from miniet.raft.progress import Inflights, Progress
from miniet.raft.read_only import ReadOnly, ReadRequest
from miniet.raft.sizes import payload_bytes

_FOLLOWER: Final = StateType.FOLLOWER
_PRE_CANDIDATE: Final = StateType.PRE_CANDIDATE
_CANDIDATE: Final = StateType.CANDIDATE
_LEADER: Final = StateType.LEADER

TRANSITIONS: Final = frozenset(
    {
        *((role, _FOLLOWER) for role in StateType),
        *((role, _PRE_CANDIDATE) for role in StateType if role is not _LEADER),
        *((role, _CANDIDATE) for role in StateType if role is not _LEADER),
        (_CANDIDATE, _LEADER),
    }
)
"""Allowed changes of role, as (role, next role); any other change is a bug."""

_FORWARDED: Final = frozenset({MessageType.PROP, MessageType.READ_INDEX})
_VOTING: Final = frozenset(
    {
        MessageType.VOTE,
        MessageType.VOTE_RESP,
        MessageType.PRE_VOTE,
        MessageType.PRE_VOTE_RESP,
    }
)
_PROMISES: Final = frozenset(
    {MessageType.APP_RESP, MessageType.VOTE_RESP, MessageType.PRE_VOTE_RESP}
)


class Raft:
    """The state machine behind `RawNode`.

    ::

                 election        quorum would            quorum has
                 timeout         vote for it             voted for it
        FOLLOWER ------> PRE_CANDIDATE ------> CANDIDATE ------> LEADER
           ^                  |                    |                |
           +------------------+--------------------+----------------+
             a leader is known, the vote is lost, or there is a higher term

    Without `RaftConfig.pre_vote` a follower becomes CANDIDATE directly. `TRANSITIONS`
    lists the allowed changes; module `steps` defines which function handles a message
    in each role.

    Responses that promise something (a vote, an acknowledgement of entries) wait in
    `messages_after_append` until the vote or the entries are durable. This includes the
    node's responses to itself.

    Memory: a `Progress` for each other node, the context of each waiting read, and the
    messages of the next Ready. `log` keeps the entries.
    Source: etcd-io/raft v3.7.0 raft.go.
    """

    __slots__ = (
        "conf_state",
        "config",
        "election_elapsed",
        "id",
        "lead",
        "log",
        "messages",
        "messages_after_append",
        "others",
        "pending_conf_index",
        "postponed_reads",
        "progress",
        "randomized_election_ticks",
        "read_only",
        "read_states",
        "state",
        "term",
        "transferee",
        "uncommitted_bytes",
        "vote",
        "votes",
    )

    def __init__(self, config: RaftConfig, storage: MemoryStorage) -> None:
        self.config = config
        self.id = config.id
        self.log = RaftLog(storage, applying_bytes_max=config.ready_committed_bytes_max)
        self.term = 0
        self.vote = NO_NODE
        self.lead = NO_NODE
        self.state = StateType.FOLLOWER
        # Target of a leadership transfer. While it is set, the leader drops proposals.
        self.transferee = NO_NODE
        # Configuration after the last applied membership change.
        self.conf_state = ConfState()
        # Replication progress of each member, including this node. Sorted by id, so
        # that the order of messages is deterministic. Only a leader keeps it current.
        self.progress: dict[int, Progress] = {}
        # The ids in `progress` other than this node's; empty for a single member.
        self.others: tuple[int, ...] = ()
        # Each voter's first response in this election; True if it granted the vote.
        self.votes: dict[int, bool] = {}
        # Index of the newest membership change that may not be applied yet. No other
        # membership change may enter the log before it is applied.
        self.pending_conf_index = 0
        # Payload bytes proposed by this leader and not yet confirmed as applied.
        self.uncommitted_bytes = 0
        # Ticks since the election timer was reset, and the tick count at which it
        # expires.
        self.election_elapsed = 0
        self.randomized_election_ticks = 0
        # `read_only` holds the reads that wait for a quorum. `postponed_reads` holds
        # those that must first wait for the first commit of the term.
        self.read_only = ReadOnly()
        self.postponed_reads: list[ReadRequest] = []
        self.read_states: list[ReadState] = []
        self.messages: list[Message] = []
        self.messages_after_append: list[Message] = []

        hard_state, conf_state = storage.initial_state()
        self.switch_to(conf_state)
        if not hard_state.is_empty:
            self._load(hard_state)
        if config.applied > 0:
            self.log.applied_to(config.applied, 0)
        self.become_follower(self.term, NO_NODE)

    def __repr__(self) -> str:
        return f"<Raft {self.id:x} {self.state.name} term={self.term} log={self.log!r}>"

    @property
    def hard_state(self) -> HardState:
        """Term, vote and commit index, which must be durable."""
        return HardState(self.term, self.vote, self.log.committed)

    @property
    def soft_state(self) -> SoftState:
        """Leader and role, which need not be durable."""
        return SoftState(self.lead, self.state)

    @property
    def is_promotable(self) -> bool:
        """Whether this node may campaign: it is a voter, and no snapshot is pending."""
        own = self.progress.get(self.id)
        return (
            own is not None
            and not own.is_learner
            and self.log.unstable.snapshot is None
        )

    # Roles

    def become_follower(self, term: int, lead: int) -> None:
        """Follow `lead` in `term`; `lead` is `NO_NODE` if no leader is known."""
        self._change_role(StateType.FOLLOWER)
        self._reset(term)
        self.lead = lead

    def become_pre_candidate(self) -> None:
        """Become a pre-candidate, leaving the term and the vote unchanged."""
        self._change_role(StateType.PRE_CANDIDATE)
        self.votes = {}
        self.lead = NO_NODE

    def become_candidate(self) -> None:
        """Start the next term and vote for this node in it."""
        self._change_role(StateType.CANDIDATE)
        self._reset(self.term + 1)
        self.vote = self.id

    def become_leader(self) -> None:
        """Become leader of the term and append an empty entry.

        When that entry is committed, the entries of earlier terms are, too.
        """
        self._change_role(StateType.LEADER)
        self._reset(self.term)
        self.lead = self.id
        own = self.progress[self.id]
        own.become_replicate()
        own.recent_active = True
        # Any entry that is not applied yet may be a membership change.
        self.pending_conf_index = self.log.last_index()
        self.append([Entry()])

    def _change_role(self, role: StateType) -> None:
        if (self.state, role) not in TRANSITIONS:
            names = f"{self.state.name.lower()} -> {role.name.lower()}"
            raise RaftInvariantError(f"invalid transition [{names.replace('_', '-')}]")
        self.state = role

    def _reset(self, term: int) -> None:
        if self.term != term:
            self.term = term
            self.vote = NO_NODE
        self.lead = NO_NODE
        self.transferee = NO_NODE
        self.election_elapsed = 0
        ticks = self.config.election_ticks
        self.randomized_election_ticks = self.config.random.randrange(ticks, 2 * ticks)
        self.votes = {}
        self.read_only = ReadOnly()
        self.pending_conf_index = 0
        self.uncommitted_bytes = 0
        last = self.log.last_index()
        for node_id, known in self.progress.items():
            fresh = self._new_progress(last + 1)
            fresh.is_learner = known.is_learner
            if node_id == self.id:
                fresh.match = last
            self.progress[node_id] = fresh

    # Membership

    def switch_to(self, conf_state: ConfState) -> None:
        """Switch to a new configuration; members that stay keep their progress."""
        self.conf_state = conf_state
        before, self.progress = self.progress, {}
        for node_id in sorted({*conf_state.voters, *conf_state.learners}):
            each = before.get(node_id)
            if each is None:
                each = self._new_progress(max(self.log.last_index(), 1))
                # Give a new node time to respond before the next quorum check.
                each.recent_active = True
            each.is_learner = node_id in conf_state.learners
            self.progress[node_id] = each
        self.others = tuple([each for each in self.progress if each != self.id])

    def _new_progress(self, next_index: int) -> Progress:
        return Progress(0, next_index, Inflights(self.config.inflight_messages_max))

    # Log and messages

    def append(self, entries: Sequence[Entry]) -> None:
        """Append `entries` to the leader's log, and queue its own acknowledgement."""
        self.uncommitted_bytes += payload_bytes(entries)
        term = self.term
        index = self.log.last_index()
        for entry in entries:
            index += 1
            entry.term = term
            entry.index = index
        self.log.append(entries)
        self.send(Message(MessageType.APP_RESP, self.id, index=index))

    def send(self, message: Message) -> None:
        """Queue an outgoing message, filling in its sender and term.

        Promises (responses to vote requests and to appends) are held back until all
        earlier writes are durable.
        """
        kind = message.type
        if message.sender == NO_NODE:
            message.sender = self.id
        if kind in _VOTING:
            # The caller sets the term of a vote message: the term being voted on.
            if message.term == 0:
                raise RaftInvariantError(
                    f"term should be set when sending {etcd_name(kind)}"
                )
        elif message.term != 0:
            raise RaftInvariantError(
                f"term should not be set when sending {etcd_name(kind)}"
                f" (was {message.term})"
            )
        elif kind not in _FORWARDED:
            # Forwarded requests have no term, because any leader may accept them.
            message.term = self.term
        if kind in _PROMISES:
            self.messages_after_append.append(message)
        elif message.to == self.id:
            raise RaftInvariantError(
                f"message should not be self-addressed when sending {etcd_name(kind)}"
            )
        else:
            self.messages.append(message)

    # Startup

    def _load(self, hard_state: HardState) -> None:
        last = self.log.last_index()
        if not self.log.committed <= hard_state.commit <= last:
            raise RaftInvariantError(
                f"{self.id:x} state.commit {hard_state.commit} is out of range"
                f" [{self.log.committed}, {last}]"
            )
        self.log.committed = hard_state.commit
        self.term = hard_state.term
        self.vote = hard_state.vote


def etcd_name(kind: MessageType) -> str:
    """Return the message type as etcd names it, for example `MsgVoteResp`."""
    return "Msg" + "".join([word.capitalize() for word in kind.name.split("_")])
