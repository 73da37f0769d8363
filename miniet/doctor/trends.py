"""Shapes in a series of sizes: lasting growth, peaks, and where a rise began."""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from statistics import linear_regression

from miniet.units import MIB

RISE_BYTES_MIN = 64 * MIB
PEAK_RATIO = 1.5
_GROWTH_RATIO = 1.2
_WINDOWS = 6
_LEAD_UP = 30
"""Samples before a peak in which its rise is looked for first."""


@dataclass(frozen=True, slots=True)
class Growth:
    """Growth that lasts until the end of a series."""

    start: int
    bytes_per_s: float


def quantile(sizes: Sequence[float], share: float) -> float:
    """Return the size that `share` of all sizes are below."""
    return sorted(sizes)[int(share * (len(sizes) - 1))]


def is_rise(low: float, high: float, ratio: float = PEAK_RATIO) -> bool:
    """Return whether a difference matters, both in bytes and as a ratio."""
    return high >= max(ratio * low, low + RISE_BYTES_MIN)


def growth_of(times: Sequence[float], sizes: Sequence[float]) -> Growth | None:
    """Find the longest final period in which the lows keep rising.

    Spikes and sawtooths return to their lows; a leak does not. The last tooth of a
    sawtooth rises too, so growth must also exceed what was usual before it.
    """
    span_s = times[-1] - times[0]
    while span_s:
        marks = (times[-1] - span_s * n / _WINDOWS for n in range(_WINDOWS, 0, -1))
        edges = [*(bisect_left(times, mark) for mark in marks), len(times)]
        if len(times) - edges[0] < 2 * _WINDOWS:
            break
        if (
            max(b - a for a, b in pairwise(times[edges[-2] - 1 :]))
            > span_s / _WINDOWS / 2
        ):
            break  # the growth may have ended in this gap
        span_s *= 0.7
        windows = [range(a, b) for a, b in pairwise(edges) if a < b]
        lows = [min(window, key=sizes.__getitem__) for window in windows]
        floor = [sizes[index] for index in lows]
        least = (floor[-1] - floor[0]) / _WINDOWS / 4
        usual = quantile(sizes[: lows[0] + 1], 0.9)
        if (
            len(lows) >= _WINDOWS - 1
            and all(b - a > least for a, b in pairwise(floor))
            and is_rise(max(usual, floor[0]), floor[-1], _GROWTH_RATIO)
        ):
            fitted = linear_regression([times[n] for n in lows[1:]], floor[1:])
            return Growth(lows[0], fitted.slope)
    return None


def peaks_of(sizes: Sequence[float]) -> list[int]:
    """Return the top of each excursion far above the usual size, highest first."""
    usual, tops = quantile(sizes, 0.2), []
    for is_high, run in groupby(range(len(sizes)), lambda n: is_rise(usual, sizes[n])):
        if is_high:
            tops.append(max(run, key=sizes.__getitem__))
    return sorted(tops, key=lambda index: -sizes[index])


def onset_of(sizes: Sequence[float], peak: int) -> int:
    """Return the last sample before the rise to a peak."""
    top, low = sizes[peak], quantile(sizes[: peak + 1], 0.1)
    recent = min(sizes[max(0, peak - _LEAD_UP) : peak + 1])
    if 2 * (top - recent) >= top - low:
        low = recent
    return next(n for n in range(peak, -1, -1) if sizes[n] <= low + (top - low) / 20)
