"""`Samples`: the sizes of a trace over time, in bounded memory.

`Timeline` keeps evenly spaced captures. A trace must also keep each peak and each mark,
and cannot afford a capture for every point.
"""

from collections import Counter
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any, NamedTuple

from miniet.memory.components import Component

FILE, IN_USE, MAPPED = "backend size", "backend size in use", "mapped backend"
BACKEND_ROWS = (FILE, IN_USE, MAPPED)
"""The sizes that are not on the heap. Diffs of captures use the same names."""
HEAP = "Python heap"
HEAP_ROWS = tuple(component.label for component in Component)

COUNT_MAX = 600
_INTERVAL_COUNT = 64
_STAGES_MAX = 200


class Label(NamedTuple):
    """The name of a mark. The user's marks never count as the server's."""

    text: str
    is_own: bool = False


@dataclass(slots=True)
class Sample:
    """The server's memory at one moment."""

    time_s: float
    """Seconds since the trace began, without the pauses for measuring."""
    sizes: dict[str, int]
    """Bytes by row. `MAPPED` is missing if the operating system does not report it."""
    is_measured: bool
    """False if the heap's rows continue an earlier measurement by the counts."""
    marks: Counter[Label] = field(default_factory=Counter)
    """What happened since the sample before, and how often."""
    is_stage: bool = False
    """Whether the user asked for it with `MemoryTrace.mark`."""


class Samples:
    """At most `COUNT_MAX` samples, oldest first."""

    def __init__(self) -> None:
        self.all: list[Sample] = []

    def add(self, sample: Sample) -> None:
        """Append a sample. Of a constant stretch, only the two ends are kept."""
        last = self.all[-2:]
        if (
            len(last) == 2
            and not last[1].marks
            and last[0].sizes == last[1].sizes == sample.sizes
        ):
            sample.is_measured |= self.all.pop().is_measured
        self.all.append(sample)
        if len(self.all) > COUNT_MAX:
            self._thin(merges_all=False)
            if len(self.all) > COUNT_MAX * 3 // 4:
                self._thin(merges_all=True)

    def series(self, row: str) -> list[int]:
        """Return one row's size in each sample."""
        return [sample.sizes.get(row, 0) for sample in self.all]

    def columns(self) -> dict[str, list[Any]]:
        """Return the samples as columns of plain values."""
        return {
            "time_s": [sample.time_s for sample in self.all],
            **{row: self.series(row) for row in self.all[0].sizes},
            "is_measured": [sample.is_measured for sample in self.all],
            "mark": ["; ".join(m.text for m in each.marks) for each in self.all],
        }

    def _thin(self, *, merges_all: bool) -> None:
        """Keep each row's maximum, the user's stages and each interval's outline."""
        samples, places = self.all, range(len(self.all))
        kept = {max(places, key=self.series(r).__getitem__) for r in samples[0].sizes}
        stages = [place for place in places if samples[place].is_stage]
        stages = stages[:: len(stages) // _STAGES_MAX + 1]
        kept |= {0, *stages}
        interval_s = samples[-1].time_s / _INTERVAL_COUNT or 1.0
        for _, group in groupby(places, lambda n: samples[n].time_s // interval_s):
            inside = [*group]
            by_size = sorted(inside, key=lambda place: samples[place].sizes[HEAP])
            kept |= {by_size[0], by_size[-1], inside[-1]}
            marked = [n for n in inside if samples[n].marks and n not in stages]
            for place in self._merge_marks(marked, merges_all):
                kept |= {max(place - 1, 0), place}  # both ends of the turn
        self.all = [samples[place] for place in sorted(kept)]

    def _merge_marks(self, places: list[int], merges_all: bool) -> list[int]:
        """Move repeated marks, or all, to the first; return who still has marks."""
        firsts: dict[Label | None, Sample] = {}
        for place in places:
            sample = self.all[place]
            marks, sample.marks = sample.marks, Counter()
            for label, count in marks.items():
                first = firsts.setdefault(None if merges_all else label, sample)
                first.marks[label] += count
            sample.is_stage &= bool(sample.marks)
        return [place for place in places if self.all[place].marks]
