"""`RawNode`: the class through which the application uses raft."""

from collections.abc import Sequence
from dataclasses import dataclass

from miniet.raft.codec import encode_conf_change
from miniet.raft.config import RaftConfig
from miniet.raft.configuration import changed
from miniet.raft.elections import hup, tick
from miniet.raft.errors import (
    RaftInvariantError,
    StepLocalMessageError,
    StepPeerNotFoundError,
)
from miniet.raft.log_slice import EntryId
from miniet.raft.memory_storage import MemoryStorage
from miniet.raft.messages import (
    LOCAL_MESSAGE_TYPES,
    NO_NODE,
    RESPONSE_MESSAGE_TYPES,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    Message,
    MessageType,
    Snapshot,
    StateType,
)
from miniet.raft.proposals import applied_to, apply_conf_change, propose
from miniet.raft.raft import Raft
from miniet.raft.ready import RaftStatistics, Ready, Status
from miniet.raft.sizes import encoded_bytes, payload_bytes
from miniet.raft.steps import step


@dataclass(slots=True)
class _Handout:
    """The details of the last Ready that `advance` must report to `Raft`.

    `__init__` is written by hand because mypyc does not compile the generated one.
    """

    term: int
    # Last entry of the log; None if no entry was unstable.
    last: EntryId | None
    snapshot: Snapshot | None
    # This node's responses to itself, to be handled when the Ready is durable.
    own_messages: list[Message]
    # Index of the last entry handed out to be applied (0 = none), and the sizes of all
    # entries handed out to be applied.
    applying: int
    encoded_bytes: int
    payload_bytes: int

    def __init__(
        self,
        term: int,
        last: EntryId | None,
        snapshot: Snapshot | None,
        own_messages: list[Message],
        applying: int,
        encoded_bytes: int,
        payload_bytes: int,
    ) -> None:
        self.term = term
        self.last = last
        self.snapshot = snapshot
        self.own_messages = own_messages
        self.applying = applying
        self.encoded_bytes = encoded_bytes
        self.payload_bytes = payload_bytes


class RawNode:
    """One raft node, without threads, clock, files or network.

    Use it from one thread, in a loop: call `tick`, `step`, `propose`, ...; then, while
    `has_ready()` is true, call `ready()`, do what the Ready says, call `advance()`.

    Args:
        config: see `RaftConfig`.
        storage: empty for a new node. After a restart, fill it first: call
            `apply_snapshot` with the newest snapshot, `set_hard_state`, and `append`
            with all later entries.
    Raises:
        RaftInvariantError: hard state and log in the storage contradict each other.
    Source: etcd-io/raft v3.7.0 rawnode.go.
    """

    __slots__ = (
        "_accepted_hard_state",
        "_accepted_soft_state",
        "_applied_conf_state",
        "_handout",
        "_is_apply_paused",
        "_raft",
        "_unapplied",
    )

    def __init__(self, config: RaftConfig, storage: MemoryStorage) -> None:
        self._raft = Raft(config, storage)
        # States that the application knows already; a Ready has only changed states.
        self._accepted_soft_state = self._raft.soft_state
        self._accepted_hard_state = self._raft.hard_state
        # Membership after the last change that the application has applied.
        self._applied_conf_state = self._raft.conf_state
        # Set between `ready` and `advance`.
        self._handout: _Handout | None = None
        # `_is_apply_paused` is True between `pause_apply` and `resume_apply`. If
        # `advance` is called in that time, `_unapplied` remembers the Ready, whose
        # committed entries count as applied only at `resume_apply`.
        self._is_apply_paused = False
        self._unapplied: _Handout | None = None

    def __repr__(self) -> str:
        return f"<RawNode {self._raft!r}>"

    def bootstrap(self, peers: Sequence[tuple[int, bytes | memoryview]]) -> None:
        """Start a new cluster with one log entry per member, which adds that member.

        These entries are committed immediately, in term 1. The first Ready hands them
        out to be written and applied. Every member must start with the same `peers`.

        Args:
            peers: (id, context) of each member.
        Raises:
            RaftInvariantError: the storage is not empty, or `peers` is empty.
        """
        raft = self._raft
        if raft.log.last_index() != 0:
            raise RaftInvariantError("can't bootstrap a nonempty Storage")
        if not peers:
            raise RaftInvariantError("must provide at least one peer to Bootstrap")
        raft.become_follower(1, NO_NODE)
        changes = [
            ConfChange(0, ConfChangeType.ADD_NODE, peer_id, bytes(memoryview(context)))
            for peer_id, context in peers
        ]
        raft.log.append(
            [
                Entry(1, index, EntryType.CONF_CHANGE, encode_conf_change(change))
                for index, change in enumerate(changes, 1)
            ]
        )
        raft.log.commit_to(len(changes))
        # Apply the changes now, so that the node can campaign. The application applies
        # them again after the first Ready, which changes nothing.
        for change in changes:
            apply_conf_change(raft, change)

    # Inputs

    def restore_commit(self, index: int) -> None:
        """Mark the entries up to `index` as committed, because the backend has them.

        The stored commit index may be lower, because it need not be durable.

        Raises:
            RaftInvariantError: the log ends before `index`.
        """
        self._raft.log.commit_to(index)

    def tick(self) -> None:
        """Count one tick; this may start an election, or send heartbeats."""
        tick(self._raft)

    def campaign(self) -> None:
        """Start an election now, as if the election timeout had passed."""
        hup(self._raft)

    def propose(self, *data: bytes | memoryview | tuple[bytes, ...]) -> int:
        """Append one entry per item of `data`, or none if there is an error.

        The parts of a tuple are concatenated into one entry.

        Each entry is handed out later in `Ready.committed_entries`, or it is lost.

        Returns:
            The first entry's index, though another entry may later replace it. 0 if
            this node is a follower, which forwards the proposal to the leader.
        Raises:
            ProposalDroppedError: there is no leader, or it takes no proposals now.
        Memory: each entry has the whole request, with its values, because a follower
            that falls behind must get the same entries. The store's compaction does not
            free it. etcd keeps the marshalled request in `raftpb.Entry.Data`.
            A follower only forwards this copy; its log gets one from `decode_entry`.
        """
        entries = []
        for request in data:
            if isinstance(request, tuple):
                request_copy = b"".join(request)  # kept until raft log truncation
            else:
                request_copy = bytes(memoryview(request))  # until raft log truncation
            entries.append(Entry(data=request_copy))  # until raft log truncation
        propose(self._raft, entries)
        return entries[0].index

    def propose_conf_change(self, change: ConfChange) -> None:
        """Append a membership change; call `apply_conf_change` once it is committed.

        Only one change can be pending: if an earlier change is not applied yet, an
        empty entry is appended instead of this one.

        Raises:
            ProposalDroppedError: there is no leader, or it takes no proposals now.
        """
        entry = Entry(type=EntryType.CONF_CHANGE, data=encode_conf_change(change))
        propose(self._raft, [entry])

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed membership change; return the new membership.

        Args:
            change: the change decoded from the entry. If you reject it, set its node
                id to 0: the membership then stays the same.
        Raises:
            RaftInvariantError: the change does not fit the membership, for example
                because no voter would be left.
        """
        if self._raft.log.unstable.snapshot is None:
            self._applied_conf_state = apply_conf_change(self._raft, change)
        else:
            # Leave raft's own membership alone. A snapshot has arrived since this entry
            # was handed out, and raft already uses the snapshot's membership, which
            # includes the change.
            self._applied_conf_state = changed(self._applied_conf_state, change)
        return self._applied_conf_state

    def step(self, message: Message) -> None:
        """Handle a message from another node.

        Raises:
            StepLocalMessageError: only the node itself may create this message.
            StepPeerNotFoundError: the message is a response from a non-member.
            ProposalDroppedError: the proposal was dropped.
            ValueError: a proposed membership change is malformed.
            RaftInvariantError: the message contradicts what is committed here.
        """
        if message.type in LOCAL_MESSAGE_TYPES:
            raise StepLocalMessageError
        if (
            message.type in RESPONSE_MESSAGE_TYPES
            and message.sender not in self._raft.progress
        ):
            raise StepPeerNotFoundError
        step(self._raft, message)

    def read_index(self, context: bytes | memoryview) -> None:
        """Request a read index; a later Ready has a `ReadState` with this context.

        Without a leader, or if messages are lost, there is no response: retry after a
        while, with another context.

        Memory: keeps a copy of `context` until that Ready.
        """
        entry = Entry(data=bytes(memoryview(context)))
        step(self._raft, Message(MessageType.READ_INDEX, entries=(entry,)))

    def transfer_leader(self, node_id: int) -> None:
        """Ask the leader to hand over to a voter; proposals are dropped until then.

        The leader abandons the transfer after an election timeout.
        """
        step(self._raft, Message(MessageType.TRANSFER_LEADER, sender=node_id))

    def report_unreachable(self, node_id: int) -> None:
        """Report that a message to a node was probably lost."""
        step(self._raft, Message(MessageType.UNREACHABLE, sender=node_id))

    def report_snapshot(self, node_id: int, *, is_sent: bool) -> None:
        """Report how the sending of a `SNAP` message to a node ended.

        Without this report the leader sends nothing more to that node.
        """
        step(
            self._raft,
            Message(MessageType.SNAP_STATUS, sender=node_id, reject=not is_sent),
        )

    # Ready and advance

    def has_ready(self) -> bool:
        """Return whether the application has work to do; if so, call `ready`.

        A pending snapshot needs no test of its own, because a snapshot always comes
        with a change of the hard state.
        """
        raft, log = self._raft, self._raft.log
        if self._is_apply_paused and log.unstable.snapshot is not None:
            return False
        return bool(
            log.has_next_unstable_entries()
            or (not self._is_apply_paused and log.has_next_committed_entries())
            or raft.messages
            or raft.messages_after_append
            or raft.read_states
            or log.committed != self._accepted_hard_state.commit
            or self._has_new_term_or_vote()
            or self._has_new_soft_state()
        )

    def _has_new_term_or_vote(self) -> bool:
        known = self._accepted_hard_state
        return self._raft.term != known.term or self._raft.vote != known.vote

    def _has_new_soft_state(self) -> bool:
        known = self._accepted_soft_state
        return self._raft.lead != known.lead or self._raft.state != known.state

    def ready(self) -> Ready:
        """Return everything that the application must do next; see `Ready`.

        Raises:
            RaftInvariantError: `advance` has not been called for the last Ready.
        """
        if self._handout is not None:
            raise RaftInvariantError(
                "two accepted Ready structs without call to Advance"
            )
        raft, log = self._raft, self._raft.log
        entries = log.unstable.next_entries()
        has_new_vote = self._has_new_term_or_vote()
        has_new_commit = log.committed != self._accepted_hard_state.commit
        ready = Ready(
            soft_state=raft.soft_state if self._has_new_soft_state() else None,
            hard_state=raft.hard_state if has_new_vote or has_new_commit else None,
            entries=entries,
            snapshot=log.unstable.next_snapshot(),
            committed_entries=[]
            if self._is_apply_paused
            else log.next_committed_entries(),
            messages=raft.messages,
            read_states=raft.read_states,
            must_sync=bool(entries) or has_new_vote,
        )
        self._accept(ready)
        return ready

    def advance(self) -> None:
        """Report that everything in the last Ready has been done.

        Raises:
            RaftInvariantError: no Ready has been taken since the last call.
        """
        handout = self._handout
        if handout is None:
            raise RaftInvariantError("Advance was called without a pending Ready")
        self._handout = None
        # Handle this node's responses to itself first. They need the terms of entries
        # that `stable_to` drops.
        for message in handout.own_messages:
            step(self._raft, message)
        # Mark the Ready's entries as durable only if the term is unchanged. A new
        # leader may have replaced them, so they stay unstable until a later Ready.
        if handout.last is not None and handout.term == self._raft.term:
            self._raft.log.unstable.stable_to(handout.last)
        if handout.snapshot is not None:
            self._raft.log.unstable.stable_snapshot_to(handout.snapshot.index)
            applied_to(self._raft, handout.snapshot.index, 0, 0)
        if handout.applying and self._is_apply_paused:
            self._unapplied = handout
        elif handout.applying:
            self._report_applied(handout)

    def pause_apply(self) -> None:
        """Report that the state machine is busy, possibly beyond the next `advance`.

        Heartbeats, votes and replication continue. Until `resume_apply`, no further
        entries are handed out to be applied, and those of the current Ready do not
        count as applied. If a snapshot arrives meanwhile, its Ready waits, too.
        """
        self._is_apply_paused = True

    def resume_apply(self) -> bool:
        """End `pause_apply`.

        Return True if `advance` was called during the pause for a Ready with committed
        entries. Those entries now count as applied.
        """
        handout, self._unapplied = self._unapplied, None
        self._is_apply_paused = False
        if handout is not None:
            self._report_applied(handout)
        return handout is not None

    def _report_applied(self, handout: _Handout) -> None:
        applied_to(
            self._raft, handout.applying, handout.encoded_bytes, handout.payload_bytes
        )

    def _accept(self, ready: Ready) -> None:
        """Remember what `ready` hands out, so that it is handed out only once."""
        raft, log = self._raft, self._raft.log
        if ready.soft_state is not None:
            self._accepted_soft_state = ready.soft_state
        if ready.hard_state is not None:
            self._accepted_hard_state = ready.hard_state
        if ready.snapshot is not None:
            self._applied_conf_state = ready.snapshot.conf_state
        committed = ready.committed_entries
        size = encoded_bytes(committed)
        own_messages: list[Message] = []
        for message in raft.messages_after_append:
            is_own = message.to == raft.id
            (own_messages if is_own else ready.messages).append(message)
        self._handout = _Handout(
            term=raft.term,
            last=log.last_entry_id() if log.unstable.entries else None,
            snapshot=ready.snapshot,
            own_messages=own_messages,
            applying=committed[-1].index if committed else 0,
            encoded_bytes=size,
            payload_bytes=payload_bytes(committed),
        )
        raft.messages, raft.messages_after_append, raft.read_states = [], [], []
        log.unstable.accept_in_progress()
        if committed:
            log.accept_applying(committed[-1].index, size)

    # Status and statistics

    @property
    def unstable_entries(self) -> list[Entry]:
        """The entries that are not yet known to be durable; do not change the list."""
        return self._raft.log.unstable.entries

    @property
    def term(self) -> int:
        """The current term."""
        return self._raft.term

    @property
    def leader_id(self) -> int:
        """Id of the leader; 0 = unknown."""
        return self._raft.lead

    def status(self) -> Status:
        """Return the node's term, role and membership."""
        raft = self._raft
        leads = raft.state == StateType.LEADER
        return Status(
            raft.id,
            raft.hard_state,
            raft.soft_state,
            raft.conf_state,
            raft.transferee,
            raft.progress if leads else {},
        )

    def statistics(self) -> RaftStatistics:
        """Return counts and sizes of what raft keeps. Cost: O(members)."""
        raft, log = self._raft, self._raft.log
        inflights = [each.inflights for each in raft.progress.values()]
        return RaftStatistics(
            term=raft.term,
            leader_id=raft.lead,
            committed=log.committed,
            applying=log.applying,
            applied=log.applied,
            applying_bytes=log.applying_bytes,
            uncommitted_payload_bytes=raft.uncommitted_bytes,
            unstable_entry_count=len(log.unstable.entries),
            unstable_payload_bytes=log.unstable.payload_bytes,
            postponed_read_count=len(raft.postponed_reads) + len(raft.read_only),
            inflight_message_count=sum([len(each) for each in inflights]),
            inflight_payload_bytes=sum([each.payload_bytes for each in inflights]),
            storage=log.storage.statistics(),
        )
