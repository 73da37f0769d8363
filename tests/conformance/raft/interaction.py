"""The environment in which etcd's interaction scripts run: nodes and their messages.

Nodes have ids from 1 on. Each has a storage and a state machine that only appends the
data of its entries. Messages wait until a script delivers or drops them.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any

from miniet.errors import RequestError
from miniet.raft import (
    NO_LIMIT,
    ConfState,
    Entry,
    EntryType,
    HardState,
    MemoryStorage,
    Message,
    MessageType,
    RaftConfig,
    RawNode,
    Snapshot,
)
from miniet.raft.codec import decode_conf_change
from tests.conformance.raft.loading import message_type
from tests.conformance.raft.wording import (
    entry_text,
    message_text,
    parse_changes,
    progress_text,
    ready_text,
    state_name,
)
from tests.support.datadriven import Directive
from tests.support.invariants import check_invariants

LEVELS = ["DEBUG", "INFO", "WARN", "ERROR", "FATAL", "NONE"]
ELECTION_TICKS = 3


class Output:
    """What a directive prints."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.level = 0

    def print(self, text: str) -> None:
        """Add lines, unless the level silences everything."""
        if self.level < LEVELS.index("NONE"):
            self.lines += text.split("\n")

    @contextmanager
    def section(self, title: str) -> Iterator[None]:
        """Print `title`, and indent what is printed inside; no title: do neither."""
        if title:
            self.print(title)
        before = len(self.lines)
        yield
        if title:
            self.lines[before:] = [f"  {line}" for line in self.lines[before:]]


class Node:
    """A node and its storage."""

    def __init__(self, config: RaftConfig, start: Snapshot) -> None:
        self.storage = MemoryStorage()
        if start != Snapshot():
            self.storage.apply_snapshot(start)
        self.history = [start]
        self.raw = RawNode(config, self.storage)

    def store(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        snapshot: Snapshot | None,
    ) -> None:
        if hard_state is not None and not hard_state.is_empty:
            self.storage.set_hard_state(hard_state)
        if snapshot is not None:
            assert not entries
            self.storage.apply_snapshot(snapshot)
        self.storage.append(entries)

    def apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            last = self.history[-1]
            conf_state, data = last.conf_state, entry.data
            if entry.type == EntryType.CONF_CHANGE:
                change = decode_conf_change(entry.data)
                conf_state, data = self.raw.apply_conf_change(change), change.context
            self.history.append(
                Snapshot(entry.index, entry.term, conf_state, last.data + data)
            )
            # The scripts expect raft to send the newest state as its snapshot.
            self.storage._snapshot = self.history[-1]


class Environment:
    """Runs the directives of one script."""

    def __init__(self) -> None:
        self.output = Output()
        self.nodes: list[Node] = []
        self.messages: list[Message] = []

    def run(self, directive: Directive) -> str:
        """Run one directive and return what it prints."""
        self.output.lines = []
        handler: Callable[[Directive], None] = getattr(
            self, "_" + directive.command.replace("-", "_")
        )
        try:
            handler(directive)
        except RequestError as error:
            if self.output.level == LEVELS.index("NONE"):
                return f"{error}\n"
            self.output.print(str(error))
        for node in self.nodes:
            check_invariants(node.raw)
            check_invariants(node.storage)
        return "".join(f"{line}\n" for line in self.output.lines or ["ok"])

    def _node(self, node_id: str) -> Node:
        return self.nodes[int(node_id) - 1]

    # Setup and inspection

    def _add_nodes(self, directive: Directive) -> None:
        def flag(key: str) -> bool:
            return directive.value(key) in ("true", "1")

        def ids(key: str) -> tuple[int, ...]:
            return tuple(map(int, directive.arguments.get(key, ())))

        index = int(directive.value("index", "0"))
        start = Snapshot(
            index,
            1 if index else 0,
            ConfState(ids("voters"), ids("learners")),
            directive.value("content").encode(),
        )
        committed_max = directive.value("max-committed-size-per-ready", str(NO_LIMIT))
        for _ in range(int(directive.words[0])):
            config = RaftConfig(
                id=len(self.nodes) + 1,
                random=Random(1),
                election_ticks=ELECTION_TICKS,
                applied=index,
                message_bytes_max=NO_LIMIT,
                ready_committed_bytes_max=int(committed_max),
                inflight_messages_max=int(directive.value("inflight", str(1 << 31))),
                pre_vote=flag("prevote"),
                check_quorum=flag("checkquorum"),
            )
            self.nodes.append(Node(config, start))

    def _log_level(self, directive: Directive) -> None:
        self.output.level = LEVELS.index(directive.words[0].upper())

    def _raft_log(self, directive: Directive) -> None:
        storage = self._node(directive.words[0]).storage
        first, last = storage.first_index(), storage.last_index()
        if last < first:
            self.output.print(f"log is empty: first index={first}, last index={last}")
            return
        for entry in storage.entries(first, last + 1, NO_LIMIT):
            self.output.print(entry_text(entry))

    def _raft_state(self, directive: Directive) -> None:
        for node in self.nodes:
            status = node.raw.status()
            votes = status.id in status.conf_state.voters
            self.output.print(
                f"{status.id}: {state_name(status.soft_state.state)}"
                f" ({'Voter' if votes else 'Non-Voter'})"
                f" Term:{status.hard_state.term} Lead:{status.soft_state.lead}"
            )

    def _status(self, directive: Directive) -> None:
        progress = self._node(directive.words[0]).raw._raft.progress
        for node_id, each in progress.items():
            self.output.print(f"{node_id}: {progress_text(each)}")

    # Inputs of one node

    def _campaign(self, directive: Directive) -> None:
        self._node(directive.words[0]).raw.campaign()

    def _compact(self, directive: Directive) -> None:
        node_id, index = directive.words
        self._node(node_id).storage.compact(int(index))
        self._raft_log(directive)

    def _propose(self, directive: Directive) -> None:
        node_id, data = directive.words
        self._node(node_id).raw.propose(data.encode())

    def _propose_conf_change(self, directive: Directive) -> None:
        [change] = parse_changes(directive.input)
        self._node(directive.words[0]).raw.propose_conf_change(change)

    def _report_unreachable(self, directive: Directive) -> None:
        reporter, reported = directive.words
        self._node(reporter).raw.report_unreachable(int(reported))

    def _send_snapshot(self, directive: Directive) -> None:
        sender, to = directive.words
        node = self._node(sender)
        message = Message(
            MessageType.SNAP,
            int(to),
            int(sender),
            node.raw.status().hard_state.term,
            snapshot=node.history[-1],
        )
        self.messages.append(message)
        self.output.print(message_text(message))

    def _set_randomized_election_timeout(self, directive: Directive) -> None:
        raft = self._node(directive.words[0]).raw._raft
        raft.randomized_election_ticks = int(directive.value("timeout"))

    def _tick_election(self, directive: Directive) -> None:
        for _ in range(ELECTION_TICKS):
            self._node(directive.words[0]).raw.tick()

    def _tick_heartbeat(self, directive: Directive) -> None:
        self._node(directive.words[0]).raw.tick()

    def _transfer_leadership(self, directive: Directive) -> None:
        target = int(directive.value("to"))
        self._node(directive.value("from")).raw.transfer_leader(target)

    # What nodes do

    def _deliver_msgs(self, directive: Directive) -> None:
        kind = directive.value("type")
        dropped = directive.arguments.get("drop", ())
        counts = [
            self._deliver(int(each), kind, drop=each in dropped)
            for each in [*directive.words, *dropped]
        ]
        if not any(counts):
            self.output.print("no messages")

    def _deliver(self, to: int, kind: str = "", *, drop: bool = False) -> int:
        """Deliver or drop the messages to one node, and return their number."""
        chosen = [
            message
            for message in self.messages
            if message.to == to and (not kind or message.type == message_type(kind))
        ]
        self.messages = [m for m in self.messages if not any(m is c for c in chosen)]
        for message in chosen:
            if drop:
                self.output.print(f"dropped: {message_text(message)}")
                continue
            self.output.print(message_text(message))
            try:
                self.nodes[to - 1].raw.step(message)
            except RequestError as error:
                self.output.print(str(error))
        return len(chosen)

    def _for_each(
        self, directive: Directive, what: str, action: Callable[[Node], None]
    ) -> None:
        for node_id in directive.words:
            several = len(directive.words) > 1
            with self.output.section(f"> {node_id} {what}" if several else ""):
                action(self._node(node_id))

    def _process_ready(self, directive: Directive) -> None:
        self._for_each(directive, "handling Ready", self._handle_ready)

    def _handle_ready(self, node: Node) -> None:
        ready = node.raw.ready()
        self.output.print(ready_text(ready))
        node.store(ready.hard_state, ready.entries, ready.snapshot)
        node.apply(ready.committed_entries)
        self.messages += ready.messages
        node.raw.advance()

    def _stabilize(self, directive: Directive) -> None:
        level = self.output.level
        if directive.value("log-level"):
            self.output.level = LEVELS.index(directive.value("log-level").upper())
        ids = list(map(int, directive.words)) or range(1, len(self.nodes) + 1)
        while self._stabilize_once([(each, self.nodes[each - 1]) for each in ids]):
            pass
        self.output.level = level

    def _stabilize_once(self, nodes: Sequence[tuple[int, Node]]) -> bool:
        """Let each node do what waits for it; return whether there was anything."""
        is_done = True
        passes: list[tuple[str, Callable[[int, Node], Any], Callable[..., Any]]] = [
            (
                "handling Ready",
                lambda _, node: node.raw.has_ready(),
                lambda _, node: self._handle_ready(node),
            ),
            (
                "receiving messages",
                lambda node_id, _: any(m.to == node_id for m in self.messages),
                lambda node_id, _: self._deliver(node_id),
            ),
        ]
        for what, is_due, action in passes:
            for node_id, node in nodes:
                if is_due(node_id, node):
                    is_done = False
                    with self.output.section(f"> {node_id} {what}"):
                        action(node_id, node)
        return not is_done
