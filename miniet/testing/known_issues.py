"""Recognizes etcd's known bugs in a violation, so that nobody reports them again.

A match never excuses a violation. It keeps a frequent bug from hiding another one.
"""

from dataclasses import dataclass
from itertools import pairwise

from miniet.releases import Release
from miniet.testing.api import (
    History,
    Outcome,
    Reason,
    Restart,
    Txn,
    WatchAnswer,
)
from miniet.testing.model import Model
from miniet.testing.responses import describe


@dataclass(frozen=True)
class KnownIssue:
    """An issue in etcd's tracker.

    keeps_deletes: the affected releases' `keeps_deletes_at_compaction`; None for all.
    """

    number: int
    summary: str
    keeps_deletes: bool | None = None

    def affects(self, release: Release) -> bool:
        return self.keeps_deletes in (None, release.keeps_deletes_at_compaction)

    @property
    def url(self) -> str:
        return f"https://github.com/etcd-io/etcd/issues/{self.number}"


LOST_DELETION = KnownIssue(
    18089, "a compaction drops the deletions at its own revision", False
)
LOST_VALUE = KnownIssue(
    22376, "a compaction deletes a key that one txn deleted and put again", True
)
LOST_REVISIONS = KnownIssue(
    17780, "a crash during a compaction lowers the revision", False
)
REPLAYED_TXN = KnownIssue(
    18667, "a restart applies a txn that had failed because of a read"
)


def known_issue(
    history: History, model: Model, expected: Outcome, actual: Outcome
) -> KnownIssue | None:
    """Return the issue that fits a wrong response to the last request, if any."""
    if isinstance(expected, WatchAnswer):
        lines = describe(actual)
        left = [
            event
            for event in expected.events
            if not model.may_be_missed(event[0])
            or describe(WatchAnswer([event]))[0] in lines  # not deleted yet
        ]
        if describe(WatchAnswer(left)) == lines:
            return LOST_DELETION
    revision = getattr(actual, "revision", model.revision)
    if revision < model.compact_revision and Restart(kill=True) in history:
        return LOST_REVISIONS
    if _follows_a_replayed_txn(history):
        return REPLAYED_TXN
    for changes in model.histories.values():
        for first, second in pairwise(changes):
            if model.may_be_missed(first) and second.revision == first.revision:
                return LOST_VALUE
    return None


def _follows_a_replayed_txn(history: History) -> bool:
    """Return whether a restart just before the last request may replay a txn."""
    model, has_failed = Model(), False
    for request in history[:-2]:
        outcome = model.apply(request)
        has_failed |= isinstance(request, Txn) and isinstance(outcome, Reason)
        has_failed &= not isinstance(request, Restart)
    return has_failed and isinstance(history[-2], Restart)
