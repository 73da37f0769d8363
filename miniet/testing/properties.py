"""The properties of compaction, and `play`, which checks them on one history.

An error must have etcd's text and its gRPC code. An open watcher violates `delivery` if
it waits 5 s for an event while reads succeed, or if a compaction cancels it although it
was up to date and has never had an event.

These are not violations:

- HashKV at or below the compact revision fails or returns a cached hash, depending
  on the release. If no key exists at its revision, the hash may change while a
  compaction runs.
- If the txn at the compact revision changed a key twice, a watch may get only the
  second change.
- Key-value pairs that are equal in the sort target may come in any order.
- An event may lack its previous value if that was compacted.
- A server may reject a txn that deletes from a key onward and also puts a key in that
  range.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum
from typing import Protocol, get_args

from miniet.errors import MinietError
from miniet.releases import BASE_RELEASE, Release
from miniet.testing.api import (
    Compact,
    Defragment,
    Grant,
    HashKV,
    History,
    MeasureSpace,
    Outcome,
    ProgressAnswer,
    Range,
    ReadEvents,
    Reason,
    Request,
    Restart,
    Revoke,
    SizeAnswer,
    StreamRequest,
    Watch,
    WatchAnswer,
)
from miniet.testing.hashes import expected_hash
from miniet.testing.known_issues import KnownIssue, known_issue
from miniet.testing.model import Model
from miniet.testing.responses import describe, with_ties_as_in
from miniet.testing.space import shows_in_size, size_limit
from miniet.testing.watchers import Stream, Watchers, promised


class Property(Enum):
    """The properties that every history must satisfy. Each value is a description."""

    READS = "A read at or above the compact revision returns the keys of that revision."
    BOUNDS = "A request fails exactly if its revision is compacted or in the future."
    WRITES = "Writes and txns get the same responses as without compaction."
    LEASES = "Leases are granted and revoked as without compaction."
    WATCHES = "A watch from the compact revision or later gets every event, in order."
    CANCELLATION = "A watch from an older revision is canceled as compacted."
    DELIVERY = "An open watcher gets every event, or one compaction notice and no more."
    PROGRESS = "No progress response overtakes an event of an open watcher."
    HASHES = "HashKV depends only on the history and the compact revision."
    DEFRAGMENTATION = "Defragmentation changes no response."
    RESTARTS = "A restart or kill, even during a compaction, changes no response."
    AVAILABILITY = "The server keeps running."
    SPACE = "Compaction and defragmentation free the space of the old revisions."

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
    MeasureSpace: Property.SPACE,
    **dict.fromkeys(get_args(StreamRequest), Property.DELIVERY),
}
"""The property that each request type checks. Unlisted types check `WRITES`."""
OF_WATCHES = (
    Property.WATCHES,
    Property.CANCELLATION,
    Property.DELIVERY,
    Property.PROGRESS,
)
_CLOSES = "the server keeps running when the client then closes its watch stream"


class CrashError(MinietError):
    """The server has exited; the message has its last output."""


class UndecidedError(MinietError):
    """A request failed in a way that neither confirms nor violates its property."""

    def __init__(self, request: Request, message: str) -> None:
        super().__init__(message)
        self.request = request
        self.property = PROPERTY_OF.get(type(request), Property.WRITES)


class UnsupportedRequestError(UndecidedError):
    """The server does not implement this kind of request."""


class SlowCompactionError(UndecidedError):
    """The server's flags make a compaction too slow to wait for its space."""


class InvalidRequestError(UndecidedError, ValueError):
    """The server rejects a request as invalid, too large or not permitted."""


class StricterServerError(InvalidRequestError):
    """The server rejects a txn that writes a key twice, although etcd accepts it."""


class Target(Protocol):
    """A server under test. Its methods may raise `CrashError` or `UndecidedError`."""

    def send(self, request: Request) -> Outcome:
        """Send a request that does not involve a watch, and return the response."""

    def watch(self, request: Watch, until: int) -> Outcome:
        """Collect events up to revision `until`, or until the watch is canceled."""

    def measure(self, awaited_bytes: int | None) -> Outcome:
        """Defragment the database, and return its size.

        If `awaited_bytes` is set, retry for a while until the size is at most that.
        """

    def open_stream(self) -> Stream:
        """Begin a Watch call for the watchers that stay open."""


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
    checks: Counter[Property] | None = None,
    after: Callable[[int], object] = lambda position: None,
    release: Release = BASE_RELEASE,
    exercised: set[Property] | None = None,
    may_get_snapshots: bool = False,
    other_records: Callable[[], Iterable[int]] = tuple,
) -> Iterator[Violation]:
    """Send a history to an empty server, and yield each wrong response.

    Stop after a violation that may have left server and model with different data.

    Args:
        checks: counts how often each property was checked.
        after: called with the index of each request once it completes.
        release: the etcd release whose rules the server follows.
        exercised: collects the properties that were checked in a state where a
            compaction could affect the result.
        may_get_snapshots: whether the server is a follower that may receive a snapshot
            from the leader. All its watchers must then catch up, so a compaction can
            cancel even an idle watcher.
        other_records: returns the sizes of the records that the history did not write.
    """
    model, checks = Model(release=release), Counter() if checks is None else checks
    exercised = set() if exercised is None else exercised
    watchers = Watchers(model, lambda: target.open_stream(), may_get_snapshots)
    try:
        for position, request in enumerate(history):
            expected = model.apply(request)
            try:
                if isinstance(request, StreamRequest):
                    checked, expected, actual = _ask_stream(watchers, request, checks)
                    if watchers.has_crossed:
                        exercised.add(Property.DELIVERY)
                    if watchers.has_progress:
                        exercised.add(Property.PROGRESS)
                else:
                    ended = watchers.close() if isinstance(request, Restart) else []
                    checked, expected, actual = _ask(
                        target, model, request, expected, other_records
                    )
                    checks[checked] += 1
                    if _exercises(checked, model, expected):
                        exercised |= {checked, Property.AVAILABILITY}
                    watchers.open(ended)
            except CrashError as crash:
                checked, actual = Property.AVAILABILITY, str(crash)
            checks[Property.AVAILABILITY] += 1
            if expected != actual and describe(expected) != describe(actual):
                played = history[: position + 1]
                issue = known_issue(played, model, expected, actual)
                yield Violation(
                    checked, played, describe(expected), describe(actual), issue
                )
                if checked not in (*OF_WATCHES, Property.HASHES, Property.SPACE):
                    return
            after(position)
        try:
            watchers.close()
        except CrashError as crash:
            lines = describe(str(crash))
            yield Violation(Property.AVAILABILITY, history, [_CLOSES], lines)
    finally:
        watchers.abandon()


def _exercises(checked: Property, model: Model, expected: Outcome) -> bool:
    """Return whether a compaction could affect the check of this response.

    That needs an earlier compaction, and a response that tests the property `checked`.
    For example, a rejected HashKV does not test hashes.
    """
    if model.compact_revision <= 1:
        return False
    if checked is Property.BOUNDS:
        return expected is Reason.COMPACTED
    if checked is Property.SPACE:
        return shows_in_size(model)
    return not isinstance(expected, Reason)


def _ask_stream(
    watchers: Watchers, request: StreamRequest, checks: Counter[Property]
) -> tuple[Property, Outcome, Outcome]:
    if isinstance(request, ReadEvents) and watchers.are_open:
        checks.update([Property.DELIVERY, *[Property.PROGRESS] * watchers.has_asked])
    expected, actual = watchers.apply(request)
    is_early = isinstance(actual, ProgressAnswer)
    return Property.PROGRESS if is_early else Property.DELIVERY, expected, actual


def _ask(
    target: Target,
    model: Model,
    request: Request,
    expected: Outcome,
    other_records: Callable[[], Iterable[int]],
) -> tuple[Property, Outcome, Outcome]:
    """Return the property that is checked, and the expected and actual response."""
    checked = PROPERTY_OF.get(type(request), Property.WRITES)
    if isinstance(request, Watch):
        assert isinstance(expected, WatchAnswer)
        if expected.compact_revision:
            until = max((each.revision for each in model.wanted(request)), default=1)
            return Property.CANCELLATION, expected, target.watch(request, until)
        expected = replace(expected, events=promised(model, expected.events))
        actual = target.watch(request, _last_certain_revision(model, expected))
        return checked, expected, _promised(model, actual)
    if isinstance(request, MeasureSpace):
        limit = size_limit(model, other_records())
        actual = target.measure(limit if model.may_be_compacting else None)
        fits = isinstance(actual, SizeAnswer) and actual.size_bytes <= limit
        return checked, actual if fits else SizeAnswer(limit, is_limit=True), actual
    actual = target.send(request)
    if isinstance(request, HashKV):
        return checked, expected_hash(model, request.revision, actual), actual
    bounds = Reason.COMPACTED, Reason.FUTURE_REVISION
    if expected in bounds or actual in bounds:
        checked = Property.BOUNDS
    return checked, with_ties_as_in(actual, expected), actual


def _last_certain_revision(model: Model, answer: WatchAnswer) -> int:
    """Return the revision of the last event that the release is sure to send, or 0."""
    keeps_all = model.release.keeps_deletes_at_compaction
    changes = (change for change, _ in answer.events)
    certain = (each for each in changes if keeps_all or not model.may_be_missed(each))
    return max((each.revision for each in certain), default=0)


def _promised(model: Model, answer: Outcome) -> Outcome:
    if not isinstance(answer, WatchAnswer):
        return answer
    return replace(answer, events=promised(model, answer.events))
