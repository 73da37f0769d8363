"""Recognizes etcd's known bugs in a violation, so that nobody reports them again.

A violation matches a bug if the release has the bug, the history contains its cause,
and the response shows its symptom. Matching keeps a frequent bug from hiding others.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import combinations, pairwise

from miniet.releases import Release, release_of
from miniet.testing.api import (
    Change,
    Compact,
    DeleteRange,
    HashAnswer,
    HashKV,
    History,
    Outcome,
    ProgressAnswer,
    Put,
    Range,
    RangeAnswer,
    Reason,
    Request,
    Restart,
    StopReading,
    Txn,
    WatchAnswer,
)
from miniet.testing.generator import operations_of, overlaps
from miniet.testing.model import Model
from miniet.testing.responses import describe

_LOST_VALUE_FATAL = "range failed to find revision pair"
"""What etcd logs when it exits because its index names a deleted record."""
_CAUSES_MAX = 8
"""The most requests or changes to try as the cause of a bug. If there are more
candidates, only the most recent ones are tried."""


@dataclass(frozen=True)
class _Evidence:
    """A wrong response to a history's last request, to match against known bugs.

    `model` has applied the whole history.
    """

    history: History
    model: Model
    expected: Outcome
    actual: Outcome

    def model_after(self, history: History) -> Model:
        model = Model(release=self.model.release)
        for request in history:
            model.apply(request)
        return model

    def is_response_of(self, model: Model) -> bool:
        return describe(model.apply(self.history[-1])) == describe(self.actual)

    def missing(self) -> list[Change]:
        """Return the events that a watcher missed; empty if anything else is wrong."""
        expected, actual = self.expected, self.actual
        if not (isinstance(expected, WatchAnswer) and isinstance(actual, WatchAnswer)):
            return []
        lines = describe(actual)
        left = [e for e in expected.events if describe(WatchAnswer([e]))[0] in lines]
        if describe(replace(expected, events=left)) != lines:
            return []
        return [each[0] for each in expected.events if each not in left]


@dataclass(frozen=True)
class KnownIssue:
    """An issue in etcd's tracker."""

    number: int
    summary: str
    affects: Callable[[Release], bool]
    explains: Callable[[_Evidence], bool]

    @property
    def url(self) -> str:
        return f"https://github.com/etcd-io/etcd/issues/{self.number}"


def _fixed_in(*versions: str) -> Callable[[Release], bool]:
    """Return a predicate that is true for the releases that lack a fix.

    `versions` lists the first fixed patch release of each minor version.
    """
    fixes = {each.minor: each.patch for each in map(release_of, versions)}
    return lambda release: (
        release.minor < min(fixes) or release.patch < fixes.get(release.minor, 0)
    )


def _lacks_deletions(found: _Evidence) -> bool:
    missing = found.missing()
    return bool(missing) and all(map(found.model.may_be_missed, missing))


def _skips_compacted_events(found: _Evidence) -> bool:
    """Return whether a watcher skipped compacted events without being canceled.

    etcd has this bug only when the watch stream is full. So the history must stop
    reading events, or open many identical watchers.
    """
    expected, actual = found.expected, found.actual
    if not any(
        isinstance(each, StopReading) or getattr(each, "count", 1) > 1
        for each in found.history
    ):
        return False
    if isinstance(expected, WatchAnswer) and isinstance(actual, WatchAnswer):
        is_continued = actual.events[: len(expected.events)] == expected.events
        # The watcher should have been canceled as compacted, but it kept running. That
        # matches the bug even if the watcher was canceled by a later compaction, after
        # it had received further events.
        went_on = actual.events != expected.events or not actual.compact_revision
        if is_continued and expected.compact_revision and went_on:
            return True
    missing = found.missing()
    if not (missing and isinstance(actual, WatchAnswer)):
        return False
    # The bug makes the watcher jump ahead to another watcher's revision, which can also
    # skip events that are not compacted. So require only that the jump began below the
    # compact revision.
    gap = missing[0].revision
    received = [each.revision + 1 for each, _ in actual.events if each.revision < gap]
    starts = [each.start_revision for each in found.model.watchers.values()]
    position = max(received, default=min([gap, *starts]))
    return position < found.model.compact_revision


def _has_lower_revision(found: _Evidence) -> bool:
    """Return whether the keys are correct, but a restart has lowered the revision.

    The restart loses the revisions whose records a compaction has deleted. The server
    then replays later writes from the WAL, so these get lower revisions too.
    """
    expected, actual = found.expected, found.actual
    if not (isinstance(expected, RangeAnswer) and isinstance(actual, RangeAnswer)):
        return False
    lost_count = expected.revision - actual.revision
    return any(
        describe(_lowered(expected, compacted, lost_count)) == describe(actual)
        for recorded, compacted in _compactions_before_restart(found)
        if 0 < lost_count <= compacted - recorded
    )


def _compactions_before_restart(found: _Evidence) -> Iterator[tuple[int, int]]:
    """Yield (highest mod revision of a live key, compact revision) per compaction.

    Only compactions before the last restart are included, and only if they were at the
    revision that was then current.
    """
    model = Model(release=found.model.release)
    restarts = [n for n, each in enumerate(found.history) if isinstance(each, Restart)]
    for request in found.history[: max(restarts, default=0)]:
        model.apply(request)
        if isinstance(request, Compact) and request.revision == model.revision:
            live = model.pairs(model.revision)
            yield max((each.revision for each in live), default=1), model.revision


def _lowered(answer: RangeAnswer, first: int, count: int) -> RangeAnswer:
    """Subtract `count` from every revision in `answer` that is at least `first`."""

    def lower(revision: int) -> int:
        return revision - count if revision >= first else revision

    pairs = [
        replace(
            each,
            revision=lower(each.revision),
            create_revision=lower(each.create_revision),
        )
        for each in answer.pairs
    ]
    return replace(answer, revision=lower(answer.revision), pairs=pairs)


def _has_replayed_txns(found: _Evidence) -> bool:
    return any(
        found.is_response_of(found.model_after(each)) for each in _replays(found)
    )


def _replays(found: _Evidence) -> Iterator[History]:
    """Yield copies of the history in which failed txns succeed instead.

    This models an etcd bug: a txn fails because of one of its reads, but the last
    restart applies the txn's writes anyway. Each copy removes the reads from one more
    failed txn.
    """
    *history, _ = found.history
    model, failed, replayed = Model(release=found.model.release), list[int](), []
    for position, request in enumerate(history):
        outcome = model.apply(request)
        if isinstance(request, Txn) and isinstance(outcome, Reason):
            failed.append(position)
        elif isinstance(request, Restart):
            replayed, failed = failed, []
    for position in reversed(replayed[-_CAUSES_MAX:]):
        txn = history[position]
        assert isinstance(txn, Txn)
        success, failure = (
            tuple(each for each in branch if not isinstance(each, Range))
            for branch in (txn.success, txn.failure)
        )
        history[position] = Txn(txn.compare, success, failure)
        yield history


def _lacks_values(found: _Evidence) -> bool:
    expected, actual, model = found.expected, found.actual, found.model
    lost = [
        second
        for changes in model.histories.values()
        for first, second in pairwise(changes)
        if model.may_be_missed(first) and second.revision == first.revision
    ]
    if isinstance(actual, HashAnswer):
        lost = lost or _unseen_by_hash(model, found.history[-1])
    if not lost or isinstance(actual, str):
        return bool(lost) and _LOST_VALUE_FATAL in str(actual)
    if isinstance(expected, HashAnswer) and isinstance(actual, HashAnswer):
        return expected.compact_revision == actual.compact_revision
    if isinstance(expected, WatchAnswer) and isinstance(actual, WatchAnswer):
        return _without(lost, expected) == _without(lost, actual)
    # After a restart, the server behaves as if the lost changes had never happened,
    # because it rebuilds its index from the remaining records. So remove each subset of
    # the lost changes from the model, and see whether the model then gives the server's
    # response.
    lost = sorted(lost, key=lambda change: change.revision)[-_CAUSES_MAX:]
    before = found.model_after(found.history[:-1])
    for some in (c for n in range(len(lost)) for c in combinations(lost, n + 1)):
        damaged = before.copy()
        for change in some:
            damaged.histories[change.key].remove(change)
        if found.is_response_of(damaged):
            return True
    return False


def _unseen_by_hash(model: Model, request: Request) -> list[Change]:
    """Return the live key-value pairs if HashKV overlooks them all; else an empty list.

    HashKV first determines which records a compaction would keep. It overlooks a key
    that was deleted and put again at the hashed revision. If it finds no record to
    keep, it hashes every record.
    """
    assert isinstance(request, HashKV)
    revision = request.revision or model.revision
    deleted = {
        c.key for c in model.changes() if c.is_deletion and c.revision == revision
    }
    live = model.pairs(revision)
    return live if all(pair.key in deleted for pair in live) else []


def _without(lost: list[Change], answer: WatchAnswer) -> list[str]:
    """Describe a watch's response without the events and values of `lost`."""
    places = {(each.key, each.revision) for each in lost}
    events = [
        (
            each,
            None if previous and (each.key, previous.revision) in places else previous,
        )
        for each, previous in answer.events
        if (each.key, each.revision) not in places
    ]
    return describe(replace(answer, events=events))


def _keeps_a_deleted_value(found: _Evidence) -> bool:
    """Return whether the server crashed on a put whose key the txn had just deleted."""
    operations = [*operations_of(found.history[-1])]
    is_crash = found.expected is Reason.KEY_NOT_FOUND and isinstance(found.actual, str)
    return is_crash and any(
        isinstance(put, Put)
        and (put.ignore_value or put.ignore_lease)
        and isinstance(delete, DeleteRange)
        and overlaps(put, delete)
        for delete, put in combinations(operations, 2)
    )


LOST_DELETION = KnownIssue(
    18089,
    "a compaction drops the deletions at its own revision",
    lambda release: not release.keeps_deletes_at_compaction,
    _lacks_deletions,
)
SKIPPED_EVENTS = KnownIssue(
    17529,
    "a watcher on a full stream skips compacted events without a notice",
    _fixed_in("3.4.31", "3.5.13"),
    _skips_compacted_events,
)
EARLY_PROGRESS = KnownIssue(
    15220,
    "a progress response overtakes the events of a watcher",
    _fixed_in("3.4.25", "3.5.8"),
    lambda found: isinstance(found.actual, ProgressAnswer),
)
LOST_REVISIONS = KnownIssue(
    17780,
    "a crash during a compaction lowers the revision",
    _fixed_in("3.4.32", "3.5.14"),
    _has_lower_revision,
)
REPLAYED_TXN = KnownIssue(
    18667,
    "a restart applies a txn that had failed because of a read",
    lambda release: release.minor < release_of("3.7").minor,
    _has_replayed_txns,
)
LOST_VALUE = KnownIssue(
    22376,
    "a compaction deletes a key that one txn deleted and put again",
    lambda release: release.keeps_deletes_at_compaction,
    _lacks_values,
)
UNCHECKED_OVERLAP = KnownIssue(
    22445,
    "a txn may put a key that it has deleted; keeping its value or lease then crashes",
    lambda release: True,
    _keeps_a_deleted_value,
)
KNOWN_ISSUES = (
    LOST_DELETION,
    SKIPPED_EVENTS,
    EARLY_PROGRESS,
    LOST_REVISIONS,
    REPLAYED_TXN,
    LOST_VALUE,
    UNCHECKED_OVERLAP,
)


def known_issue(
    history: History, model: Model, expected: Outcome, actual: Outcome
) -> KnownIssue | None:
    """Return the issue that explains a wrong response to the last request, if any."""
    found = _Evidence(history, model, expected, actual)
    possible = (each for each in KNOWN_ISSUES if each.affects(model.release))
    return next((each for each in possible if each.explains(found)), None)
