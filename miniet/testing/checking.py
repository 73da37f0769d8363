"""`check_history`: plays one history on the server or toy node of a user's test."""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, ExitStack
from typing import TYPE_CHECKING

from miniet.node.toy_node import ToyNode
from miniet.releases import Release, release_of
from miniet.testing.api import History, Range, RangeAnswer, Reason, Request
from miniet.testing.counterexample import issue_notes, violation_text
from miniet.testing.known_issues import EARLY_PROGRESS, LOST_DELETION, SKIPPED_EVENTS
from miniet.testing.model import Model
from miniet.testing.node_target import NodeTarget, check_playable
from miniet.testing.properties import InvalidRequestError, Property, Target, play
from miniet.testing.targets import UNUSED_KEY, is_empty

if TYPE_CHECKING:
    from miniet.embedded.server import Server

_HARMLESS = LOST_DELETION, SKIPPED_EVENTS, EARLY_PROGRESS
"""Bugs of old releases that change only what the history's own watches receive."""


def check_history(
    history: Iterable[Request],
    server: "Server | ToyNode",
    *,
    after: Callable[[int], object] | None = None,
    outage: Callable[[], AbstractContextManager[object]] | None = None,
) -> None:
    """Play a history on an empty `Server` or `ToyNode`, and compare it with `Model`.

    The model follows the server's release. Nothing else may write or compact meanwhile.

    Args:
        history: a list of requests, for example from `histories`. `Restart(kill=True)`
            is treated as a normal restart.
        after: called with the index of each request once it completes, so that you can
            run your own code between requests.
        outage: returns a context manager that disconnects your client, such as
            `cannot_resume` or `compacted_before_watch`. The outage covers the last
            compaction and some writes that it discards, so that a watch cannot resume.
    Raises:
        AssertionError: a property is violated; the message is the counterexample.
        ValueError: something else has written or compacted, or a request is invalid.
        MinietError: a request timed out.
        NotImplementedError: `server` is a toy node, which supports neither `outage`
            nor watchers that stay open.
    """
    __tracebackhide__ = True
    history = list(history)  # an iterator could be read only once
    for request in history:
        if not isinstance(request, Request):
            raise TypeError(f"{request!r:.80} is not a request of miniet.testing.api")
    if isinstance(server, ToyNode):
        check_playable(history, has_outage=outage is not None)
    target, release = _empty_target(server)
    model = Model(release=release)
    states = _states(history, model)
    begin, end = _outage_span(states, model)

    def between(position: int) -> None:
        if outage and position + 1 == begin:
            block.enter_context(outage())
        elif position == end:
            block.close()
        if after and position >= 0:
            after(position)
            if position + 1 < len(history):
                _require_no_other_writer(target, *states[position])

    with ExitStack() as block:
        between(-1)
        try:
            for found in play(history, target, after=between, release=release):
                if found.issue in _HARMLESS:
                    continue
                if found.issue is None and found.property is not Property.AVAILABILITY:
                    _require_no_other_writer(target, *states[len(found.history) - 1])
                text = violation_text(found, issue_notes(found.issue))
                raise AssertionError(f"\n{text}")
        except InvalidRequestError as error:
            raise ValueError(f"the history is not valid: {error}") from None


def _empty_target(server: "Server | ToyNode") -> tuple[Target, Release]:
    """Return the target that sends a history's requests, and the server's release."""
    if isinstance(server, ToyNode):
        # A node numbers its leases from 1, as histories do.
        if not is_empty(server) or len(server.lessor):
            raise ValueError("check_history needs an empty toy node; create a new one")
        return NodeTarget(server), server.store.release

    from miniet.testing.remote import EmbeddedHost, Remote  # only these need grpcio

    if not is_empty(server.client()):
        raise ValueError("check_history needs an empty server; call reset() first")
    return Remote(EmbeddedHost(server)), release_of(server.client().status().version)


def _states(history: History, model: Model) -> list[tuple[int, int]]:
    """Return the revision and the compact revision after each request."""
    states = []
    for request in history:
        model.apply(request)
        states.append((model.revision, model.compact_revision))
    return states


def _outage_span(
    states: list[tuple[int, int]], model: Model
) -> tuple[int | None, int | None]:
    """Return the positions of the first and the last request of the outage."""
    last = model.compact_revision
    if last <= 2:  # the compaction discards no event: the first write is revision 2
        return None, None
    # Start at a key's last change, since a later change would hide a missed event.
    final = (changes[-1].revision for changes in model.histories.values())
    missed = max((revision for revision in final if revision < last), default=last - 1)
    revisions, compactions = zip(*states, strict=True)
    return revisions.index(missed), compactions.index(last)


def _require_no_other_writer(target: Target, revision: int, compacted: int) -> None:
    found = target.send(Range(UNUSED_KEY, revision=max(compacted, 1)))
    if found is Reason.COMPACTED:
        problem = "has compacted more than the history"
    elif isinstance(found, RangeAnswer) and found.revision > revision:
        problem = f"is at revision {found.revision}, but the history at {revision}"
    else:
        return
    raise ValueError(
        f"the server {problem}; during check_history, neither `after` nor another "
        "client may write or compact"
    )
