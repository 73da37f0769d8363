"""`check_history`: plays one history on the server or toy node of a user's test."""

from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from itertools import zip_longest
from typing import TYPE_CHECKING

from miniet.common.callbacks import check_function, check_result
from miniet.common.terminal import escape
from miniet.releases import Release
from miniet.testing.api import History, Range, Request, Watch, WatchAnswer
from miniet.testing.counterexample import issue_notes, violation_text
from miniet.testing.interference import InjectedError, Interference
from miniet.testing.known_issues import (
    EARLY_PROGRESS,
    LOST_DELETION,
    SKIPPED_EVENTS,
    KnownIssue,
    known_issue,
)
from miniet.testing.model import Model
from miniet.testing.properties import (
    OF_WATCHES,
    InvalidRequestError,
    Property,
    SlowCompactionError,
    UndecidedError,
    Violation,
    play,
)
from miniet.testing.responses import describe
from miniet.testing.space import LEASE_BYTES
from miniet.testing.subjects import Subject, subject_of
from miniet.testing.targets import state_behind
from miniet.testing.validation import normalized

if TYPE_CHECKING:
    from miniet.embedded.async_server import AsyncServer
    from miniet.embedded.cluster.cluster import Cluster
    from miniet.embedded.cluster.member import Member
    from miniet.embedded.server import Server
    from miniet.node.toy_node import ToyNode

_HARMLESS = LOST_DELETION, SKIPPED_EVENTS, EARLY_PROGRESS
"""Bugs of old releases that `check_history` ignores, because they affect only what the
history's own watches receive."""


def check_history(
    history: Iterable[Request],
    server: "Server | AsyncServer | Cluster | Member | ToyNode",
    *,
    after: Callable[[int], object] | None = None,
    outage: Callable[[], AbstractContextManager[object]] | None = None,
) -> None:
    """Play a history on an empty server or toy node, and compare it with `Model`.

    The model follows the server's release. Nothing else may write or compact meanwhile,
    and a lease must not expire while the history depends on it.

    Args:
        history: a list of requests, for example from `histories`. `Restart(kill=True)`
            is treated as a normal restart.
        server: for an `AsyncServer`, call this function with `asyncio.to_thread`. A
            cluster must be new, because it keeps its revision after `reset`.
        after: called with the index of each request once it completes, so that you can
            run your own code between requests. It must do its work before it returns,
            so it cannot be async or a generator function, and must wait for a future
            that it starts.
        outage: returns a context manager that disconnects your client, such as
            `cannot_resume` or `compacted_before_watch`. The outage covers the last
            compaction and some writes that it discards, so that a watch cannot resume.
            The check itself must still reach the server. A history whose compactions
            discard no write gets no outage.
    Raises:
        AssertionError: a property is violated; the message is the counterexample. It
            abbreviates long values, so the attribute `history` has all the requests.
        TypeError, ValueError: a request is invalid; the message names it and its field.
        TypeError: a function would not run, or `server` cannot play the history. A toy
            node supports neither `outage` nor watchers that stay open; its error is
            also a `NotImplementedError`.
        ValueError: the test has written, compacted, changed a lease or injected an
            error, or the server's state, such as NOSPACE, prevents a request.
        MinietError: the result is inconclusive, because of a timeout, a lost
            connection, or flags that make a compaction too slow to wait for.
    """
    __tracebackhide__ = True
    history = normalized(history)
    if after is not None:
        check_function("after", after)
    if outage is not None:
        check_function("outage", outage)
    subject = subject_of(server, history, has_outage=outage is not None)
    _Check(history, subject, after, outage).run()


class _Check:
    """One run of `check_history`."""

    def __init__(
        self,
        history: History,
        subject: Subject,
        after: Callable[[int], object] | None,
        outage: Callable[[], AbstractContextManager[object]] | None,
    ) -> None:
        self._history, self._subject = history, subject
        self._after, self._outage = after, outage
        self._interference = Interference(history, subject)
        self._release = subject.model.release
        self._outage_block = ExitStack()
        self._outage_span = _outage_span(history, self._release) if outage else None
        self._position = 0  # of the request that is being played

    def run(self) -> None:
        __tracebackhide__ = True
        self._interference.require_unused_leases()
        try:
            for found in self._violations():
                if found.issue not in _HARMLESS:
                    raise self._counterexample(self._explained(found))
        except BaseException as error:
            # End the outage, but do not let it suppress the error, as `with` would.
            self._outage_block.__exit__(type(error), error, error.__traceback__)
            raise
        self._outage_block.close()

    def _counterexample(self, found: Violation) -> AssertionError:
        error = AssertionError(f"\n{violation_text(found, issue_notes(found.issue))}")
        vars(error)["history"] = self._history
        return error

    def _violations(self) -> Iterator[Violation]:
        __tracebackhide__ = True
        try:
            self._switch_outage()
            yield from play(
                self._history,
                self._subject.target,
                after=self._completed,
                release=self._release,
                other_records=self._other_records,
            )
        except InjectedError:
            raise  # it already names its cause
        except InvalidRequestError as error:
            text = f"{error} (history[{self._position}])"
            cause = self._interference.injection(error.request) or state_behind(error)
            raise ValueError(
                f"{text}; {cause}" if cause else f"the history is not valid: {text}"
            ) from None
        except UndecidedError as error:
            place = f"history[{self._position}]"
            text = f"{place}: {error.request!r:.80} is inconclusive: {error}"
            if injection := self._interference.injection(error.request):
                raise InjectedError(error.request, f"{text}; {injection}") from None
            has_user_code = self._after or self._outage
            if has_user_code and not isinstance(error, SlowCompactionError):
                text += "; `after` and `outage` must leave server.client() connected"
            error.args = ("\n".join([text, *self._notes_on_silence(error.request)]),)
            raise

    def _notes_on_silence(self, request: Request) -> list[str]:
        """Return notes on a known bug that could explain a watch's timeout."""
        if not isinstance(request, Watch):
            return []
        model, played = self._interference.model, self._history[: self._position + 1]
        issue = known_issue(played, model, model.apply(request), WatchAnswer([]))
        return issue_notes(issue)

    def _completed(self, position: int) -> None:
        self._interference.completed()
        self._position = position + 1
        self._switch_outage()
        if self._after:
            with self._interference.user_code(is_read_only=True):
                check_result("after", self._after(position))

    def _switch_outage(self) -> None:
        """Begin or end the outage, if that is due before the next request."""
        if self._outage and self._outage_span:
            first, last = self._outage_span
            if self._position == first:
                with self._interference.user_code():
                    self._outage_block.enter_context(_checked_block(self._outage()))
            elif self._position == last + 1:
                with self._interference.user_code():
                    self._outage_block.close()

    def _other_records(self) -> list[int]:
        """Return the size of each lease, user and role that the history did not add."""
        leases = self._subject.list_leases() - self._interference.model.leases.keys()
        return [LEASE_BYTES] * len(leases) + self._subject.auth_record_sizes()

    def _explained(self, found: Violation) -> Violation:
        """Return the violation with `issue` set to the known bug behind it, if any.

        Raise `ValueError` instead if the violation is not the server's fault, because
        user code, an injected error, another client or an expired lease caused it.
        """
        if found.property is Property.AVAILABILITY:
            return found
        interference, subject = self._interference, self._subject
        model = interference.model.copy()
        model.apply(found.history[-1])
        try:
            interference.check_injection(found.history[-1])
            if found.property in OF_WATCHES and subject.has_canceled_watchers():
                raise ValueError("cancel_watches() has canceled the history's watchers")
            interference.check_leases()
            issue = found.issue or self._issue_in_state(found.history, model)
            if issue is None:
                interference.check_first_compaction(found)
                if subject.has_other_clients:
                    interference.check_writers(model)
        except ValueError as error:
            error.add_note(_difference(found))
            raise
        return replace(found, issue=issue)

    def _issue_in_state(self, played: History, model: Model) -> KnownIssue | None:
        """Return the known bug that explains a wrong revision or key count, if any.

        Some etcd bugs change the stored data at a restart. `known_issue` recognizes
        them in the response to a range, but not in a wrong hash or watch response. So
        send a range request that counts all keys, and match its response.
        """
        count = Range(b"\0", b"\0", count_only=True)
        expected, actual = model.apply(count), self._subject.target.send(count)
        if describe(expected) == describe(actual):
            return None
        return known_issue([*played, count], model, expected, actual)


def _checked_block(block: object) -> AbstractContextManager[object]:
    """Return the result of `outage`; raise `TypeError` if `with` cannot enter it."""
    if isinstance(block, AbstractContextManager):
        return block
    if isinstance(block, Coroutine):
        block.close()  # otherwise Python also warns that it was never awaited
    raise TypeError(
        f"outage must return a context manager for a plain `with`, not {block!r:.80}; "
        "use contextlib.contextmanager"
    )


def _difference(found: Violation) -> str:
    """Return a note that shows the first wrong line of a response.

    The note is added to an error that suspects a cause other than the server, such as
    user code or an expired lease.
    """
    lines = zip_longest(found.expected, found.actual, fillvalue="nothing")
    expected, actual = next(pair for pair in lines if pair[0] != pair[1])
    return escape(
        f"history[{len(found.history) - 1}] got '{actual:.200}' instead of "
        f"'{expected:.200}'. Unless the cause above applies, that is the server's bug."
    )


def _outage_span(history: History, release: Release) -> tuple[int, int] | None:
    """Return the indexes of the first and last request to send during the outage.

    Return None if the history's compactions discard no event.
    """
    model, revisions, compactions = Model(release=release), [], []
    for request in history:
        model.apply(request)
        revisions.append(model.revision)
        compactions.append(model.compact_revision)
    last = model.compact_revision
    if last <= 2:  # the compaction discards no event: the first write is revision 2
        return None
    # Start the outage at some key's final change. If the key changed again, the later
    # event would hide that the client missed one.
    final = (changes[-1].revision for changes in model.histories.values())
    missed = max((revision for revision in final if revision < last), default=last - 1)
    return revisions.index(missed), compactions.index(last)
