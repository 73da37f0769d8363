"""What a leader keeps for a follower that has stopped: messages on their way, no more.

The log is cut as always. Then only the messages that wait still keep their entries.
"""

import random

import pytest

from miniet.memory.components import Component
from miniet.peer import AppendWriter
from miniet.raft import (
    ConfState,
    MemoryStorage,
    Message,
    MessageType,
    RaftConfig,
    RawNode,
    Snapshot,
)
from miniet.server.peers.outgoing import OutgoingStream
from tests.support.booked import growth, share

pytestmark = pytest.mark.traced

INFLIGHT_MAX = 64
"""Messages on their way to a follower; a server allows 512, as etcd does."""
LOG_ENTRIES = 50
VALUE_BYTES = 1_000

# An Entry, its bytes object and a list slot; for a message its object and lists, too.
ENTRY_OVERHEAD_BYTES_MAX = 600

LEADER, FOLLOWER, STOPPED = 1, 2, 3


class Leader:
    """A leader; nobody reads its stream to the follower that has stopped."""

    def __init__(self) -> None:
        self._storage = MemoryStorage()
        voters = ConfState(voters=(LEADER, FOLLOWER, STOPPED))
        self._storage.apply_snapshot(Snapshot(1, 1, voters))
        config = RaftConfig(
            LEADER, random.Random(1), applied=1, inflight_messages_max=INFLIGHT_MAX
        )
        self.node = RawNode(config, self._storage)
        self.stream = OutgoingStream(AppendWriter(), lambda stream: None)
        self._runs = {FOLLOWER, STOPPED}
        self.node.campaign()
        self._work()
        self._runs = {FOLLOWER}

    def put(self, count: int) -> None:
        """Propose values one by one, and keep the last entries only."""
        for _ in range(count):
            self.node.propose(random.randbytes(VALUE_BYTES))
            self._work()
            applied = self.node.statistics().applied
            if applied - self._storage.first_index() >= 2 * LOG_ENTRIES:
                self._storage.create_snapshot(applied, None, b"")
                self._storage.compact(applied - LOG_ENTRIES)

    def _work(self) -> None:
        while self.node.has_ready():
            ready = self.node.ready()
            if ready.hard_state is not None:
                self._storage.set_hard_state(ready.hard_state)
            self._storage.append(ready.entries)
            self.node.advance()
            for message in ready.messages:
                if message.to in self._runs:
                    self._answer(message)
                elif message.type == MessageType.APP:
                    assert self.stream.send(message)

    def _answer(self, message: Message) -> None:
        """Step what the receiver of a message answers."""
        kind = {
            MessageType.VOTE: MessageType.VOTE_RESP,
            MessageType.APP: MessageType.APP_RESP,
        }[message.type]
        index = message.index + len(message.entries)
        self.node.step(
            Message(kind, LEADER, message.to, term=message.term, index=index)
        )


def test_messages_to_a_stopped_follower_are_bounded_and_counted() -> None:
    leader = Leader()
    found = growth(lambda: leader.put(2 * INFLIGHT_MAX))
    held = leader.node.statistics()
    assert held.inflight_message_count == INFLIGHT_MAX
    # Each may be followed by one without entries, which has the commit index.
    assert INFLIGHT_MAX <= leader.stream.queued_count <= 2 * INFLIGHT_MAX
    assert held.inflight_payload_bytes == INFLIGHT_MAX * VALUE_BYTES
    kept_count = INFLIGHT_MAX + held.storage.entry_count
    raft_bytes = found.bytes_by_component[Component.RAFT]
    overhead_bytes = raft_bytes - kept_count * VALUE_BYTES
    assert 0 < overhead_bytes < kept_count * ENTRY_OVERHEAD_BYTES_MAX
    assert share(found, Component.RAFT) > 0.95


def test_leader_memory_stays_bounded_while_a_follower_is_down() -> None:
    leader = Leader()
    leader.put(2 * INFLIGHT_MAX)
    found = growth(lambda: leader.put(4 * LOG_ENTRIES))
    # All that is new is the log, which has the last entries.
    entry_bytes_max = VALUE_BYTES + ENTRY_OVERHEAD_BYTES_MAX
    assert found.total_bytes < 2 * LOG_ENTRIES * entry_bytes_max
