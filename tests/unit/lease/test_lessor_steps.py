"""Work over all leases runs in steps, and a demotion may come between any two."""

from math import inf

import pytest

from miniet.clock import ManualClock
from miniet.common.steps import Work, finish
from miniet.engine.lease_store import BackendLeaseStore
from miniet.lease import Lessor
from tests.support.invariants import check_invariants
from tests.support.memory_backend import MemoryBackend
from tests.support.small_steps import small_steps

COUNT, STEP = 40, 4


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def lessor(clock):
    lessor = Lessor(clock, BackendLeaseStore(MemoryBackend()))
    for lease_id in range(1, COUNT + 1):
        lessor.grant(lease_id, 100 - lease_id)
    with small_steps(STEP):
        yield lessor


def run(steps, lessor):
    """Return the result of steps; check that none of them did most of the work."""
    work, count = Work(steps), 1
    while not work.step():
        check_invariants(lessor)
        count += 1
    assert count >= COUNT // STEP - 1
    return work.result


def test_lessor_reaches_every_lease_when_it_works_incrementally(lessor):
    run(lessor.promote_steps(1.0), lessor)
    leases = run(lessor.leases_steps(), lessor)
    assert [lease.id for lease in leases] == list(range(COUNT, 0, -1))
    lessor.demote()
    run(lessor.stop_timers_steps(), lessor)
    assert {lease.expiry_s for lease in leases} == {inf}
    assert lessor.statistics().heap_element_count == 0


def test_incremental_restore_reloads_every_lease(lessor):
    before = [(lease.id, lease.ttl_s) for lease in lessor.leases()]
    run(lessor.restore_steps(), lessor)
    assert [(lease.id, lease.ttl_s) for lease in lessor.leases()] == before


def test_expired_lease_is_found_behind_many_revoked_leases(lessor, clock):
    lessor.promote(0)
    for lease_id in range(2, COUNT + 1):
        lessor.revoke(lease_id)
    clock.advance(100)
    assert run(lessor.take_expired_steps(), lessor) == [1]


def test_demoting_the_lessor_at_any_point_of_a_promotion_cancels_the_promotion(
    lessor, clock
):
    for steps_before in range(1, 1000):
        work = Work(lessor.promote_steps(0))
        if any(work.step() for _ in range(steps_before)):
            break
        lessor.demote()
        while not work.step():
            pass
        clock.advance(100)
        assert (lessor.is_primary, lessor.take_expired()) == (False, [])
        finish(lessor.stop_timers_steps())
        check_invariants(lessor)
    assert lessor.is_primary
    assert steps_before > COUNT // STEP
