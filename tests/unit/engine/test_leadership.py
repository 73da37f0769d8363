"""What begins with leadership: serving, the time of leases, the member's own news."""

import pytest

from miniet.engine.conf_changes import update_of_member
from miniet.engine.errors import StoppedError
from miniet.engine.requests import RequestKind
from miniet.lease import NotPrimaryError
from miniet.pb import rpc_pb2
from tests.support.engine_rig import MEMBER, EngineRig
from tests.support.stores import ETCD_3_4


def test_new_member_serves_after_publishing_its_attributes() -> None:
    rig = EngineRig()
    rig.engine.campaign_soon()
    while rig.turn():
        known = rig.engine.membership.get(MEMBER.member_id)
        assert rig.engine.is_serving == (known == MEMBER)
    assert rig.engine.is_serving
    assert rig.engine.membership.cluster_version == ETCD_3_4.cluster_version


def test_a_member_leads_only_after_a_campaign() -> None:
    rig = EngineRig()
    rig.run()
    assert (rig.engine.is_leader, rig.engine.leader_id) == (False, 0)
    rig.started()
    assert (rig.engine.is_leader, rig.engine.leader_id) == (True, MEMBER.member_id)
    assert rig.engine.statistics().leader_changes_total == 1


def test_election_timeout_elects_a_leader_without_an_explicit_campaign() -> None:
    rig = EngineRig(election_ticks=10)
    rig.run()
    for _ in range(20):
        rig.engine.tick()
        rig.run()
    assert rig.engine.is_serving


def test_leader_serves_only_after_applying_entries_of_earlier_terms() -> None:
    rig = EngineRig().started()
    rig.put(b"a")
    # Acknowledged, but that it is committed was never synced, nor its effect.
    again = rig.restarted()
    assert again.log.hard_state.commit < rig.engine.applied_index
    again.engine.campaign_soon()
    while not again.engine.is_serving:
        assert again.engine.store.current_revision == 1
        assert not again.engine.lessor.is_primary
        assert again.turn()
    assert again.engine.store.current_revision == 2
    assert again.engine.lessor.is_primary


def test_empty_entry_of_an_earlier_term_does_not_promote_the_lessor() -> None:
    rig = EngineRig(election_timeout_s=3.0)
    rig.engine.campaign_soon()
    while rig.engine._raft.statistics().leader_id == 0:
        assert rig.turn()
    # The first leader's empty entry and this grant become durable in one write;
    # that they are committed does not.
    rig.ask(RequestKind.LEASE_GRANT, rpc_pb2.LeaseGrantRequest(ID=1, TTL=60))
    rig.turn()
    again = rig.restarted().started()
    # Granted before the new term began, so it got an election timeout more.
    assert again.engine.lessor.time_to_live(1, keys=False) == (63, 60, [])


def test_unchanged_attributes_are_not_republished_after_a_restart() -> None:
    rig = EngineRig().started()
    applied_index = rig.engine.applied_index
    again = rig.restarted(crash=False).started()
    assert again.engine.applied_index == applied_index + 1


def test_new_leader_resets_leases_to_ttl_plus_election_timeout() -> None:
    rig = EngineRig(election_timeout_s=3.0).started()
    rig.grant(1, 60)
    rig.clock.advance(50)
    again = rig.restarted(crash=False).started()
    assert again.engine.lessor.time_to_live(1, keys=False) == (63, 60, [])


def test_empty_entry_in_the_middle_of_a_term_does_not_extend_leases() -> None:
    rig = EngineRig().started()
    rig.grant(1, 60)
    rig.clock.advance(50)
    changes = [
        update_of_member(rig.engine.request_ids.next(), MEMBER.member_id, (url,))
        for url in ("http://one:2380", "http://two:2380")
    ]
    # Only one conf change at a time: an empty entry takes the second one's place.
    for change in changes:
        rig.engine.propose_conf_change(change, lambda _: None)
    rig.run()
    assert rig.engine.membership.members[0].peer_urls == ("http://one:2380",)
    assert rig.engine.lessor.time_to_live(1, keys=False) == (10, 60, [])


def test_lease_renewal_fails_before_the_member_becomes_leader() -> None:
    rig = EngineRig().started()
    rig.grant(1, 60)
    again = rig.restarted(crash=False)
    [answer] = again.renew(1)
    assert isinstance(answer, NotPrimaryError)


def test_stopped_member_rejects_all_requests() -> None:
    rig = EngineRig().started()
    rig.grant(1, 60)
    rig.engine.stop()
    put = rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k"))
    change = update_of_member(1, MEMBER.member_id, ("http://one:2380",))
    changed: list[object] = []
    rig.engine.propose_conf_change(change, changed.append)
    for [answer] in (put, changed, rig.read(), rig.renew(1)):
        assert isinstance(answer, StoppedError)


@pytest.mark.parametrize("is_in_raft", [False, True])
def test_stop_fails_each_pending_request_exactly_once(is_in_raft: bool) -> None:
    rig = EngineRig().started()
    rig.grant(1, 2)
    rig.clock.advance(5)
    put = rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k"))
    everyone = [put, rig.read(), rig.renew(1)]
    if is_in_raft:
        rig.engine.ready()
    rig.engine.stop()
    assert [[type(each) for each in answers] for answers in everyone] == [
        [StoppedError]
    ] * 3
