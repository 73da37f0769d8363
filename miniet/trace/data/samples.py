"""`Samples`: the sizes of a trace over time, in bounded memory.

`Timeline` is not used, because it keeps evenly spaced captures. A trace must also keep
each peak and each mark, and cannot afford a capture for every point.
"""

from collections import Counter
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

from miniet.memory.components import Component
from miniet.trace.data.marks import Mark

FILE, IN_USE, MAPPED = "backend size", "backend size in use", "mapped backend"
BACKEND_ROWS = (FILE, IN_USE, MAPPED)
"""The rows for sizes that are not on the heap. Diffs of captures use the same names."""
HEAP = "Python heap"
HEAP_ROWS = tuple(component.label for component in Component)

COUNT_MAX = 600
_INTERVAL_COUNT = 64
_OWN_MARKS_MAX = 200


@dataclass(slots=True)
class Sample:
    """The server's memory at one moment."""

    time_s: float
    """Seconds since the trace began, without the pauses for measuring."""
    sizes: dict[str, int]
    """Bytes of each component, the whole heap and the backend, by label. `MAPPED` is
    missing if the operating system does not report it."""
    is_measured: bool
    """Whether the heap sizes come from tracemalloc alone, without estimates."""
    marks: Counter[Mark] = field(default_factory=Counter)
    """The marks since the previous sample, and how often each occurred."""
    is_walked: bool = False
    """Whether this sample was measured by attributing every traced block. Unlike with
    `is_measured`, memory from before the trace may still be estimated."""


class Samples:
    """At most `COUNT_MAX` samples, oldest first."""

    def __init__(self) -> None:
        self.all: list[Sample] = []

    def add(self, sample: Sample) -> None:
        """Append a sample; of consecutive equal ones, keep the first and the last."""
        last = self.all[-2:]
        if (
            len(last) == 2
            and not last[1].marks
            and last[0].sizes == last[1].sizes == sample.sizes
        ):
            sample.is_measured |= last[1].is_measured
            sample.is_walked |= self.all.pop().is_walked
        self.all.append(sample)
        if len(self.all) > COUNT_MAX:
            self._thin(merges_all=False)
            if len(self.all) > COUNT_MAX * 3 // 4:
                self._thin(merges_all=True)

    def series(self, row: str) -> list[int]:
        """Return one row's size in each sample."""
        return [sample.sizes.get(row, 0) for sample in self.all]

    def rise_bytes(self, row: str) -> int:
        """Return one row's maximum, relative to its first size."""
        return max(self.series(row)) - self.all[0].sizes[row]

    def columns(self) -> dict[str, list[Any]]:
        """Return the samples as columns of plain values."""
        return {
            "time_s": [sample.time_s for sample in self.all],
            **{row: self.series(row) for row in self.all[0].sizes},
            "is_measured": [sample.is_measured for sample in self.all],
            "mark": ["; ".join(m.name for m in each.marks) for each in self.all],
        }

    def _thin(self, *, merges_all: bool) -> None:
        """Drop samples, but keep each size's maximum and the user's marks.

        The trace is divided into equal time intervals. In each interval, also keep the
        last sample, and the samples with the smallest and the largest heap.
        """
        samples, places = self.all, range(len(self.all))
        kept = {max(places, key=self.series(r).__getitem__) for r in samples[0].sizes}
        named = [n for n in places if any(mark.is_own for mark in samples[n].marks)]
        named = named[:: len(named) // _OWN_MARKS_MAX + 1]
        kept |= {0, *named}
        interval_s = samples[-1].time_s / _INTERVAL_COUNT or 1.0
        for _, group in groupby(places, lambda n: samples[n].time_s // interval_s):
            inside = [*group]
            by_size = sorted(inside, key=lambda place: samples[place].sizes[HEAP])
            kept |= {by_size[0], by_size[-1], inside[-1]}
            marked = [n for n in inside if samples[n].marks and n not in named]
            for place in self._merge_marks(marked, merges_all):
                kept |= {max(place - 1, 0), place}  # the samples before and at the mark
        self.all = [samples[place] for place in sorted(kept)]

    def _merge_marks(self, places: list[int], merges_all: bool) -> list[int]:
        """Combine repeated marks on one sample, so that fewer must be kept.

        Args:
            places: indexes of the samples to process.
            merges_all: if true, move all marks to the first of these samples. If false,
                move each mark to the first sample that has the same mark.
        Returns:
            The indexes in `places` of the samples that still have marks.
        """
        firsts: dict[Mark | None, Sample] = {}
        for place in places:
            sample = self.all[place]
            marks, sample.marks = sample.marks, Counter()
            for mark, count in marks.items():
                first = firsts.setdefault(None if merges_all else mark, sample)
                first.marks[mark] += count
        return [place for place in places if self.all[place].marks]
