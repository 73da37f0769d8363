"""`ReadPoints`: linearizable reads; many readers share one request to raft."""

from collections.abc import Callable, Iterable
from typing import Final

from miniet.engine.errors import LeaderChangedError, RequestTimeoutError, StoppedError
from miniet.errors import RequestError
from miniet.raft.messages import ReadState

ReadAnswer = Callable[[RequestError | None], None]
"""Called once: with None when the state may be read, or with an error."""

ASK_AGAIN_S: Final = 0.5
"""The request or its answer may be lost on the way: ask again after this time."""


class _Question:
    """Readers that share a request to raft.

    The times are those of the first tick afterwards, because no put or read should have
    to read the clock for them.
    """

    __slots__ = ("asked_s", "begun_s", "readers")

    def __init__(self, readers: list[ReadAnswer]) -> None:
        self.readers = readers
        self.begun_s: float | None = None
        self.asked_s: float | None = None


class ReadPoints:
    """Collects readers, and answers them when they may read the state.

    A reader waits for three things: the next request to raft, raft's answer with the
    read index, and the applied index to reach the read index.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._waiting = _Question([])
        self._asked: dict[bytes, _Question] = {}
        # Contexts in `_asked` that must be sent again.
        self._unanswered: list[bytes] = []
        self._confirmed: list[tuple[int, list[ReadAnswer]]] = []
        self._stopped = False
        self.failed_total = 0
        """Questions that got no answer in time."""

    @property
    def is_asking_due(self) -> bool:
        """Whether there are readers for whom raft must be asked, maybe again."""
        return bool(self._waiting.readers or self._unanswered)

    def add(self, answer: ReadAnswer) -> None:
        """Add a reader, which waits for the next read point."""
        if self._stopped:
            answer(StoppedError())
        else:
            self._waiting.readers.append(answer)

    def ask(self, context: bytes) -> bytes:
        """Return the context to ask raft with: this new one, or one to repeat.

        A repeated request keeps its context, so that a late response to the first one
        still counts. Otherwise no read would succeed while round trips are slow.
        """
        if self._unanswered:
            return self._unanswered.pop()
        self._asked[context] = self._waiting
        self._waiting = _Question([])
        return context

    def confirm(self, read_state: ReadState) -> None:
        """Note raft's answer: the read index for the readers of one request."""
        question = self._asked.pop(read_state.context, None)
        if question is not None:
            self._confirmed.append((read_state.index, question.readers))

    def release(self, applied_index: int) -> None:
        """Answer the readers whose read index is applied."""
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
        """Answer readers that have waited too long; ask again for the others."""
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
        """Refuse the readers for whom the former leader was asked."""
        questions = list(self._asked.values())
        self._asked, self._unanswered = {}, []
        self._fail(questions, LeaderChangedError)

    def _fail(
        self, questions: Iterable[_Question], error: Callable[[], RequestError]
    ) -> None:
        for question in questions:
            self.failed_total += 1
            for answer in question.readers:
                answer(error())

    def stop(self) -> None:
        """Answer all readers with an error, because the server stops."""
        self._stopped = True
        confirmed = [_Question(readers) for _, readers in self._confirmed]
        questions = [self._waiting, *self._asked.values(), *confirmed]
        self._waiting, self._asked, self._confirmed = _Question([]), {}, []
        self._unanswered = []
        for question in questions:
            for answer in question.readers:
                answer(StoppedError())
