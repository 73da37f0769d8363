"""Automatic compaction of the history, by time or by number of revisions.

Source: etcd v3.4.9 etcdserver/api/v3compactor.
"""

from collections import deque
from typing import Final, Protocol

from miniet.clock import Clock
from miniet.releases import REVISION_COMPACTION_S, compaction_interval_s

_SAMPLES_PER_INTERVAL: Final = 10


class Compactor(Protocol):
    """Decides when to compact, and to which revision."""

    def step(self, current_revision: int, *, is_leader: bool) -> int | None:
        """Return the revision to compact to now, or None if no compaction is due.

        Call this as often as you like: the compactor uses its own clock.
        """
        ...

    def succeeded(self, revision: int) -> None:
        """Record that the compaction was accepted, or had already been done."""
        ...

    def record(self, current_revision: int) -> None:
        """Sample the current revision; call this before a test advances the clock."""
        ...

    def reset(self) -> None:
        """Start over, because the store was emptied."""
        ...


class PeriodicCompactor:
    """Keeps the revisions of the last `period_s` seconds.

    Compactions run once per period, or once per hour if the period is longer. The
    current revision is sampled ten times as often. Each compaction uses a sample that
    is at least one period old, so the first one runs a period after the first sample.
    """

    def __init__(self, clock: Clock, period_s: float) -> None:
        self._clock = clock
        self._interval_s = compaction_interval_s(period_s)
        self._pause_s = self._interval_s / _SAMPLES_PER_INTERVAL
        self._period_s = period_s
        # Sampled revisions as (expiry time, revision), oldest first. A sample expires
        # one retention period after it was taken. `record` drops all expired samples
        # except the newest.
        self._revisions: deque[tuple[float, int]] = deque()
        self._next_compaction_s = self._next_sample_s = 0.0
        self.reset()

    def record(self, current_revision: int) -> None:
        now_s = self._clock.monotonic_s()
        self._revisions.append((now_s + self._period_s, current_revision))
        while len(self._revisions) > 1 and self._revisions[1][0] <= now_s:
            self._revisions.popleft()
        self._next_sample_s = now_s

    def reset(self) -> None:
        self._revisions.clear()
        self._next_compaction_s = self._next_sample_s = self._clock.monotonic_s()

    def step(self, current_revision: int, *, is_leader: bool) -> int | None:
        now_s = self._clock.monotonic_s()
        if now_s < self._next_sample_s:
            return None
        # Followers take samples too, so that a new leader already has them.
        self.record(current_revision)
        self._next_sample_s = now_s + self._pause_s
        expiry_s, revision = self._revisions[0]
        if not is_leader or now_s < max(expiry_s, self._next_compaction_s):
            return None
        return revision

    def succeeded(self, revision: int) -> None:
        self._next_compaction_s = self._clock.monotonic_s() + self._interval_s


class RevisionCompactor:
    """Keeps the last `retention` revisions; checks every five minutes."""

    def __init__(self, clock: Clock, retention: int) -> None:
        self._clock = clock
        self._retention = retention
        self._compacted = 0
        self._next_s = clock.monotonic_s() + REVISION_COMPACTION_S

    def step(self, current_revision: int, *, is_leader: bool) -> int | None:
        now_s = self._clock.monotonic_s()
        if now_s < self._next_s:
            return None
        self._next_s = now_s + REVISION_COMPACTION_S
        target = current_revision - self._retention
        if not is_leader or target <= 0 or target == self._compacted:
            return None
        return target

    def succeeded(self, revision: int) -> None:
        self._compacted = revision

    def record(self, current_revision: int) -> None:
        """Do nothing: retention does not depend on time."""

    def reset(self) -> None:
        self._compacted = 0
        self._next_s = self._clock.monotonic_s() + REVISION_COMPACTION_S
