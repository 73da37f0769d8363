"""Captures at a clock's pace."""

from itertools import pairwise

import pytest

from miniet.clock import ManualClock
from miniet.memory.capture import Capture
from miniet.memory.timeline import Timeline
from tests.unit.memory.captures import capture


class Source:
    """A server that holds what it is told to."""

    def __init__(self, clock: ManualClock) -> None:
        self.clock = clock
        self.read_s = 0.0
        self.count = 0

    def read(self) -> Capture:
        self.count += 1
        self.clock.advance(self.read_s)
        return capture(time_s=self.clock.monotonic_s())


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def source(clock: ManualClock) -> Source:
    return Source(clock)


def run(timeline: Timeline, clock: ManualClock, seconds: float) -> None:
    end_s = clock.monotonic_s() + seconds
    while clock.monotonic_s() < end_s:
        clock.advance(timeline.step())


def test_timeline_records_one_point_per_period(
    clock: ManualClock, source: Source
) -> None:
    timeline = Timeline(source.read, clock, period_s=2.0)
    assert timeline.step() == 2.0
    clock.advance(1.5)
    assert timeline.step() == 0.5
    assert source.count == 1
    clock.advance(0.5)
    timeline.step()
    assert [point.time_s for point in timeline.points] == [0.0, 2.0]


def test_timeline_waits_a_full_period_after_a_slow_sample(
    clock: ManualClock, source: Source
) -> None:
    source.read_s = 3.0
    timeline = Timeline(source.read, clock, period_s=2.0)
    assert timeline.step() == 2.0


def test_long_timeline_is_downsampled_to_points_max(
    clock: ManualClock, source: Source
) -> None:
    timeline = Timeline(source.read, clock, points_max=8)
    run(timeline, clock, 1_000)
    times = [point.time_s for point in timeline.points]
    assert 4 <= len(times) <= 8
    assert times == sorted(times)
    assert times[0] == 0.0
    assert times[-1] > 1_000 - timeline.period_s
    gaps = [b - a for a, b in pairwise(times)]
    assert max(gaps) <= 2 * timeline.period_s
    assert source.count < 60
