"""`ReadPoints`: linearizable reads. Concurrent reads share one read index request."""

from collections.abc import Callable, Iterable
from typing import Final

from miniet.engine.errors import LeaderChangedError, RequestTimeoutError, StoppedError
from miniet.errors import RequestError
from miniet.raft.messages import ReadState

ReadAnswer = Callable[[RequestError | None], None]
"""Called once: with None when the state may be read, or with an error."""

ASK_AGAIN_S: Final = 0.5
"""Seconds after which a read index request is repeated, in case it was lost."""


class _Question:
    """The reads that share one read index request.

    `begun_s` and `asked_s` are set at the next tick, so that reads and puts do not have
    to read the clock.
    """

    __slots__ = ("asked_s", "begun_s", "readers")

    def __init__(self, readers: list[ReadAnswer]) -> None:
        self.readers = readers
        self.begun_s: float | None = None
        self.asked_s: float | None = None


class ReadPoints:
    """Queues linearizable reads until the state is recent enough to serve them.

    A read waits for three things: the next read index request, raft's response with the
    read index, and the applied index to reach the read index.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._waiting = _Question([])
        self._asked: dict[bytes, _Question] = {}
        # Contexts of the read index requests that got no response and must be sent
        # again.
        self._unanswered: list[bytes] = []
        self._confirmed: list[tuple[int, list[ReadAnswer]]] = []
        self._stopped = False

    @property
    def is_asking_due(self) -> bool:
        """Whether a read index request must be sent or repeated."""
        return bool(self._waiting.readers or self._unanswered)

    def add(self, answer: ReadAnswer) -> None:
        """Queue a read for the next read index request."""
        if self._stopped:
            answer(StoppedError())
        else:
            self._waiting.readers.append(answer)

    def ask(self, context: bytes) -> bytes:
        """Return the context (ID) with which to send the next read index request.

        If an earlier request is due for a retry, return that request's context. If not,
        return `context`, and assign all queued reads to it.

        A retry keeps its context, so that a late response to the first attempt still
        counts. With a new context for each retry, no read would succeed while round
        trips are slow.
        """
        if self._unanswered:
            return self._unanswered.pop()
        self._asked[context] = self._waiting
        self._waiting = _Question([])
        return context

    def confirm(self, read_state: ReadState) -> None:
        """Record the read index that raft returned for one request."""
        question = self._asked.pop(read_state.context, None)
        if question is not None:
            self._confirmed.append((read_state.index, question.readers))

    def release(self, applied_index: int) -> None:
        """Let the reads proceed whose read index has been applied."""
        if not self._confirmed:
            return
        ready = [
            readers for index, readers in self._confirmed if index <= applied_index
        ]
        self._confirmed = [
            (index, readers)
            for index, readers in self._confirmed
            if index > applied_index
        ]
        for readers in ready:
            for answer in readers:
                answer(None)

    def tick(self, now_s: float) -> None:
        """Time out old reads, and mark unanswered read index requests for a retry."""
        if self._waiting.readers and self._is_late(self._waiting, now_s):
            late, self._waiting = self._waiting, _Question([])
            self._fail([late], RequestTimeoutError)
        if not self._asked:
            return
        for context, question in list(self._asked.items()):
            if self._is_late(question, now_s):
                del self._asked[context]
                if context in self._unanswered:
                    self._unanswered.remove(context)
                self._fail([question], RequestTimeoutError)
            elif question.asked_s is None:
                question.asked_s = now_s
            elif now_s - question.asked_s >= ASK_AGAIN_S:
                question.asked_s = None
                if context not in self._unanswered:
                    self._unanswered.append(context)

    def _is_late(self, question: _Question, now_s: float) -> bool:
        if question.begun_s is None:
            question.begun_s = now_s
        return now_s - question.begun_s >= self._timeout_s

    def leader_changed(self) -> None:
        """Fail the reads whose read index was requested from the former leader."""
        questions = list(self._asked.values())
        self._asked, self._unanswered = {}, []
        self._fail(questions, LeaderChangedError)

    def _fail(
        self, questions: Iterable[_Question], error: Callable[[], RequestError]
    ) -> None:
        for question in questions:
            for answer in question.readers:
                answer(error())

    def stop(self) -> None:
        """Fail all reads, because the server is stopping."""
        self._stopped = True
        confirmed = [_Question(readers) for _, readers in self._confirmed]
        questions = [self._waiting, *self._asked.values(), *confirmed]
        self._waiting, self._asked, self._confirmed = _Question([]), {}, []
        self._unanswered = []
        for question in questions:
            for answer in question.readers:
                answer(StoppedError())
