"""`Renewals`: renews leases; renewing an expired one waits until it is revoked."""

from collections.abc import Callable

from miniet.engine.errors import StoppedError
from miniet.engine.proposals import Proposals
from miniet.engine.requests import LeaseCheckpointRequest
from miniet.engine.results import ApplyResult
from miniet.errors import RequestError
from miniet.lease import LeaseExpiredError, Lessor, NotPrimaryError

RenewAnswer = Callable[[int | RequestError], None]
"""Called once: with the granted TTL, 0 if the lease does not exist, or an error."""


class Renewals:
    """Renews leases on the leader; renewals do not go through the log.

    Memory: an entry per renewal whose lease has expired, but is not yet revoked.
    """

    def __init__(self, lessor: Lessor, proposals: Proposals) -> None:
        self._lessor = lessor
        self._proposals = proposals
        self._waiting: dict[int, list[RenewAnswer]] = {}
        self._stopped = False

    def renew(self, lease_id: int, answer: RenewAnswer) -> None:
        """Renew a lease; see `Engine.renew`."""
        if self._stopped:
            answer(StoppedError())
        elif not self._lessor.is_primary:
            answer(NotPrimaryError())
        elif self._lessor.lookup(lease_id) is None:
            answer(0)
        elif self._lessor.needs_checkpoint_reset(lease_id):
            # Clear the lease's checkpoint first. Otherwise the renewal would grant only
            # the remaining TTL that the checkpoint recorded.
            self._proposals.propose_own(
                LeaseCheckpointRequest([(lease_id, 0)]),
                lambda outcome: self._renew_after_reset(lease_id, outcome, answer),
            )
        else:
            self._renew_now(lease_id, answer)

    def _renew_after_reset(
        self, lease_id: int, outcome: ApplyResult | RequestError, answer: RenewAnswer
    ) -> None:
        if isinstance(outcome, RequestError):
            answer(outcome)
        else:
            self.renew(lease_id, answer)

    def _renew_now(self, lease_id: int, answer: RenewAnswer) -> None:
        try:
            answer(self._lessor.renew(lease_id))
        except LeaseExpiredError:
            # Respond only after the revocation, so that the client finds the keys
            # deleted.
            self._waiting.setdefault(lease_id, []).append(answer)

    def revoked(self, lease_id: int) -> None:
        """Return TTL 0 to the renewals that waited for this lease's revocation."""
        if self._lessor.lookup(lease_id) is None:
            for answer in self._waiting.pop(lease_id, ()):
                answer(0)

    def demoted(self) -> None:
        """Fail the waiting renewals; the next leader renews or revokes their leases."""
        waiting, self._waiting = self._waiting, {}
        for answers in waiting.values():
            for answer in answers:
                answer(NotPrimaryError())

    def reset(self) -> None:
        """Respond to all waiting renewals, because every lease has been deleted."""
        for lease_id in list(self._waiting):
            self.revoked(lease_id)

    def stop(self) -> None:
        """Fail all waiting renewals, because the server is stopping."""
        self._stopped = True
        waiting, self._waiting = self._waiting, {}
        for answers in waiting.values():
            for answer in answers:
                answer(StoppedError())
