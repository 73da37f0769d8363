"""`Peak`: bounds on the maximum size of each component, and of their sum.

tracemalloc's own peak is one number for the whole process. It includes the caller's
copy of a response, and does not show which component held the memory.
"""

from collections.abc import Mapping
from dataclasses import replace

from miniet.common.units import KIB
from miniet.memory.compare import line_growth
from miniet.memory.components import Component
from miniet.memory.stacks import Lines
from miniet.trace.data.samples import HEAP, Sample

Bounds = Mapping[str, tuple[int, int]]
"""The lower and upper bound in bytes of each component and of the whole heap, by
label."""
Tolerance = tuple[float, int]
"""How far apart the bounds of a maximum size may be, as (fraction, bytes). The fraction
refers to the size's growth since the start. The larger allowance applies."""

REQUIRED: Tolerance = 0.06, 64 * KIB
"""A maximum whose uncertainty exceeds this tolerance is reported as an estimate."""
DESIRED: Tolerance = 0.03, 16 * KIB
_EXCESS_BYTES = 256 * KIB
"""A component may outgrow its largest measurement by this many bytes, and that
measurement is still used to estimate its bytes per source line."""


class Peak:
    """Tracks the maximum size of each component and of the whole heap.

    Each of these sizes is a row of the report, identified by its label. Most samples
    are estimates, so a row's maximum is only known to lie between `least[row]` and
    `most[row]`.

    sample: the sample with the largest heap.
    unattributed_bytes: the largest rise in traced memory that no component explained,
        among the samples that left a maximum too uncertain.
    """

    def __init__(self, start: Sample, lines: Lines) -> None:
        self.sample = self._start = start
        self.least, self.most = dict(start.sizes), dict(start.sizes)
        self.unattributed_bytes = 0
        self._start_lines = self._lines = lines
        # For each component, its largest measured size and its source lines at that
        # time.
        self._largest = {c: (start.sizes[c.label], lines[c]) for c in Component}

    def is_in_doubt(self, bounds: Bounds, tolerance: Tolerance) -> bool:
        """Return whether a sample's error `bounds` make any maximum too uncertain."""
        return any(
            self._is_wide(row, least, most, tolerance)
            for row, (least, most) in bounds.items()
            if least != most
        )

    def has_outgrown_lines(self, sample: Sample) -> bool:
        """Return whether a component has grown far beyond its largest measurement.

        Its bytes per source line can then no longer be extrapolated from that
        measurement.
        """
        return any(self._is_outgrown(c, sample) for c in self._largest)

    def is_estimate(self, row: str) -> bool:
        """Return whether a size's maximum is too uncertain to report as exact."""
        return self._is_wide(row, self.least[row], self.most[row], REQUIRED)

    def rise_bytes(self, row: str) -> int:
        """Return a lower bound on how far a row has risen above its starting size."""
        return self.least[row] - self._start.sizes[row]

    def add(self, sample: Sample, bounds: Bounds, lines: Lines) -> None:
        """Record a sample and its error bounds.

        Args:
            lines: the sample's bytes per source line; empty for an estimated sample.
        """
        for row, (least, most) in bounds.items():
            if least > self.least[row]:
                self.least[row] = least
            if most > self.most[row]:
                self.most[row] = most
        if sample.sizes[HEAP] >= self.sample.sizes[HEAP]:
            self.sample, self._lines = sample, lines
        for component, found in lines.items():
            if sample.sizes[component.label] > self._largest[component][0]:
                self._largest[component] = sample.sizes[component.label], found

    def growth(self) -> dict[Component, int]:
        """Return the growth of each component that had changed at the peak."""
        start, peak = self._start.sizes, self.sample.sizes
        grown = [(c, peak[c.label] - start[c.label]) for c in Component]
        return {c: n for c, n in sorted(grown, key=lambda item: -item[1]) if n}

    @property
    def is_scaled(self) -> bool:
        """Whether the peak sample is an estimate, so `lines` must extrapolate."""
        return not self._lines

    def lines(self) -> Lines:
        """Return the growth of each source line at the peak.

        If the peak sample is an estimate, it has no bytes per source line. Each
        component's largest measurement is then scaled to the component's size at the
        peak. A component that was never measured near that size is left out.
        """
        if not self.is_scaled:
            return {
                c: line_growth(self._start_lines[c], self._lines[c]) for c in Component
            }
        scaled = {}
        for c, grown in self.growth().items():
            if self._is_outgrown(c, self.sample):
                continue
            changed = line_growth(self._start_lines[c], self._largest[c][1])
            lines = [line for line in changed if line.bytes > 0]
            total = sum(line.bytes for line in lines)
            scaled[c] = tuple(
                replace(x, bytes=x.bytes * grown // total, blocks=0) for x in lines
            )
        return scaled

    def _is_outgrown(self, component: Component, sample: Sample) -> bool:
        row, measured_bytes = component.label, self._largest[component][0]
        excess_bytes = sample.sizes[row] - measured_bytes
        if excess_bytes <= _EXCESS_BYTES:
            return False
        return excess_bytes > 2 * (measured_bytes - self._start.sizes[row])

    def _is_wide(self, row: str, least: int, most: int, tolerance: Tolerance) -> bool:
        share, size_bytes = tolerance
        if most - least <= size_bytes:
            return False
        least = max(least, self.least[row])
        return most - least > max(share * (least - self._start.sizes[row]), size_bytes)
