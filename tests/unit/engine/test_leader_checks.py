"""A leader asks a quorum whether it is still the leader."""

import pytest

from miniet.engine.errors import RequestTimeoutError, StoppedError
from miniet.lease import NotPrimaryError
from tests.support.engine_cluster import EngineCluster
from tests.support.engine_rig import EngineRig


@pytest.fixture
def cluster():
    return EngineCluster().serve()


def confirm(rig):
    answers = []
    rig.engine.confirm_leadership(answers.append)
    return answers


def test_concurrent_checks_share_a_heartbeat_round_and_append_no_entry(cluster):
    cluster.settle()
    leader = cluster.rigs[cluster.leader_id]
    index = leader.engine.raft_storage.last_index()
    checks = [confirm(leader) for _ in range(100)]
    leader.turn()
    assert (len(leader.outbox), checks) == (2, [[]] * 100)
    cluster.tick()
    assert checks == [[None]] * 100
    assert leader.engine.raft_storage.last_index() == index


def test_leader_check_succeeds_on_a_later_heartbeat_if_its_messages_are_lost(cluster):
    leader = cluster.rigs[cluster.leader_id]
    answers = confirm(leader)
    leader.turn()
    leader.outbox.clear()
    assert cluster.ask(lambda: answers) is None


def test_a_leader_without_a_quorum_is_not_confirmed(cluster):
    leader = cluster.rigs[cluster.leader_id]
    cluster.cut_off = {cluster.leader_id}
    assert isinstance(cluster.ask(lambda: confirm(leader)), NotPrimaryError)


def test_pending_check_fails_on_timeout_and_on_stop(cluster):
    leader = cluster.rigs[cluster.leader_id]
    first = confirm(leader)
    cluster.clock.advance(leader.engine.config.request_timeout_s)
    second = confirm(leader)
    leader.engine.tick()
    leader.engine.stop()
    assert list(map(type, first + second)) == [RequestTimeoutError, StoppedError]


def test_follower_cannot_confirm_leadership_or_renew_an_unknown_lease(
    cluster,
):
    follower = next(rig for rig in cluster.rigs.values() if not rig.engine.is_leader)
    answers = confirm(follower) + follower.renew(404)
    assert list(map(type, answers)) == [NotPrimaryError, NotPrimaryError]


def test_single_voter_confirms_leadership_immediately():
    assert confirm(EngineRig().started()) == [None]
