"""Shapes in a series of sizes: lasting growth, peaks, and where a rise began."""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from statistics import linear_regression

from miniet.diagnosis.doctor.thresholds import GROWTH_RATIO, PEAK_RATIO, RISE_BYTES_MIN

_WINDOWS = 6
"""A period is split into this many windows to detect growth. Their minimums seldom all
rise by chance."""
_SHRINK = 0.7
"""If a period shows no growth, the next attempt uses this share of its length."""
_EVEN_SHARE = 0.25
"""Growth is steady if every window adds at least this share of the mean increase."""
_QUARTERS = 4
"""The number of windows that `is_steady` uses. It checks rises that are too short to
split into `_WINDOWS` windows."""
_LOW_QUANTILE, _TOP_QUANTILE = 0.1, 0.9
"""The quantiles that give the usual low and high of a series, without outliers."""
_CALM_QUANTILE = 0.2
"""The quantile that serves as the baseline for peaks. It is low, so that peaks are
found even if they fill most of a series."""
_ONSET_SHARE = 0.05
"""A rise has begun once it has covered this share of its height."""
_WARM_UP_SHARE = 1 / 3
"""A slow climb before a steep rise counts as part of that rise if it exceeds this share
of the rise's total height."""
_LEAD_UP = 30
"""The start of a rise is first searched for within this many samples of its peak."""
_KNEE_RATIO = 6
"""The slope must increase by at least this factor at the start of a rise."""


@dataclass(frozen=True, slots=True)
class Growth:
    """Growth that lasts until the end of a series."""

    start: int
    bytes_per_s: float


def quantile(sizes: Sequence[float], share: float) -> float:
    """Return the size that `share` of all sizes are below."""
    return sorted(sizes)[int(share * (len(sizes) - 1))]


def is_rise(low: float, high: float, ratio: float = PEAK_RATIO) -> bool:
    """Return whether `high` exceeds `low` by enough, both in bytes and as a ratio."""
    return high >= max(ratio * low, low + RISE_BYTES_MIN)


def growth_of(times: Sequence[float], sizes: Sequence[float]) -> Growth | None:
    """Find the longest period at the end of a series in which the minimums rise.

    The period is split into windows, and their minimums are compared. Spikes and
    sawtooths return to their minimum, but a leak does not. The last tooth of a sawtooth
    rises too, so growth must also exceed the usual level before it.
    """
    span_s = times[-1] - times[0]
    while span_s:
        marks = (times[-1] - span_s * n / _WINDOWS for n in range(_WINDOWS, 0, -1))
        edges = [*(bisect_left(times, mark) for mark in marks), len(times)]
        if len(times) - edges[0] < 2 * _WINDOWS:  # each window needs two samples
            break
        gap_s = max(b - a for a, b in pairwise(times[edges[-2] - 1 :]))
        if gap_s > span_s / _WINDOWS / 2:
            break  # the growth may have ended while samples were missing
        span_s *= _SHRINK
        windows = [range(a, b) for a, b in pairwise(edges) if a < b]
        lows = [min(window, key=sizes.__getitem__) for window in windows]
        floor = [sizes[index] for index in lows]
        least = _EVEN_SHARE * (floor[-1] - floor[0]) / _WINDOWS
        usual = quantile(sizes[: lows[0] + 1], _TOP_QUANTILE)
        if (
            len(lows) >= _WINDOWS - 1
            and all(b - a > least for a, b in pairwise(floor))
            and is_rise(max(usual, floor[0]), floor[-1], GROWTH_RATIO)
        ):
            fitted = linear_regression([times[n] for n in lows[1:]], floor[1:])
            window_s = (times[-1] - times[edges[0]]) / _WINDOWS
            start = _earlier_low(times, sizes, lows[0], window_s, least)
            return Growth(_knee(times, sizes, start, lows[-1]), fitted.slope)
    return None


def _earlier_low(
    times: Sequence[float],
    sizes: Sequence[float],
    low: int,
    window_s: float,
    least: float,
) -> int:
    """Return the index where growth began, searching back from sample `low`.

    The search moves back by up to `window_s` seconds at a time, to the smallest sample
    in that window. It stops when a move would lower the size by `least` bytes or less.
    """
    while window := range(bisect_left(times, times[low] - window_s), low):
        earlier = min(window, key=sizes.__getitem__)
        if sizes[low] - sizes[earlier] <= least:
            break
        low = earlier
    return low


def is_steady(times: Sequence[float], sizes: Sequence[float]) -> bool:
    """Return whether `sizes` grew throughout the period, not in a single jump.

    Each quarter of the period must grow by over `_EVEN_SHARE` of the mean growth per
    quarter. The result is False if the samples have a long gap.
    """
    span_s, rise = times[-1] - times[0], sizes[-1] - sizes[0]
    if not span_s or max(b - a for a, b in pairwise(times)) > span_s / _WINDOWS:
        return False
    marks = (times[-1] - span_s * n / _QUARTERS for n in reversed(range(_QUARTERS)))
    floor = [sizes[0], *(min(sizes[bisect_left(times, mark) :]) for mark in marks)]
    return all(b - a > _EVEN_SHARE * rise / _QUARTERS > 0 for a, b in pairwise(floor))


def peaks_of(sizes: Sequence[float]) -> list[int]:
    """Return the index of each peak far above the usual size, highest first."""
    usual, tops = quantile(sizes, _CALM_QUANTILE), []
    for is_high, run in groupby(range(len(sizes)), lambda n: is_rise(usual, sizes[n])):
        if is_high:
            tops.append(max(run, key=sizes.__getitem__))
    return sorted(tops, key=lambda index: -sizes[index])


def onset_of(times: Sequence[float], sizes: Sequence[float], peak: int) -> int:
    """Return the index of the last sample before the rise to sample `peak`."""
    first = _after_earlier_peak(sizes, peak)
    top = sizes[peak]
    low = min(top, quantile(sizes[first : peak + 1], _LOW_QUANTILE))
    recent = min(sizes[max(first, peak - _LEAD_UP) : peak + 1])
    if top - recent >= (top - low) / 2:
        low = recent
    level = low + _ONSET_SHARE * (top - low)
    start = next(n for n in range(peak, -1, -1) if sizes[n] <= level)
    return _knee(times, sizes, start, peak)


def _after_earlier_peak(sizes: Sequence[float], peak: int) -> int:
    """Return the index just after the last peak before `peak`; 0 if there is none."""
    valley = sizes[peak]
    for index in range(peak, -1, -1):
        if is_rise(valley, sizes[index]):
            return index + 1
        valley = min(valley, sizes[index])
    return 0


def _knee(times: Sequence[float], sizes: Sequence[float], start: int, peak: int) -> int:
    """Return the index where the rise begins, after any slow and small warm-up."""

    def slope(a: int, b: int) -> float:
        return (sizes[b] - sizes[a]) / (times[b] - times[a] or 1)

    low, rise = sizes[start], sizes[peak] - sizes[start]
    if rise <= 0:
        return start
    half = next(n for n in range(start, peak + 1) if sizes[n] >= low + rise / 2)
    mean = slope(start, half)
    knee = min(
        range(start, half), key=lambda n: sizes[n] - mean * (times[n] - times[start])
    )
    while knee > start and _KNEE_RATIO * slope(knee - 1, knee) > slope(knee, half):
        knee -= 1
    is_slow = _KNEE_RATIO * slope(start, knee) <= slope(knee, half)
    return knee if is_slow and sizes[knee] - low <= _WARM_UP_SHARE * rise else start
