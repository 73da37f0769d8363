"""Lease counts that exceed the step size, a batch size or the revocation rate."""

from contextlib import contextmanager
from math import inf

from hypothesis import example, given
from hypothesis import strategies as st

from miniet.common.steps import finish
from miniet.lease.lessor import CHECKPOINT_BATCH
from miniet.lease.promotion import REVOKE_RATE
from miniet.testing.api import Grant, Revoke
from tests.property.machines import effort
from tests.property.shortcuts.histories import HISTORIES, History
from tests.property.shortcuts.member import open_member

COUNTS = st.integers(4, 40)
EXTEND_S = 1.5
RETRY_S = 7.0


@contextmanager
def member_with_leases(history, count):
    """Yield a follower with `count` leases. Most have nearly the same time left."""
    with open_member(history) as member:
        member.apply_history()
        rng = member.rng
        for lease_id in rng.sample(range(10, 10_000), count - len(member.model.leases)):
            [left_s] = rng.choices([400, 401, 402, 500], weights=[85, 8, 4, 3])
            has_checkpoint = rng.random() < 0.2
            member.apply(Grant(lease_id, 900 if has_checkpoint else left_s))
            # A renewal resets the checkpoint to 0.
            checkpoints = [left_s] if has_checkpoint else rng.choice([[], [100, 0]])
            for remaining_s in checkpoints:
                member.lessor.checkpoint(lease_id, remaining_s)
                member.model.checkpoint(lease_id, remaining_s)
        yield member


def promote(member):
    """Promote the lessor and the model.

    Spread out the expiry times in the model, as etcd's `lessor.Promote` does.
    """
    member.lessor.promote(EXTEND_S)
    member.model.promote(EXTEND_S)
    leases = sorted(member.model.leases.values(), key=lambda lease: lease.expiry_s)
    if len(leases) < 1000:
        return
    base_s, count = leases[0].expiry_s, 0
    end_s = base_s + 1
    for lease in leases:
        count += 1
        if lease.expiry_s > end_s:
            base_s, end_s, count = lease.expiry_s, lease.expiry_s + 1, 1
        elif count > 750:
            delay_s = count / 750 - (lease.expiry_s - base_s)
            end_s = base_s + delay_s
            lease.expiry_s += delay_s


def advance(member, seconds):
    member.clock.advance(seconds)
    member.model.now_s = member.clock.monotonic_s()


def revoke_some(member):
    """Revoke a few leases, whose elements stay in the heaps."""
    member.apply(*map(Revoke, member.rng.sample(list(member.model.leases), 3)))


def check_leases(member):
    leases = member.lessor.leases()
    assert {
        each.id: (each.ttl_s, each.remaining_ttl_s, each.expiry_s) for each in leases
    } == {
        lease_id: (each.ttl_s, each.remaining_ttl_s, each.expiry_s or inf)
        for lease_id, each in member.model.leases.items()
    }
    assert [each.expiry_s for each in leases] == sorted(
        each.expiry_s or inf for each in member.model.leases.values()
    )
    member.check()


def take_all(take, batch_size):
    """Call `take` until it returns nothing, and concatenate the batches.

    Every batch but the last must have exactly `batch_size` items.
    """
    batches = list(iter(take, []))
    assert all(len(batch) == batch_size for batch in batches[:-1])
    assert all(len(batch) <= batch_size for batch in batches)
    return [item for batch in batches for item in batch]


@effort(2)
@given(HISTORIES, COUNTS)
@example(History(), REVOKE_RATE - 1)
@example(History(step_items=64), REVOKE_RATE)
def test_lessor_promotion_and_demotion_match_the_model(history, count):
    """Shortcuts:

    lease/promotion (REVOKE_RATE): expiries are postponed.
    lease/lessor (step size): leases are sorted by merging.
    lease/lessor (step size): a demotion stops the remaining timers in later steps.
    lease/lessor (step size): leases are loaded in batches.
    """
    with member_with_leases(history, count) as member:
        lessor = member.lessor
        promote(member)
        check_leases(member)
        revoke_some(member)
        advance(member, 10)
        lessor.demote()  # stops only as many timers as fit in one step
        promote(member)
        check_leases(member)
        assert lessor.statistics().heap_element_count == len(member.model.leases)

        lessor.demote()
        advance(member, 4000)
        assert lessor.take_expired() == lessor.take_checkpoints() == []
        finish(lessor.stop_timers_steps())
        member.model.demote()
        check_leases(member)
        member.restart(bulk=False)
        check_leases(member)


@effort(2)
@given(HISTORIES, COUNTS)
@example(History(), CHECKPOINT_BATCH + 10)
def test_each_due_lease_is_expired_or_checkpointed_in_exactly_one_batch(history, count):
    """Shortcuts:

    lease/lessor (CHECKPOINT_BATCH): checkpoints in several batches.
    lease/lessor (REVOKE_RATE / 2): expiries in several batches.
    """
    with member_with_leases(history, count) as member:
        lessor, model = member.lessor, member.model
        promote(member)
        revoke_some(member)
        advance(member, 300)
        assert sorted(take_all(lessor.take_checkpoints, CHECKPOINT_BATCH)) == [
            (lease_id, model.checkpoint_rest_s(lease_id))
            for lease_id in sorted(model.leases)
        ]

        advance(member, 150)
        expired = take_all(lessor.take_expired, REVOKE_RATE // 2)
        assert sorted(expired) == sorted(model.expired())
        assert expired == sorted(expired, key=model.remaining_s)
        advance(member, RETRY_S)
        again = take_all(lessor.take_expired, REVOKE_RATE // 2)
        assert sorted(again) == sorted(expired)
        check_leases(member)
