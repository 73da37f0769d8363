"""`Waiters`: the callbacks of proposed requests, with their deadlines."""

from collections import deque
from collections.abc import Callable

from miniet.engine.errors import RequestTimeoutError, StoppedError
from miniet.engine.results import ApplyResult
from miniet.errors import RequestError

Answer = Callable[[ApplyResult | RequestError], None]
"""Called exactly once per request, with its result or an error."""


def ignore(outcome: ApplyResult | RequestError) -> None:
    """Do nothing; this is the callback for requests whose result is not needed."""


class Waiters:
    """The callbacks of all requests in flight, by request id.

    All requests have the same timeout, so they expire in the order of their arrival,
    and a simple queue is enough.

    Memory: an entry per request in flight.
    """

    def __init__(
        self,
        timeout_s: float,
        timeout_error: Callable[[float], RequestError] = lambda _: (
            RequestTimeoutError()
        ),
    ) -> None:
        self._timeout_s = timeout_s
        # Takes the start time of a request that timed out, and returns its error.
        self._timeout_error = timeout_error
        self._answers: dict[int, Answer] = {}
        # Invariant: sorted by deadline. Completed requests may remain, and are skipped.
        self._deadlines: deque[tuple[float, int]] = deque()

    def __len__(self) -> int:
        return len(self._answers)

    def __contains__(self, request_id: int) -> bool:
        return request_id in self._answers

    def add(self, request_id: int, answer: Answer, now_s: float) -> None:
        """Add a request; `answer` will be called once for it."""
        self._answers[request_id] = answer
        self._deadlines.append((now_s + self._timeout_s, request_id))

    def resolve(self, request_id: int, outcome: ApplyResult | RequestError) -> None:
        """Call the request's callback with `outcome`, if it still waits."""
        self.take(request_id)(outcome)

    def take(self, request_id: int) -> Answer:
        """Remove and return the request's callback; it no longer has a deadline.

        If the request does not wait any more, the returned callback does nothing.
        """
        answers, deadlines = self._answers, self._deadlines
        answer = answers.pop(request_id, ignore)
        while deadlines and deadlines[0][1] not in answers:
            deadlines.popleft()
        if not answers:
            # Free the hash table, which an emptied dict keeps at its peak size.
            answers.clear()
        return answer

    def expire(self, now_s: float, applying_id: int | None = None) -> int:
        """Fail all requests that have timed out, and return their number.

        Such a request may still be applied later.

        Args:
            applying_id: the request being applied; it gets more time.
        """
        expired = 0
        deadlines = self._deadlines
        while deadlines and (
            deadlines[0][0] <= now_s or deadlines[0][1] not in self._answers
        ):
            deadline_s, request_id = deadlines.popleft()
            if request_id == applying_id and request_id in self._answers:
                deadlines.append((now_s + self._timeout_s, request_id))
                continue
            answer = self._answers.pop(request_id, None)
            if answer is not None:
                expired += 1
                answer(self._timeout_error(deadline_s - self._timeout_s))
        return expired

    def stop(self) -> None:
        """Fail all waiting requests, because the server is stopping."""
        answers, self._answers = self._answers, {}
        self._deadlines.clear()
        for answer in answers.values():
            answer(StoppedError())
