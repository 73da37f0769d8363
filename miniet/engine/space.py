"""`Space`: rejects writes and raises the alarm when the space quota is reached."""

from miniet.engine.alarms import Alarms
from miniet.engine.errors import NoSpaceError
from miniet.engine.ports import EngineBackend
from miniet.engine.proposals import Proposals
from miniet.engine.quota import Quota
from miniet.engine.requests import AlarmAction, AlarmRequest, AlarmType
from miniet.engine.waiters import Answer, ignore


class Space:
    """Enforces the space quota of one member."""

    def __init__(
        self,
        quota: Quota,
        backend: EngineBackend,
        alarms: Alarms,
        proposals: Proposals,
        member_id: int,
    ) -> None:
        self._quota = quota
        self._backend = backend
        self._alarms = alarms
        self._proposals = proposals
        self._member_id = member_id

    def check(self, cost_bytes: int) -> None:
        """Reject a write that would exceed the quota; see `Engine.check_quota`."""
        if cost_bytes and not self._quota.allows(self._backend.size_bytes, cost_bytes):
            # Propose the alarm only once: a full disk should not get a log entry for
            # each rejected write.
            if not self._alarms.is_up(AlarmType.NOSPACE):
                self._raise_alarm(ignore)
            raise NoSpaceError

    def answer(self, request_id: int, error: NoSpaceError) -> None:
        """Fail a request with `error`, after raising the NOSPACE alarm if needed.

        The response waits until the alarm is active, so that the client's next write
        fails too.
        """
        if self._alarms.is_up(AlarmType.NOSPACE):
            self._proposals.resolve(request_id, error)
        else:
            self._raise_alarm(lambda _: self._proposals.resolve(request_id, error))

    def _raise_alarm(self, answer: Answer) -> None:
        self._proposals.propose_own(
            AlarmRequest(AlarmAction.ACTIVATE, self._member_id, AlarmType.NOSPACE),
            answer,
        )
