import pytest

from miniet.engine.errors import StoppedError
from miniet.engine.requests import AlarmAction, AlarmType
from miniet.lease import NotPrimaryError
from tests.support.engine_rig import EngineRig
from tests.support.stores import pairs


@pytest.fixture
def rig() -> EngineRig:
    rig = EngineRig().started()
    rig.grant(1, 10)
    return rig


def expire(rig: EngineRig) -> None:
    rig.engine.step_leases()
    rig.run()


def test_renewal_responds_immediately_without_a_raft_entry(rig: EngineRig) -> None:
    rig.clock.advance(9)
    applied_index = rig.engine.applied_index
    assert rig.renew(1) == [10]
    assert rig.engine.lessor.time_to_live(1, keys=False) == (10, 10, [])
    assert rig.engine.applied_index == applied_index
    assert not rig.turn()


def test_renewal_of_an_unknown_lease_returns_ttl_zero(rig: EngineRig) -> None:
    assert rig.renew(2) == [0]


def test_renewal_of_an_expired_lease_waits_until_its_keys_are_deleted(
    rig: EngineRig,
) -> None:
    rig.put(b"k", lease=1)
    rig.clock.advance(10)
    answers = [rig.renew(1), rig.renew(1)]
    rig.run()
    assert answers == [[], []]
    assert pairs(rig.engine.store) == {b"k": b"v"}
    expire(rig)
    assert answers == [[0], [0]]
    assert pairs(rig.engine.store) == {}


def test_client_revoke_completes_a_pending_renewal_with_ttl_zero(
    rig: EngineRig,
) -> None:
    rig.clock.advance(10)
    answer = rig.renew(1)
    rig.revoke(1)
    assert answer == [0]


def test_renewal_keeps_waiting_when_the_revoke_is_rejected(rig: EngineRig) -> None:
    rig.alarm(AlarmAction.ACTIVATE, AlarmType.CORRUPT)
    rig.clock.advance(10)
    answer = rig.renew(1)
    expire(rig)
    assert answer == []
    rig.alarm(AlarmAction.DEACTIVATE, AlarmType.CORRUPT)
    rig.clock.advance(7)
    expire(rig)
    assert answer == [0]


def test_checkpointed_lease_is_renewed_to_its_full_ttl() -> None:
    rig = EngineRig(lease_checkpoints=True).started()
    rig.grant(1, 1000)
    rig.clock.advance(300)
    expire(rig)
    answer = rig.renew(1)
    assert answer == []
    rig.run()
    assert answer == [1000]
    assert rig.engine.lessor.time_to_live(1, keys=False) == (1000, 1000, [])


def test_stop_fails_a_renewal_that_waits_for_a_checkpoint() -> None:
    rig = EngineRig(lease_checkpoints=True).started()
    rig.grant(1, 1000)
    rig.clock.advance(300)
    expire(rig)
    answer = rig.renew(1)
    rig.engine.stop()
    assert [type(each) for each in answer] == [StoppedError]


def test_renewal_on_a_non_leader_fails_with_not_primary(rig: EngineRig) -> None:
    [answer] = rig.restarted(crash=False).renew(1)
    assert isinstance(answer, NotPrimaryError)


def test_stop_fails_pending_renewals(rig: EngineRig) -> None:
    rig.clock.advance(10)
    answer = rig.renew(1)
    rig.engine.stop()
    assert [type(each) for each in answer] == [StoppedError]


def test_reset_completes_pending_renewals_with_ttl_zero(rig: EngineRig) -> None:
    rig.clock.advance(10)
    answer = rig.renew(1)
    rig.engine.reset()
    assert answer == [0]
