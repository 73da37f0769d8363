"""`LeaseExpiry`: proposes to revoke expired leases, a limited number at a time."""

from collections import deque
from typing import Final

from miniet.common.steps import Steps
from miniet.engine.proposals import Proposals
from miniet.engine.requests import LeaseRevokeRequest
from miniet.engine.results import ApplyResult, LeaseRevokeResult
from miniet.errors import RequestError
from miniet.lease import LeaseNotFoundError, Lessor

REVOKES_IN_FLIGHT_MAX: Final = 16


class LeaseExpiry:
    """Proposes a revoke for each expired lease.

    It is safe to drop a lease from the queue here. If the lease is not revoked within
    the lessor's retry interval, the lessor reports it as expired again.

    deferred: IDs of leases that a test keeps past their expiry, until `end_deferral`.
    """

    def __init__(self, lessor: Lessor, proposals: Proposals) -> None:
        self._lessor = lessor
        self._proposals = proposals
        self._waiting: deque[int] = deque()
        self._in_flight = 0
        self.deferred: set[int] = set()

    @property
    def is_due(self) -> bool:
        """Whether any expired lease still needs a revoke proposal."""
        return bool(self._waiting)

    @property
    def is_busy(self) -> bool:
        """Whether any expired lease's revocation is not yet proposed or applied."""
        return bool(self._waiting or self._in_flight)

    def collect_steps(self) -> Steps[None]:
        """Queue the expired leases for revocation; run this every 500 ms."""
        expired = yield from self._lessor.take_expired_steps()
        self._waiting.extend(each for each in expired if each not in self.deferred)

    def end_deferral(self) -> None:
        """Stop deferring the expiry of the leases in `deferred`.

        Those that have already expired are queued for revocation now, without waiting
        for the lessor to return them again.
        """
        for lease_id in sorted(self.deferred):
            left_s = self._lessor.expires_in_s(lease_id)
            if left_s is not None and left_s <= 0 and self._lessor.lookup(lease_id):
                self._waiting.append(lease_id)
        self.deferred.clear()

    def reset(self) -> None:
        """Drop the expired leases whose revocation is not yet proposed."""
        self._waiting.clear()

    def propose(self, *, leads: bool) -> None:
        """Propose to revoke expired leases, just before raft gets the proposals.

        Args:
            leads: whether this member is still the leader. If False, the queued leases
                are dropped, because a new leader may have renewed them. With a slow
                disk, this member notices a new leader late.
        """
        if not leads:
            self._waiting.clear()
        while self._waiting and self._in_flight < REVOKES_IN_FLIGHT_MAX:
            self._in_flight += 1
            request = LeaseRevokeRequest(self._waiting.popleft())
            self._proposals.propose_own(request, self._done)

    def _done(self, outcome: ApplyResult | RequestError) -> None:
        self._in_flight -= 1
        if not isinstance(outcome, LeaseRevokeResult | LeaseNotFoundError):
            # This revocation failed, for example because of a shutdown or a full log,
            # so the queued ones would fail too. The lessor returns their leases again
            # later.
            self._waiting.clear()
