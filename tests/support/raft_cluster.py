"""Runs bare raft nodes under a seeded scheduler, and checks raft's safety rules.

Each step of handling a Ready is a separate event, so ticks, messages and crashes can
occur between any two steps. Messages are lost, duplicated and reordered. Connections
fail in one or both directions. Nodes crash and restart from their durable state. The
log is compacted, members are added and removed, and leadership is transferred.
"""

from collections.abc import Callable
from contextlib import suppress
from random import Random
from zlib import crc32

from miniet.errors import RequestError
from miniet.raft import (
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    MemoryStorage,
    Message,
    MessageType,
    RaftConfig,
    RawNode,
    Ready,
    Snapshot,
    StateType,
    decode_conf_change,
)
from tests.support.invariants import check_invariants


class Rules:
    """Checks raft's safety properties across all nodes, for the whole run."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}
        self._entries: dict[tuple[int, int], tuple[int, bytes, int]] = {}
        self._states: dict[int, int] = {}
        # For each applied entry: (node's term when first applied, index, entry's term).
        self._committed: list[tuple[int, int, int]] = []
        self._read_floors: dict[bytes, int] = {}
        self.applied_index = 0

    def leads(self, node: RawNode) -> None:
        """Check that a term has one leader, with all entries committed before it."""
        raft = node._raft
        if self._leaders.setdefault(raft.term, raft.id) != raft.id:
            raise AssertionError(f"two leaders in term {raft.term}")
        for known_term, index, term in self._committed:
            if known_term < raft.term and index >= raft.log.first_index():
                assert raft.log.term(index) == term, f"leader lacks entry {index}"

    def writes(self, entry: Entry, previous_term: int) -> None:
        """Check log matching: equal index and term imply equal logs up to there."""
        found = (entry.type, entry.data, previous_term)
        known = self._entries.setdefault((entry.index, entry.term), found)
        assert known == found, f"two entries {entry.index} of term {entry.term}"

    def applies(self, index: int, term: int, state: int, known_term: int) -> None:
        """Check that all state machines are equal after applying the same index."""
        known = self._states.setdefault(index, state)
        assert known == state, f"two states after entry {index}"
        if index > self.applied_index:
            self.applied_index = index
            self._committed.append((known_term, index, term))

    def asks(self, context: bytes) -> None:
        """Record the lowest index that a read which begins now may return."""
        self._read_floors[context] = self.applied_index

    def reads(self, context: bytes, index: int) -> None:
        """Check that a read sees every entry applied anywhere before the read began."""
        assert index >= self._read_floors[context], "stale read"


class Node:
    """A raft node with a disk and a state machine, which can crash at any step.

    Args:
        peers: the IDs of the initial members; empty for a node that joins later.
    """

    def __init__(self, config: RaftConfig, rules: Rules, peers: list[int]) -> None:
        self._config = config
        self._rules = rules
        self._peers = peers
        # The durable state.
        self.hard_state = HardState()
        self.snapshot = Snapshot()
        self.entries: list[Entry] = []
        self.outbox: list[Message] = []
        self.start()

    def start(self) -> None:
        """Start from the durable state; the state machine begins at the snapshot."""
        self.storage = MemoryStorage()
        if not self.snapshot.is_empty:
            self.storage.apply_snapshot(self.snapshot)
        self.storage.set_hard_state(self.hard_state)
        self.storage.append(self.entries)
        self.raw = RawNode(self._config, self.storage)
        self.duties: list[Callable[[], None]] = []
        self._load(self.snapshot)
        if self.hard_state.is_empty and self._peers:
            self.raw.bootstrap([(peer, b"") for peer in self._peers])

    def _load(self, snapshot: Snapshot) -> None:
        self.applied_index = snapshot.index
        self.state = int.from_bytes(snapshot.data, "little")
        self.conf_state = snapshot.conf_state

    @property
    def leads(self) -> bool:
        return self.raw._raft.state is StateType.LEADER

    @property
    def sends_first(self) -> bool:
        """Whether to send messages before persisting, which is safe for a leader."""
        return self.leads

    def work(self) -> None:
        """Run the next step of the current Ready, or fetch the next Ready."""
        if self.duties:
            self.duties.pop(0)()
        elif self.raw.has_ready():
            self.duties = self._plan(self.raw.ready())

    def _plan(self, ready: Ready) -> list[Callable[[], None]]:
        def send() -> None:
            for message in ready.messages:
                if message.type == MessageType.SNAP:
                    message.snapshot = self.applied_state()
            self.outbox += ready.messages

        def write() -> None:
            self.write(ready)

        def apply() -> None:
            self.apply(ready)

        first = [send, write] if self.sends_first else [write, send]
        return [*first, apply, self.raw.advance]

    def applied_state(self) -> Snapshot:
        """Return a snapshot of the applied state, including newly added members."""
        index = self.applied_index
        data = self.state.to_bytes(8, "little")
        return Snapshot(index, self.storage.term(index), self.conf_state, data)

    def write(self, ready: Ready) -> None:
        if ready.snapshot is not None:
            self.snapshot, self.entries = ready.snapshot, []
            self.storage.apply_snapshot(ready.snapshot)
        if ready.entries:
            first = ready.entries[0].index
            self.entries = [e for e in self.entries if e.index < first] + ready.entries
            self.storage.append(ready.entries)
            for entry in ready.entries:
                self._rules.writes(entry, self.storage.term(entry.index - 1))
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
            self.storage.set_hard_state(ready.hard_state)

    def apply(self, ready: Ready) -> None:
        if ready.snapshot is not None:
            self._load(ready.snapshot)
            self._note_applied(ready.snapshot.term)
        for entry in ready.committed_entries:
            assert entry.index == self.applied_index + 1
            if entry.type != EntryType.NORMAL:
                self.conf_state = self.raw.apply_conf_change(
                    decode_conf_change(entry.data)
                )
            self.applied_index = entry.index
            self.state = crc32(entry.data, self.state)
            self._note_applied(entry.term)
        for read in ready.read_states:
            self._rules.reads(read.context, read.index)

    def _note_applied(self, term: int) -> None:
        self._rules.applies(self.applied_index, term, self.state, self.raw._raft.term)

    def compact(self, keep: int) -> None:
        """Take a durable snapshot of the applied state; keep some entries before it."""
        if self.duties or self.applied_index <= self.snapshot.index:
            return
        snapshot = self.applied_state()
        self.snapshot = self.storage.create_snapshot(
            snapshot.index, snapshot.conf_state, snapshot.data
        )
        self.entries = [e for e in self.entries if e.index > self.applied_index]
        if self.applied_index - keep >= self.storage.first_index():
            self.storage.compact(self.applied_index - keep)


class Cluster:
    """The initial members, one member that joins later, and their network.

    Args:
        seed: determines every random choice.
        make_node: the node class. A test can pass a subclass with a deliberate bug.
    """

    def __init__(self, seed: int, founders: int, make_node: type[Node] = Node) -> None:
        self._rng = rng = Random(seed)
        self.rules = Rules()
        is_careful = rng.random() < 0.5
        ids = list(range(1, founders + 2))
        self.nodes = {
            node_id: make_node(
                RaftConfig(
                    id=node_id,
                    random=rng,
                    election_ticks=5,
                    message_bytes_max=rng.choice([0, 60, 1000]),
                    ready_committed_bytes_max=rng.choice([1, 1000]),
                    inflight_messages_max=rng.choice([1, 3, 100]),
                    pre_vote=is_careful,
                    check_quorum=is_careful,
                ),
                self.rules,
                ids[:founders] if node_id <= founders else [],
            )
            for node_id in ids
        }
        # Messages on their way, by receiver.
        self._network: dict[int, list[Message]] = {node_id: [] for node_id in ids}
        # (sender, receiver) pairs between which nothing arrives.
        self._cut: set[tuple[int, int]] = set()
        self._count = 0
        self._loss = rng.choice([0.0, 0.02, 0.2])
        # By message type, the probability that a node crashes just after sending it.
        self._crashes = {MessageType.VOTE_RESP: 0.2, MessageType.APP_RESP: 0.01}

    # Events

    def run(self, count: int) -> None:
        """Run `count` random events, then end all faults and check the recovery."""
        events: dict[Callable[[Node], None], float] = {
            Node.work: 45,
            self._deliver: 40,
            lambda node: node.raw.tick(): 14,
            self._propose: 8,
            self._read: 4,
            lambda node: node.compact(self._rng.randrange(4)): 0.5,
            lambda node: node.start(): 0.3,
            # Some runs have frequent elections, and others mostly replicate entries.
            self._rush: self._rng.choice([0.1, 3]),
            self._cut_off: 0.1,
            lambda node: self._cut.clear(): 0.1,
            self._change_members: 0.4,
            self._transfer: 0.2,
        }
        # Repeat these events, because a node handles many messages between two ticks.
        often = (Node.work, self._deliver)
        nodes = list(self.nodes.values())
        for event in self._rng.choices(list(events), list(events.values()), k=count):
            node = self._rng.choice(nodes)
            several = self._rng.randrange(1, 8) if event in often else 1
            for _ in range(several):
                self._do(node, event)
        self._recover()

    def _do(self, node: Node, event: Callable[[Node], None]) -> None:
        term = node.raw._raft.term if node.leads else 0
        with suppress(RequestError):  # a dropped proposal, or a non-member's message
            event(node)
        if node.leads and node.raw._raft.term != term:
            self.rules.leads(node.raw)
        for message in node.outbox:
            self._network[message.to].append(message)
        # A crash is most dangerous just after a vote or an append was acknowledged.
        promises = [m for m in node.outbox if m.type in self._crashes]
        node.outbox = []
        if promises and self._rng.random() < self._crashes[promises[0].type]:
            node.start()
        self._count += 1
        if self._count % 16 == 0:
            check_invariants(node.raw)
            check_invariants(node.storage)

    def _deliver(self, node: Node) -> None:
        """Deliver or drop one of a node's pending messages, favoring the oldest."""
        waiting = self._network[node.raw._raft.id]
        if not waiting:
            return
        position = int(len(waiting) * self._rng.random() ** 4)
        message = waiting[position]
        if self._rng.random() > 0.05:  # otherwise it stays queued, as a duplicate
            del waiting[position]
        sender = self.nodes[message.sender]
        is_lost = (message.sender, message.to) in self._cut or (
            self._rng.random() < self._loss
        )
        if is_lost and self._rng.random() < 0.3:
            sender.raw.report_unreachable(message.to)
        if message.type == MessageType.SNAP:
            sender.raw.report_snapshot(message.to, is_sent=not is_lost)
        if not is_lost:
            node.raw.step(message)

    def _propose(self, node: Node) -> None:
        self._count += 1
        node.raw.propose(b"%d" % self._count * self._rng.randrange(1, 5))

    def _read(self, node: Node) -> None:
        self._count += 1
        context = b"%d" % self._count
        self.rules.asks(context)
        node.raw.read_index(context)

    def _cut_off(self, node: Node) -> None:
        """Partition only this node: drop its outgoing or incoming messages, or both."""
        own = node.raw._raft.id
        ways = self._rng.choice([(1,), (2,), (1, 2)])
        sent = {(own, other) for other in self.nodes if 1 in ways}
        self._cut = sent | {(other, own) for other in self.nodes if 2 in ways}

    def _change_members(self, node: Node) -> None:
        """Propose a random membership change that keeps node 1 a voter."""
        if not node.leads:
            return
        kinds = [
            ConfChangeType.ADD_NODE,
            ConfChangeType.ADD_NODE,
            ConfChangeType.ADD_LEARNER_NODE,
            ConfChangeType.REMOVE_NODE,
        ]
        other = self._rng.randrange(2, len(self.nodes) + 1)
        node.raw.propose_conf_change(ConfChange(0, self._rng.choice(kinds), other))

    def _rush(self, node: Node) -> None:
        """Make two random nodes campaign at the same time."""
        for each in self._rng.sample(list(self.nodes.values()), k=2):
            each.raw.campaign()

    def _transfer(self, node: Node) -> None:
        if node.leads:
            node.raw.transfer_leader(self._rng.choice(list(self.nodes)))

    # Recovery

    def _recover(self) -> None:
        """End all faults; check that a leader emerges and all members catch up."""
        self._cut.clear()
        self._loss = 0.0
        self._crashes = {}
        for _ in range(300):
            newest = max(self.nodes.values(), key=lambda node: node.applied_index)
            members = {*newest.conf_state.voters, *newest.conf_state.learners}
            for node_id, node in self.nodes.items():
                if node_id in members:
                    self._do(node, lambda node: node.raw.tick())
                elif node.leads:
                    node.start()  # an application stops a node that was removed
            self._settle()
            for node in self.nodes.values():
                if node.leads and self._has_equal_members(node):
                    return
        raise AssertionError("no leader with equal members")

    def _settle(self) -> None:
        for _ in range(1000):
            busy = [n for n in self.nodes.values() if n.duties or n.raw.has_ready()]
            if not busy and not any(self._network.values()):
                return
            for node in busy:
                self._do(node, Node.work)
            for node_id, node in self.nodes.items():
                for _ in self._network[node_id][:]:
                    self._do(node, self._deliver)
        raise AssertionError("the nodes never become quiet")

    def _has_equal_members(self, leader: Node) -> bool:
        self._do(leader, self._propose)
        self._settle()
        state: ConfState = leader.conf_state
        members = [self.nodes[each] for each in (*state.voters, *state.learners)]
        last = leader.raw._raft.log.last_index()
        return leader.leads and all(node.applied_index == last for node in members)
