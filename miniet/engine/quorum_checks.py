"""`QuorumChecks`: rejects membership changes that could make the cluster lose quorum.

A member is *started* when it has published its name, and *connected* when it was
reachable for the last five seconds.

Source: etcd v3.6.14 server/etcdserver/server.go (mayAddMember, mayRemoveMember),
server/etcdserver/cluster_util.go, api/membership/cluster.go.
"""

from collections.abc import Collection
from typing import Final

from miniet.clock import Clock
from miniet.engine.errors import NotEnoughStartedMembersError, UnhealthyError
from miniet.engine.membership import Member, Membership
from miniet.engine.ports import Connections
from miniet.releases import Release

HEALTHY_S: Final = 5.0


class NoConnections:
    """The connections of a member without a network."""

    def active_since_s(self, member_id: int) -> float | None:
        """Return None: no other member is connected."""
        return None


class QuorumChecks:
    """Checks membership changes before they are proposed.

    connections: to the other members; set it when there is a network.
    """

    def __init__(self, membership: Membership, clock: Clock, own_id: int) -> None:
        self.connections: Connections = NoConnections()
        self._membership = membership
        self._clock = clock
        self._own_id = own_id

    def check_addition(self, *, is_learner: bool, release: Release) -> None:
        """Check that a member may be added.

        Raises:
            NotEnoughStartedMembersError, UnhealthyError
        """
        voters = self._membership.voters
        started = _started_count(voters)
        # A one-member cluster is exempt, or it could never grow.
        is_first = started == len(voters) == 1
        if not is_learner and not is_first and started < _quorum(len(voters) + 1):
            raise NotEnoughStartedMembersError
        since_s = self._clock.monotonic_s() - HEALTHY_S
        needed = len(voters)
        if release.adds_members_with_quorum:
            needed = min(needed, _quorum(len(voters) + 1))
        if self._connected_count(voters, since_s) < needed:
            raise UnhealthyError

    def check_removal(self, member_id: int) -> None:
        """Check that a member may be removed.

        Raises:
            NotEnoughStartedMembersError, UnhealthyError
        """
        member = self._membership.get(member_id)
        if member is not None and member.is_learner:
            return
        voters = self._membership.voters
        others = [each for each in voters if each.member_id != member_id]
        if _started_count(others) < _quorum(len(others)):
            raise NotEnoughStartedMembersError
        is_down = self.connections.active_since_s(member_id) is None
        if member_id != self._own_id and is_down:
            return
        since_s = self._clock.monotonic_s() - HEALTHY_S
        if self._connected_count(voters, since_s) - 1 < 1 + (len(voters) - 1) // 2:
            raise UnhealthyError

    def check_promotion(self) -> None:
        """Check that a learner may become a voter; the learner counts as started.

        Raises:
            NotEnoughStartedMembersError
        """
        voters = self._membership.voters
        if _started_count(voters) + 1 < _quorum(len(voters) + 1):
            raise NotEnoughStartedMembersError

    def has_quorum_since(self, since_s: float) -> bool:
        """Return whether a quorum of voters has stayed connected since `since_s`."""
        voters = self._membership.voters
        return self._connected_count(voters, since_s) >= _quorum(len(voters))

    def is_connected_since(self, member_id: int, since_s: float) -> bool:
        """Return whether a member has stayed connected since `since_s`."""
        active_s = self.connections.active_since_s(member_id)
        return active_s is not None and active_s <= since_s

    def _connected_count(self, members: Collection[Member], since_s: float) -> int:
        ids = [member.member_id for member in members]
        return sum(
            each == self._own_id or self.is_connected_since(each, since_s)
            for each in ids
        )


def _quorum(count: int) -> int:
    return count // 2 + 1


def _started_count(members: Collection[Member]) -> int:
    return sum(bool(member.name) for member in members)
