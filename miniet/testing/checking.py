"""`check_history`: plays one history on the server or toy node of a user's test."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import dataclass, replace
from itertools import zip_longest
from typing import TYPE_CHECKING

from miniet.client.errors import ClientError
from miniet.clock import monotonic
from miniet.common.terminal import escape
from miniet.node.toy_node import ToyNode
from miniet.releases import Release, release_of
from miniet.testing.api import History, Range, Request, Watch, WatchAnswer
from miniet.testing.counterexample import issue_notes, violation_text
from miniet.testing.interference import Interference
from miniet.testing.known_issues import (
    EARLY_PROGRESS,
    LOST_DELETION,
    SKIPPED_EVENTS,
    KnownIssue,
    known_issue,
)
from miniet.testing.model import Model
from miniet.testing.node_target import NodeTarget, check_playable
from miniet.testing.properties import (
    OF_WATCHES,
    InvalidRequestError,
    Property,
    Target,
    UndecidedError,
    Violation,
    play,
)
from miniet.testing.responses import describe
from miniet.testing.space import LEASE_BYTES
from miniet.testing.targets import is_empty
from miniet.testing.validation import normalized

if TYPE_CHECKING:
    from miniet.embedded.server import Server

_HARMLESS = LOST_DELETION, SKIPPED_EVENTS, EARLY_PROGRESS
"""Bugs of old releases that `check_history` ignores, because they affect only what the
history's own watches receive."""


def check_history(
    history: Iterable[Request],
    server: "Server | ToyNode",
    *,
    after: Callable[[int], object] | None = None,
    outage: Callable[[], AbstractContextManager[object]] | None = None,
) -> None:
    """Play a history on an empty `Server` or `ToyNode`, and compare it with `Model`.

    The model follows the server's release. Nothing else may write or compact meanwhile,
    and a lease must not expire while the history depends on it.

    Args:
        history: a list of requests, for example from `histories`. `Restart(kill=True)`
            is treated as a normal restart.
        after: called with the index of each request once it completes, so that you can
            run your own code between requests.
        outage: returns a context manager that disconnects your client, such as
            `cannot_resume` or `compacted_before_watch`. The outage covers the last
            compaction and some writes that it discards, so that a watch cannot resume.
            The check itself must still reach the server.
    Raises:
        AssertionError: a property is violated; the message is the counterexample.
        TypeError, ValueError: a request is invalid; the message names it and its field.
        ValueError: something else has written, compacted or changed a lease.
        MinietError: a request timed out, or the check lost its connection.
        NotImplementedError: `server` is a toy node, which supports neither `outage`
            nor watchers that stay open.
    """
    __tracebackhide__ = True
    history = normalized(history)
    for name, given in (("after", after), ("outage", outage)):
        if given is not None and not callable(given):
            raise TypeError(f"{name} takes a function, not {given!r:.80}")
    if isinstance(server, ToyNode):
        check_playable(history, has_outage=outage is not None)
    subject = _of_node(server) if isinstance(server, ToyNode) else _of_server(server)
    _Check(history, subject, after, outage).run()


@dataclass(frozen=True)
class _Subject:
    """What a check needs of a toy node or a server."""

    target: Target
    release: Release
    list_leases: Callable[[], set[int]]
    now_s: Callable[[], float]
    auth_record_sizes: Callable[[], list[int]] = list
    has_canceled_watchers: Callable[[], bool] = bool
    has_other_clients: bool = False


def _of_node(node: ToyNode) -> _Subject:
    # Reject existing leases too: a node numbers its leases from 1, so their IDs would
    # clash with the history's.
    if not is_empty(node) or len(node.lessor):
        raise ValueError("check_history needs an empty toy node; create a new one")
    return _Subject(
        NodeTarget(node),
        node.store.release,
        lambda: set(node.lessor),
        node._clock.monotonic_s,
    )


def _of_server(server: "Server") -> _Subject:
    from miniet.testing import remote  # only a server needs grpcio

    # These two helpers ignore errors. If the server is broken, the history's own
    # requests will fail and report it.
    def list_leases() -> set[int]:
        with suppress(ClientError):
            return set(server.client().leases())
        return set()

    def auth_record_sizes() -> list[int]:
        with suppress(ClientError):
            return remote.auth_record_sizes(server.client())
        return []

    if not is_empty(server.client()):
        raise ValueError("check_history needs an empty server; call reset() first")
    # `controls` is a cluster's first member, or else the server itself. Its attributes
    # are read with defaults, because `server` may be a user's wrapper that has only
    # `client`, `restart` and `is_running`.
    controls = [*getattr(server, "members", ()), server][0]
    canceled_before = getattr(controls, "_canceled_total", 0)
    return _Subject(
        remote.Remote(remote.EmbeddedHost(server)),
        release_of(server.client().status().version),
        list_leases,
        getattr(controls, "_lease_time_s", monotonic),
        auth_record_sizes,
        lambda: getattr(controls, "_canceled_total", 0) > canceled_before,
        has_other_clients=True,
    )


class _Check:
    """One run of `check_history`."""

    def __init__(
        self,
        history: History,
        subject: _Subject,
        after: Callable[[int], object] | None,
        outage: Callable[[], AbstractContextManager[object]] | None,
    ) -> None:
        self._history, self._subject = history, subject
        self._after, self._outage = after, outage
        self._interference = Interference(
            history, subject.target, subject.release, subject.list_leases, subject.now_s
        )
        self._outage_block = ExitStack()
        self._outage_span = _outage_span(history, subject.release) if outage else None
        self._position = 0  # of the request that is being played

    def run(self) -> None:
        __tracebackhide__ = True
        self._interference.require_unused_leases()
        with self._outage_block:
            self._switch_outage()
            for found in self._violations():
                if found.issue not in _HARMLESS:
                    found = self._explained(found)
                    text = violation_text(found, issue_notes(found.issue))
                    raise AssertionError(f"\n{text}")

    def _violations(self) -> Iterator[Violation]:
        __tracebackhide__ = True
        try:
            yield from play(
                self._history,
                self._subject.target,
                after=self._completed,
                release=self._subject.release,
                other_records=self._other_records,
            )
        except InvalidRequestError as error:
            raise ValueError(
                f"the history is not valid: {error} (history[{self._position}])"
            ) from None
        except UndecidedError as error:
            place = f"history[{self._position}]"
            text = f"{place}: {error.request!r:.80} is inconclusive: {error}"
            if self._after or self._outage:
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
        if self._after and self._position == len(self._history):
            # The callback may write or compact now, because no request is left that
            # this could disturb.
            self._after(position)
        elif self._after:
            with self._interference.read_only_code():
                self._after(position)

    def _switch_outage(self) -> None:
        """Begin or end the outage, if that is due before the next request."""
        if self._outage and self._outage_span:
            first, last = self._outage_span
            if self._position == first:
                with self._interference.user_code():
                    self._outage_block.enter_context(self._outage())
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
        user code, another client or an expired lease caused it.
        """
        if found.property is Property.AVAILABILITY:
            return found
        interference, subject = self._interference, self._subject
        model = interference.model.copy()
        model.apply(found.history[-1])
        try:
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
