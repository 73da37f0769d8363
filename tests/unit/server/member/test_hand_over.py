"""How long a stopping leader waits for its successor, on a simulated clock."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from miniet.engine.errors import NotLeaderError
from miniet.engine.quorum_checks import QuorumChecks
from miniet.server.member import cluster_member

pytestmark = pytest.mark.patching  # compiled classes reject a mock as an argument


class Leader:
    """Member 1 of five. Its transfer makes no progress, except through `on_poll`."""

    def __init__(self):
        self.now_s, self.connected = 0.0, {2: 0.0, 3: 0.0}
        self.on_poll = lambda: None
        engine = self.engine = Mock(term=1, leader_id=1, is_leader=True)
        engine.config.election_timeout_s, engine.config.request_timeout_s = 1, 7
        engine.membership.voters = [SimpleNamespace(member_id=n) for n in range(1, 6)]
        engine.quorum_checks = QuorumChecks(engine.membership, Mock(), 1)

    async def sleep(self, seconds):
        self.now_s += seconds
        self.on_poll()

    def stop(self):
        """Return the seconds that the handover took."""
        driver = Mock(engine=self.engine, failed=False, was_removed=False)
        member = cluster_member.ClusterMember(driver, Mock(), Mock(), is_durable=False)
        network = SimpleNamespace(active_since_s=self.connected.get)
        member._network = self.engine.quorum_checks.connections = network
        asyncio.run(member.hand_over(heartbeat_s=0))
        return round(self.now_s, 1)


@pytest.fixture
def leader(monkeypatch):
    leader = Leader()
    monkeypatch.setattr(cluster_member, "monotonic", lambda: leader.now_s)
    monkeypatch.setattr(cluster_member, "sleep", leader.sleep)
    return leader


@pytest.mark.parametrize(("election_s", "stop_s"), [(0.8, 0.8), (100, 1)])
def test_stopping_leader_waits_at_most_one_election_timeout(leader, election_s, stop_s):
    def elect():
        winner = 2 if leader.now_s >= election_s else 0
        leader.engine.configure_mock(term=2, is_leader=False, leader_id=winner)
        leader.engine.raft_status().transferee = 0

    leader.on_poll = elect
    assert leader.stop() == stop_s


def test_no_transfer_begins_without_a_quorum(leader):
    del leader.connected[3]
    assert leader.stop() == 0
    leader.engine.peers.transfer_leader.assert_not_called()


def test_stopping_leader_does_not_wait_for_a_successor_once_quorum_is_lost(leader):
    leader.on_poll = lambda: leader.connected.pop(3, None)
    assert leader.stop() == 0
    leader.engine.peers.transfer_leader.assert_called_once_with(2)


def test_stop_continues_if_raft_has_just_stepped_down(leader):
    leader.engine.peers.transfer_leader.side_effect = NotLeaderError
    assert leader.stop() == 0
