"""`LeaderChecks`: confirms with a quorum that this member is still the leader."""

from collections import deque
from collections.abc import Callable

from miniet.clock import Clock
from miniet.engine.errors import RequestTimeoutError, StoppedError
from miniet.engine.read_points import ReadAnswer
from miniet.errors import RequestError
from miniet.lease import NotPrimaryError


class LeaderChecks:
    """Queues callbacks until a quorum has confirmed this member's leadership.

    A check is raft's ReadIndex request: one round of heartbeats, no log entry. All
    callers since the last `Ready` share one check. Unlike a linearizable read, it does
    not wait until the read index is applied. A leader's regular heartbeats repeat a
    lost request.

    Memory: an entry per waiting caller.
    """

    def __init__(self, clock: Clock, timeout_s: float) -> None:
        self._clock = clock
        self._timeout_s = timeout_s
        # (sequence number, deadline, callback) of each caller, oldest first.
        self._waiting: deque[tuple[int, float, ReadAnswer]] = deque()
        # Maps the context (ID) of each ReadIndex request to the sequence number of the
        # last caller that its response will confirm.
        self._asked: dict[bytes, int] = {}
        self._added_total = 0
        self._stopped = False
        self.is_asking_due = False

    def add(self, answer: ReadAnswer) -> None:
        """Queue a callback for the next ReadIndex request."""
        if self._stopped:
            answer(StoppedError())
            return
        self._added_total += 1
        deadline_s = self._clock.monotonic_s() + self._timeout_s
        self._waiting.append((self._added_total, deadline_s, answer))
        self.is_asking_due = True

    def ask(self, context: bytes) -> None:
        """Record that the ReadIndex request with `context` covers all callers."""
        self._asked[context] = self._added_total
        self.is_asking_due = False

    def confirm(self, context: bytes) -> None:
        """Notify the callers that a ReadIndex response covers, if there are any."""
        number = self._asked.pop(context, 0)
        while self._waiting and self._waiting[0][0] <= number:
            self._waiting.popleft()[2](None)

    def tick(self, now_s: float) -> None:
        """Fail the callers that have waited too long."""
        while self._waiting and self._waiting[0][1] <= now_s:
            self._waiting.popleft()[2](RequestTimeoutError())

    def demoted(self) -> None:
        """Fail all callers, because this member is no longer the leader."""
        self._fail_all(NotPrimaryError)

    def stop(self) -> None:
        """Fail all callers and reject new ones, because the server stops."""
        self._stopped = True
        self._fail_all(StoppedError)

    def _fail_all(self, error: Callable[[], RequestError]) -> None:
        self._asked.clear()
        self.is_asking_due = False
        while self._waiting:
            self._waiting.popleft()[2](error())
