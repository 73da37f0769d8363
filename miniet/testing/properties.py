"""The properties of compaction, and `play`, which checks them on one history."""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from enum import Enum
from typing import Protocol

from miniet.errors import MinietError
from miniet.testing.api import (
    Compact,
    Defragment,
    Grant,
    HashKV,
    History,
    Outcome,
    Range,
    Reason,
    Request,
    Restart,
    Revoke,
    Watch,
    WatchAnswer,
)
from miniet.testing.hashes import expected_hash
from miniet.testing.known_issues import KnownIssue, known_issue
from miniet.testing.model import Model
from miniet.testing.responses import describe


class Property(Enum):
    """What must hold for every history; each value states it."""

    READS = "A read at or above the compact revision returns the keys of that revision."
    BOUNDS = "A request fails exactly if its revision is compacted or in the future."
    WRITES = "Writes and txns get the same responses as without compaction."
    LEASES = "Leases are granted and revoked as without compaction."
    WATCHES = "A watch from the compact revision or later gets every event, in order."
    CANCELLATION = "A watch from an older revision is canceled as compacted."
    HASHES = "HashKV depends only on the history and the compact revision."
    DEFRAGMENTATION = "Defragmentation changes no response."
    RESTARTS = "A restart or kill, even during a compaction, changes no response."
    AVAILABILITY = "The server keeps running."

    @property
    def label(self) -> str:
        return self.name.lower()


PROPERTY_OF: dict[type, Property] = {
    Range: Property.READS,
    Compact: Property.BOUNDS,
    Grant: Property.LEASES,
    Revoke: Property.LEASES,
    Watch: Property.WATCHES,
    HashKV: Property.HASHES,
    Defragment: Property.DEFRAGMENTATION,
    Restart: Property.RESTARTS,
}
"""The property that a kind of request checks; the others check `WRITES`."""


class CrashError(MinietError):
    """The server has exited; the message has its last output."""


class UndecidedError(MinietError):
    """A request got no response that says anything about the property."""

    def __init__(self, request: Request, message: str) -> None:
        super().__init__(message)
        self.request = request
        self.property = PROPERTY_OF.get(type(request), Property.WRITES)


class UnsupportedRequestError(UndecidedError):
    """The server does not implement this kind of request."""


class StricterServerError(UndecidedError):
    """The server rejects a txn that writes a key twice, although etcd accepts it."""


class Target(Protocol):
    """A server under test. Its methods raise the errors above."""

    def send(self, request: Request) -> Outcome:
        """Carry out any request but a watch."""

    def watch(self, request: Watch, until: int) -> Outcome:
        """Collect events up to revision `until`, or until the watch is canceled."""


@dataclass(frozen=True)
class Violation:
    """A wrong response to the last request of `history`."""

    property: Property
    history: History
    expected: list[str]
    actual: list[str]
    issue: KnownIssue | None = None


def play(
    history: History,
    target: Target,
    checks: "Counter[Property] | None" = None,
    after: Callable[[int], object] = lambda position: None,
) -> Iterator[Violation]:
    """Send a history to an empty server, and yield each wrong response.

    It stops at a violation after which server and model may have different data.

    Args:
        checks: counts how often each property was checked.
        after: called with the position of each request that is done.
    """
    model = Model()
    for position, request in enumerate(history):
        expected = model.apply(request)
        checked = PROPERTY_OF.get(type(request), Property.WRITES)
        try:
            checked, expected, actual = _ask(target, model, request, expected, checked)
        except CrashError as crash:
            checked, actual = Property.AVAILABILITY, str(crash)
        if checks is not None:
            checks.update({checked, Property.AVAILABILITY})
        if describe(expected) != describe(actual):
            played = history[: position + 1]
            issue = known_issue(played, model, expected, actual)
            yield Violation(
                checked, played, describe(expected), describe(actual), issue
            )
            if checked not in (Property.WATCHES, Property.HASHES):
                return
        after(position)


def _ask(
    target: Target, model: Model, request: Request, expected: Outcome, checked: Property
) -> tuple[Property, Outcome, Outcome]:
    """Return the property that is checked, and the expected and actual response."""
    if isinstance(request, Watch):
        assert isinstance(expected, WatchAnswer)
        until = max((each.revision for each in model.wanted(request)), default=0)
        if expected.compact_revision:
            return Property.CANCELLATION, expected, target.watch(request, max(until, 1))
        actual = target.watch(request, until)
        return checked, _promised(model, expected), _promised(model, actual)
    actual = target.send(request)
    if isinstance(request, HashKV):
        return checked, expected_hash(model, request.revision, actual), actual
    bounds = Reason.COMPACTED, Reason.FUTURE_REVISION
    if expected in bounds or actual in bounds:
        checked = Property.BOUNDS
    return checked, expected, actual


def _promised(model: Model, answer: Outcome) -> Outcome:
    """Leave out the parts of a watch's events that etcd does not promise.

    If the txn at the compact revision changed a key twice, compaction keeps only the
    second change. And only some releases give a creation a previous pair.
    """
    if not isinstance(answer, WatchAnswer):
        return answer
    oldest = model.compact_revision
    last = {each.key: each for each, _ in answer.events if each.revision == oldest}
    twice = Counter(each.key for each in model.changes() if each.revision == oldest)
    events = [
        (each, None if each.version == 1 else previous)
        for each, previous in answer.events
        if each.revision != oldest or twice[each.key] < 2 or last[each.key] is each
    ]
    return replace(answer, events=events)
