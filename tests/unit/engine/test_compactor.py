"""When automatic compaction acts, and to which revision; the history is made up."""

from math import ceil

import pytest

from miniet.clock import ManualClock
from miniet.engine.compactor import PeriodicCompactor, RevisionCompactor

MINUTE_S, HOUR_S = 60.0, 3600.0


class PeriodicBench:
    """A compactor asked every second; the revision is the second it is asked in."""

    def __init__(self, period_s: float) -> None:
        self.clock = ManualClock()
        self.compactor = PeriodicCompactor(self.clock, period_s)
        self.second = 0
        self.asked: list[tuple[int, int]] = []

    def run(
        self, until_s: float, *, is_leader: bool = True, fails: bool = False
    ) -> list[tuple[int, int]]:
        """Return the (second, revision) of what was proposed in that time."""
        asked = []
        while self.second <= until_s:
            revision = self.compactor.step(self.second, is_leader=is_leader)
            if revision is not None:
                asked.append((self.second, revision))
                if not fails:
                    self.compactor.succeeded(revision)
            self.clock.advance(1)
            self.second += 1
        return asked


@pytest.mark.parametrize(
    ("period_s", "interval_s"),
    [
        (10, 10),
        (5 * MINUTE_S, 5 * MINUTE_S),
        (HOUR_S, HOUR_S),
        (2 * HOUR_S, HOUR_S),
        (24 * HOUR_S, HOUR_S),
    ],
)
def test_periodic_compactor_waits_a_period_then_runs_every_interval(
    period_s: float, interval_s: float
) -> None:
    bench = PeriodicBench(period_s)
    assert bench.run(period_s + 3 * interval_s) == [
        (period_s + count * interval_s, count * interval_s) for count in range(4)
    ]


@pytest.mark.parametrize("is_reset", [False, True], ids=["startup", "reset"])
@pytest.mark.parametrize("period_s", [1, 2, 5, 15, 300, HOUR_S, 3700, 2 * HOUR_S])
def test_first_periodic_compaction_keeps_the_whole_retention(
    period_s: float, is_reset: bool
) -> None:
    """As in a server, the first step comes a second after the start."""
    bench = PeriodicBench(period_s)
    if is_reset:
        bench.run(period_s)
        bench.compactor.reset()
    start = bench.second
    bench.clock.advance(1)
    bench.second += 1
    second, revision = bench.run(start + 2 * period_s + 1)[0]
    assert second - revision >= period_s
    # etcd compacts at its first sample after the period.
    pause_s = min(period_s, HOUR_S) / 10
    etcd_s = ceil(period_s / pause_s) * pause_s
    assert second - start <= etcd_s + 2


def test_follower_without_an_old_sample_does_not_compact_as_the_new_leader() -> None:
    bench = PeriodicBench(100)
    bench.clock.advance(500)
    bench.second = 500
    assert bench.run(600) == [(600, 500)]


def test_failed_compaction_is_retried_at_the_next_sample() -> None:
    bench = PeriodicBench(100)
    assert bench.run(120, fails=True) == [(100, 0), (110, 10), (120, 20)]
    assert bench.run(230) == [(130, 30), (230, 130)]


def test_periodic_compactor_samples_revisions_even_on_a_follower() -> None:
    bench = PeriodicBench(100)
    assert bench.run(355, is_leader=False) == []
    assert bench.run(360) == [(360, 260)]


def test_periodic_compactor_samples_the_revision_only_once_per_interval() -> None:
    clock = ManualClock()
    compactor = PeriodicCompactor(clock, 100)
    for revision in range(50):
        compactor.step(revision, is_leader=True)
    clock.advance(100)
    assert compactor.step(99, is_leader=True) == 0


@pytest.mark.parametrize("period_s", [1, 7, 59, 100, HOUR_S, 5400, 86400, 7 * 86400])
def test_periodic_compactor_keeps_just_enough_samples_to_span_its_retention(
    period_s: float,
) -> None:
    samples = round(period_s / (min(period_s, HOUR_S) / 10)) + 1
    assert samples_kept(period_s) == samples


def test_periodic_compactor_keeps_241_samples_for_a_one_day_retention() -> None:
    assert samples_kept(86400) == 241


def samples_kept(period_s: float) -> int:
    clock = ManualClock()
    compactor = PeriodicCompactor(clock, period_s)
    for revision in range(4000):
        compactor.step(revision, is_leader=True)
        clock.advance(min(period_s, 3600) / 10 + 1e-6)
    return len(compactor._revisions)


# ---- by revision


def test_revision_compactor_applies_its_retention_every_five_minutes() -> None:
    clock = ManualClock()
    compactor = RevisionCompactor(clock, 100)
    assert compactor.step(1000, is_leader=True) is None
    clock.advance(299)
    assert compactor.step(1000, is_leader=True) is None
    clock.advance(1)
    assert compactor.step(1000, is_leader=True) == 900
    assert compactor.step(2000, is_leader=True) is None
    clock.advance(300)
    assert compactor.step(2000, is_leader=True) == 1900


@pytest.mark.parametrize("current_revision", [1, 100])
def test_revision_compactor_skips_history_shorter_than_its_retention(
    current_revision: int,
) -> None:
    clock = ManualClock()
    compactor = RevisionCompactor(clock, 100)
    clock.advance(300)
    assert compactor.step(current_revision, is_leader=True) is None


def test_revision_compactor_does_not_repeat_a_successful_compaction() -> None:
    clock = ManualClock()
    compactor = RevisionCompactor(clock, 100)
    clock.advance(300)
    assert compactor.step(150, is_leader=True) == 50
    clock.advance(300)
    assert compactor.step(150, is_leader=True) == 50
    compactor.succeeded(50)
    clock.advance(300)
    assert compactor.step(150, is_leader=True) is None


def test_only_a_leader_compacts_by_revision() -> None:
    clock = ManualClock()
    compactor = RevisionCompactor(clock, 100)
    clock.advance(300)
    assert compactor.step(1000, is_leader=False) is None
    clock.advance(300)
    assert compactor.step(1000, is_leader=True) == 900
