"""MemberAdd is refused unless enough voters are connected."""

from contextlib import nullcontext

import pytest

from miniet.clock import ManualClock
from miniet.engine.errors import UnhealthyError
from miniet.engine.membership import Member, Membership
from miniet.engine.quorum_checks import HEALTHY_S, QuorumChecks
from miniet.releases import release_of
from tests.support.memory_backend import MemoryBackend


class FirstConnected:
    def __init__(self, count, since_s):
        self._count, self._since_s = count, since_s

    def active_since_s(self, member_id):
        return self._since_s if member_id <= self._count else None


@pytest.mark.parametrize("is_learner", [False, True])
@pytest.mark.parametrize(
    ("version", "size", "connected", "is_accepted"),
    [
        ("3.6.11", 4, 3, True),
        ("3.5.30", 4, 3, True),
        ("3.7.0", 5, 4, True),
        ("3.6.10", 4, 3, False),
        ("3.4", 4, 3, False),
        ("3.4", 4, 4, True),
        ("3.6", 3, 2, False),
        ("3.6", 5, 3, False),
        ("3.6", 1, 1, True),
    ],
)
def test_member_add_requires_enough_connected_voters(
    version, size, connected, is_accepted, is_learner
):
    clock, membership = ManualClock(), Membership(MemoryBackend(), 1)
    for number in range(1, size + 1):
        membership.save(Member(number, (f"http://m{number}:2380",), f"m{number}"))
    checks = QuorumChecks(membership, clock, 1)
    checks.connections = FirstConnected(connected, clock.monotonic_s())
    clock.advance(HEALTHY_S)
    with nullcontext() if is_accepted else pytest.raises(UnhealthyError):
        checks.check_addition(is_learner=is_learner, release=release_of(version))
