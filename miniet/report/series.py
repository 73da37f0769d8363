"""Memory over time: a `Track` of points, each a `Stack` of coloured layers."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from miniet.common.units import rough_size, size
from miniet.memory.inspection.model import Inspection
from miniet.memory.parts import Method, Part
from miniet.report.document import Bar, BarChart, Block
from miniet.report.palette import PARTS, Layer

SMALL_SHARE = 0.01


@dataclass(frozen=True, slots=True)
class Share:
    """A layer's size, how it was determined, and from which source."""

    size_bytes: int
    method: Method
    basis: str


@dataclass(frozen=True, slots=True)
class Stack:
    """Memory at one moment, split into layers that add up to it."""

    shares: Mapping[Layer, Share]
    """Largest first."""
    is_resident: bool = False
    """Whether the total is the RSS. Otherwise it is the live heap."""
    peak_bytes: int | None = None
    is_peak_measured: bool = False
    limit_bytes: int | None = None

    @property
    def total_bytes(self) -> int:
        """The sum of all layers."""
        return sum(share.size_bytes for share in self.shares.values())

    def size(self, layer: Layer) -> int:
        """Return a layer's bytes; 0 if the stack lacks it."""
        return self.shares[layer].size_bytes if layer in self.shares else 0

    def bar_chart(
        self, small_share: float = SMALL_SHARE, *, is_of_files: bool = False
    ) -> BarChart:
        """Return bars for the live layers, then overhead, then unexplained memory."""
        total = self.total_bytes
        scope = "after a restart" if is_of_files else "(RSS is unknown)"
        title = f"Live heap {size(total)} {scope}"
        if self.is_resident:
            title = f"RSS {size(total)}"
        if peak := self.peak_bytes:
            text = size(peak) if self.is_peak_measured else f"about {rough_size(peak)}"
            title += f", peak {text}"
        if self.limit_bytes:
            title += f", limit {size(self.limit_bytes)}"
        bars, small, rest = [], 0, PARTS[Part.UNEXPLAINED]
        for layer in sorted(self.shares, key=lambda layer: not layer.is_live):
            held, method = self.size(layer), self.shares[layer].method
            if layer is rest:
                continue
            if held < small_share * total:
                small += held
            else:
                bars.append(Bar(layer.label, held, method.is_exact, method))
        if small:
            bars.append(Bar("smaller parts", small, False))
        if self.is_resident or self.size(rest):
            bars.append(Bar(rest.label, self.size(rest), False))
        return BarChart(title, bars)


@dataclass(frozen=True, slots=True)
class Point:
    """One moment of a track."""

    time_s: float
    stack: Stack
    growth: Stack | None = None
    """The part of `stack` above the idle server. If set, only this is drawn."""
    stage: str = ""
    """The step of a workload that ends at this point, such as `all puts`, or ""."""
    note: str = ""
    """Shown while the point is selected."""
    inspection: Inspection | None = None
    """The server's contents at the end of the stage, for the diagram."""

    @property
    def drawn(self) -> Stack:
        """The stack that the chart shows."""
        return self.growth or self.stack


@dataclass(frozen=True, slots=True)
class Event:
    """A symbol above the chart. The kind `gap` also interrupts the curves."""

    kind: str
    """A key of `Page.symbols`."""
    time_s: float
    text: str
    end_s: float | None = None


@dataclass(frozen=True, slots=True)
class Mark:
    """A labelled line across the chart, which may repeat."""

    label: str
    text: str
    """The label, followed by the memory changes that it stands for."""
    is_own: bool
    """Whether the user set the mark."""
    points: Sequence[int]
    """Indexes of the points at which it is drawn."""
    rows: Mapping[str, int] = field(default_factory=dict)
    """The change in bytes of each affected layer or line, by label; 0 if unknown."""


@dataclass(frozen=True, slots=True)
class KeyLine:
    """A number of keys over time, drawn at its own scale below the other panels."""

    name: str
    final: str
    """The final count, formatted for display."""
    points: Sequence[tuple[float, int]]
    """Pairs of a time and the count from that time on."""


@dataclass(frozen=True, slots=True)
class Track:
    """One server's memory over time; a single moment has one point.

    Times are seconds since 1970. If the track has stages or `lines`, they are seconds
    since its start.
    """

    name: str
    points: Sequence[Point]
    summary: str = ""
    """One sentence on the shape of the curve."""
    events: Sequence[Event] = ()
    opens_at_peak: bool = False
    """Whether the highest point is selected at first, instead of the last."""
    lines: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """The backend's sizes by name, with one value per point. They get a panel below
    the stack, which then shows the Python heap."""
    marks: Sequence[Mark] = ()
    """Largest change first. With a `lesson`, they are its steps, in order."""
    lesson: Sequence[Block] = ()
    """An introduction to the chart, shown above it."""
    focus: str = ""
    """The label of the layer or line that is selected at first; empty for all."""
    key_lines: Sequence[KeyLine] = ()
    notes: Sequence[Block] = ()
    """The explanation below the chart."""
