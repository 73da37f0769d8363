"""The life of a lease as a table, and a real lessor held against it.

A lease stores no state: whether it runs or has expired follows from the clock and from
who is primary. So the table stands here, and not in the product.
"""

from collections.abc import Callable
from enum import Enum
from itertools import product

import pytest

from miniet.errors import RequestError
from miniet.lease import LeaseExpiredError, LeaseNotFoundError, NotPrimaryError
from miniet.lease.errors import LeaseExistsError
from tests.support.invariants import check_invariants
from tests.unit.lease.support import Bench

LEASE, TTL_S = 7, 10


class State(Enum):
    """Where a lease stands."""

    ABSENT = "never granted, or revoked; this member is primary"
    STOPPED = "no time runs: this member is not primary"
    RUNNING = "has time left"
    EXPIRED = "waits for its revocation"


ABSENT, STOPPED, RUNNING, EXPIRED = State

INPUTS: dict[str, Callable[[Bench], object]] = {
    "grant": lambda bench: bench.lessor.grant(LEASE, TTL_S),
    "revoke": lambda bench: bench.lessor.revoke(LEASE),
    "renew": lambda bench: bench.lessor.renew(LEASE),
    "attach": lambda bench: bench.keys.put(b"k", LEASE),
    "checkpoint": lambda bench: bench.lessor.checkpoint(LEASE, 5),
    "promote": lambda bench: bench.lessor.promote(0.0),
    "demote": lambda bench: bench.lessor.demote(),
    "time passes": lambda bench: bench.clock.advance(TTL_S),
}

# What follows in the states ABSENT, STOPPED, RUNNING and EXPIRED.
TABLE: dict[str, tuple[State | type[RequestError], ...]] = {
    "grant": (RUNNING, LeaseExistsError, LeaseExistsError, LeaseExistsError),
    "revoke": (LeaseNotFoundError, ABSENT, ABSENT, ABSENT),
    "renew": (LeaseNotFoundError, NotPrimaryError, RUNNING, LeaseExpiredError),
    "attach": (LeaseNotFoundError, STOPPED, RUNNING, EXPIRED),
    "checkpoint": (ABSENT, STOPPED, RUNNING, EXPIRED),
    "promote": (ABSENT, RUNNING, RUNNING, RUNNING),
    "demote": (ABSENT, STOPPED, STOPPED, STOPPED),
    "time passes": (ABSENT, STOPPED, EXPIRED, EXPIRED),
}


def bench_in(state: State) -> Bench:
    bench = Bench(primary=state is not STOPPED)
    if state is not ABSENT:
        bench.lessor.grant(LEASE, TTL_S)
    if state is EXPIRED:
        bench.clock.advance(TTL_S)
    return bench


def state_of(bench: Bench) -> State:
    lease = bench.lessor.lookup(LEASE)
    if lease is None:
        return ABSENT
    if not bench.lessor.is_primary:
        return STOPPED
    is_due = bench.lessor.take_expired() == [LEASE]
    assert is_due is lease.has_expired(bench.clock.monotonic_s())
    return EXPIRED if is_due else RUNNING


@pytest.mark.parametrize(("state", "name"), list(product(State, INPUTS)))
def test_lessor_matches_the_lease_state_transition_table(
    state: State, name: str
) -> None:
    bench = bench_in(state)
    expected = TABLE[name][list(State).index(state)]
    if isinstance(expected, State):
        INPUTS[name](bench)
        assert state_of(bench) is expected
    else:
        with pytest.raises(expected):
            INPUTS[name](bench)
        assert state_of(bench) is state
    check_invariants(bench.lessor)
