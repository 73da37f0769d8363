"""Three engines that follow one log: what each of them serves, and what it leaves."""

import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from miniet.common.schema import MEMBERS_BUCKET
from miniet.engine.conf_changes import (
    addition_of_member,
    promotion_of_member,
    removal_of_member,
)
from miniet.engine.errors import (
    LeaderChangedError,
    NotLeaderError,
    PeerUrlExistsError,
    TooManyLearnersError,
)
from miniet.engine.membership import Member
from miniet.engine.request_codec import read_put
from miniet.engine.requests import RequestKind
from miniet.engine.results import DoneResult, PutResult
from miniet.engine.waiters import ignore
from miniet.pb import rpc_pb2
from miniet.raft import ConfChange, Message
from tests.support.engine_cluster import EngineCluster, member
from tests.support.stores import pairs


def put(cluster: EngineCluster, member_id: int, key: bytes) -> object:
    request = rpc_pb2.PutRequest(key=key, value=b"v")
    rig = cluster.rigs[member_id]
    return cluster.ask(lambda: rig.ask(RequestKind.PUT, request))


def follower_of(cluster: EngineCluster) -> int:
    return next(each for each in cluster.rigs if each != cluster.leader_id)


def test_a_new_cluster_elects_a_leader_and_every_member_serves() -> None:
    cluster = EngineCluster().serve()
    cluster.run_until(
        lambda: all(m.name for m in cluster.rigs[1].engine.membership.members)
    )
    state = cluster.settle()
    assert [member.name for member in state["members"]] == ["m1", "m2", "m3"]


def test_put_returns_its_result_on_both_leader_and_follower() -> None:
    cluster = EngineCluster().serve()
    assert put(cluster, cluster.leader_id, b"a") == PutResult(2)
    assert put(cluster, follower_of(cluster), b"b") == PutResult(3)
    assert cluster.settle()["revision"] == 3


def test_a_read_at_a_follower_sees_what_the_leader_acknowledged() -> None:
    cluster = EngineCluster().serve()
    reader = cluster.rigs[follower_of(cluster)]
    for number in range(10):
        put(cluster, cluster.leader_id, b"k%d" % number)
        assert cluster.ask(reader.read) is None
        assert pairs(reader.engine.store)[b"k%d" % number] == b"v"


def test_new_leader_accepts_writes_after_the_old_leader_stops() -> None:
    cluster = EngineCluster().serve()
    first = cluster.leader_id
    put(cluster, first, b"a")
    cluster.stop(first)
    cluster.run_until(lambda: cluster.leader_id)
    assert put(cluster, cluster.leader_id, b"b") == PutResult(3)
    cluster.restart(first)
    cluster.serve()
    assert cluster.settle()["revision"] == 3


def test_deposed_leader_frees_the_requests_whose_log_entries_were_overwritten() -> None:
    cluster = EngineCluster().serve()
    first = cluster.leader_id
    engine = cluster.rigs[first].engine
    cluster.cut_off.add(first)
    body, request = read_put(rpc_pb2.PutRequest(key=b"lost").SerializeToString())
    references = sys.getrefcount(request)
    engine.propose(RequestKind.PUT, body, ignore, request)
    cluster.run_until(lambda: cluster.leader_id not in (0, first))
    cluster.cut_off.clear()
    assert cluster.settle()["revision"] == 1
    assert sys.getrefcount(request) == references


def test_pending_read_fails_when_the_leader_changes() -> None:
    cluster = EngineCluster().serve()
    first = cluster.leader_id
    reader = cluster.rigs[follower_of(cluster)]
    cluster.cut_off.add(first)
    answers = reader.read()
    cluster.run_until(lambda: answers)
    assert [type(answer) for answer in answers] == [LeaderChangedError]


def test_members_agree_after_loss_and_reordering() -> None:
    for seed in range(5):
        cluster = EngineCluster(seed=seed, loss=0.1, late=0.2).serve()
        answers = [
            put(cluster, 1 + number % 3, b"k%d" % (number % 5)) for number in range(20)
        ]
        cluster.loss = cluster.late = 0
        # A proposal may be lost on its way to the leader, and then times out.
        done = [answer.revision for answer in answers if isinstance(answer, PutResult)]
        assert done == sorted(set(done))
        assert cluster.settle()["revision"] >= done[-1]


def test_member_that_is_far_behind_catches_up_from_a_snapshot() -> None:
    cluster = EngineCluster(snapshot_count=20, catchup_entries=5).serve()
    away = follower_of(cluster)
    cluster.stop(away)
    for number in range(50):
        put(cluster, cluster.leader_id, b"k%d" % (number % 7))
    rig = cluster.restart(away)
    cluster.run_until(lambda: rig.engine.store.current_revision == 51)
    cluster.settle()
    assert put(cluster, away, b"again") == PutResult(52)
    again = cluster.settle()
    cluster.stop(away)
    cluster.restart(away)
    assert cluster.serve().settle() == again


class EarlySnapshots(EngineCluster):
    """Sends databases that are newer than the index of their snapshot.

    An etcd may do so soon after its restart.
    """

    def _send(self, message: Message, database: Any) -> None:
        if message.snapshot is not None:
            index = message.snapshot.index - 3
            message.snapshot = replace(message.snapshot, index=index)
        super()._send(message, database)


def test_entries_included_in_a_received_snapshot_are_not_reapplied() -> None:
    cluster = EarlySnapshots(snapshot_count=20, catchup_entries=5).serve()
    away = follower_of(cluster)
    cluster.stop(away)
    for _ in range(50):
        put(cluster, cluster.leader_id, b"k")
    cluster.restart(away)
    assert cluster.settle()["revision"] == 51


# ---- membership


def change(cluster: EngineCluster, make: Callable[[int], ConfChange]) -> object:
    rig = cluster.rigs[cluster.leader_id]
    proposed = make(rig.engine.request_ids.next())
    answers: list[object] = []
    rig.engine.propose_conf_change(proposed, answers.append)
    cluster.run_until(lambda: answers)
    return answers[0]


def test_learner_catches_up_and_can_be_promoted_and_removed() -> None:
    cluster = EngineCluster().serve()
    put(cluster, 1, b"a")
    learner = Member(4, ("http://m4:2380",), is_learner=True)
    assert change(cluster, lambda i: addition_of_member(i, learner)) == DoneResult()
    rig = cluster.add(replace(member(4), is_learner=True), joins=True)
    cluster.serve()
    assert cluster.settle()["revision"] == 2
    leader = cluster.rigs[cluster.leader_id].engine
    leader.peers.check_learner(4)
    assert change(cluster, lambda i: promotion_of_member(i, 4)) == DoneResult()
    members = cluster.settle()["members"]
    assert [each.is_learner for each in members] == [False] * 4
    assert change(cluster, lambda i: removal_of_member(i, 4)) == DoneResult()
    cluster.run_until(lambda: 4 in rig.engine.membership.removed)
    cluster.stop(4)
    assert len(cluster.settle()["members"]) == 3


def test_leader_that_removed_itself_rejects_learner_promotion() -> None:
    cluster = EngineCluster().serve()
    leader_id = cluster.leader_id
    engine = cluster.rigs[leader_id].engine
    learner = Member(4, ("http://m4:2380",), is_learner=True)
    change(cluster, lambda i: addition_of_member(i, learner))
    change(cluster, lambda i: removal_of_member(i, leader_id))
    with pytest.raises(NotLeaderError):
        engine.peers.check_learner(4)


def test_new_learner_serves_promptly_if_its_attributes_arrive_in_a_snapshot() -> None:
    cluster = EngineCluster(snapshot_count=20, catchup_entries=5).serve()
    for number in range(50):
        put(cluster, cluster.leader_id, b"k%d" % number)
    learner = Member(4, ("http://m4:2380",), is_learner=True)
    change(cluster, lambda i: addition_of_member(i, learner))
    rig = cluster.add(replace(member(4), is_learner=True), joins=True)
    cluster.run_until(lambda: rig.engine.is_serving, ticks_max=20)


def test_rejected_member_add_stays_rejected_after_a_restart() -> None:
    cluster = EngineCluster().serve()
    twin = Member(5, cluster.rigs[1].engine.membership.members[0].peer_urls)
    answer = change(cluster, lambda i: addition_of_member(i, twin))
    assert isinstance(answer, PeerUrlExistsError)
    before = cluster.settle()
    for rig in cluster.rigs.values():
        rig.backend.commit()
    for member_id in (1, 2, 3):
        cluster.stop(member_id)
    for member_id in (1, 2, 3):
        cluster.restart(member_id)
    assert cluster.serve().settle() == before
    for rig in cluster.rigs.values():
        assert rig.engine._raft.status().conf_state.voters == (1, 2, 3)


def test_second_learner_is_rejected() -> None:
    cluster = EngineCluster().serve()
    answers = [
        change(
            cluster,
            lambda i, n=number: addition_of_member(  # type: ignore[misc]
                i, Member(n, (f"http://m{n}:1",), is_learner=True)
            ),
        )
        for number in (4, 5)
    ]
    assert answers[0] == DoneResult()
    assert isinstance(answers[1], TooManyLearnersError)


# ---- leases


def test_leases_expire_only_on_the_leader() -> None:
    cluster = EngineCluster().serve()
    grant = rpc_pb2.LeaseGrantRequest(ID=7, TTL=2)
    rig = cluster.rigs[follower_of(cluster)]
    cluster.ask(lambda: rig.ask(RequestKind.LEASE_GRANT, grant))
    request = rpc_pb2.PutRequest(key=b"leased", lease=7)
    cluster.ask(lambda: rig.ask(RequestKind.PUT, request))
    cluster.settle()
    cluster.clock.advance(3)
    for member_id, each in cluster.rigs.items():
        expired = each.engine.lessor.take_expired()
        assert expired == ([7] if member_id == cluster.leader_id else [])


def with_promoted_member(**config):
    """Return a cluster whose backends call voter 4 a learner, as etcd 3.5.19 does."""
    cluster = EngineCluster(**config).serve()
    learner = Member(4, ("http://m4:2380",), is_learner=True)
    change(cluster, lambda i: addition_of_member(i, learner))
    cluster.add(replace(member(4), is_learner=True), joins=True)
    cluster.serve().settle()
    change(cluster, lambda i: promotion_of_member(i, 4))
    cluster.settle()
    for rig in cluster.rigs.values():
        membership = rig.engine.membership
        stale = replace(membership.get(4), is_learner=True)
        rig.backend.batch_tx.put(MEMBERS_BUCKET, b"4", stale.to_json())
        rig.backend.commit()
    return cluster


@pytest.mark.parametrize("source", ["log", "own_snapshot", "leader_snapshot"])
def test_restarted_member_recovers_a_learner_promotion_missing_from_its_backend(source):
    cluster = with_promoted_member(snapshot_count=30, catchup_entries=5)
    restarted = follower_of(cluster)
    if source == "leader_snapshot":
        cluster.stop(restarted)
    for _ in range(0 if source == "log" else 70):
        put(cluster, cluster.leader_id, b"k")
    if source != "leader_snapshot":
        cluster.stop(restarted)

    engine = cluster.restart(restarted).engine
    cluster.serve()

    assert [each.member_id for each in engine.membership.voters] == [1, 2, 3, 4]


def test_learner_stays_a_learner_on_restart_if_adding_it_as_a_voter_was_rejected():
    cluster = EngineCluster().serve()
    voter = Member(4, ("http://m4:2380",))
    change(cluster, lambda i: addition_of_member(i, replace(voter, is_learner=True)))
    change(cluster, lambda i: addition_of_member(i, voter))
    put(cluster, cluster.leader_id, b"k")  # so that the next commit saves the index
    cluster.settle()
    restarted = follower_of(cluster)
    cluster.rigs[restarted].backend.commit()
    cluster.stop(restarted)

    engine = cluster.restart(restarted).engine
    cluster.serve()

    assert engine._raft.status().conf_state.learners == (4,)
    assert engine.membership.get(4).is_learner
