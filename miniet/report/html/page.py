"""`Page`: the contents of the HTML report, from top to bottom."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.timeline import Timeline
from miniet.memory.inspection.model import Inspection
from miniet.memory.parts import Part
from miniet.memory.predict import Band
from miniet.report.chart import Chart
from miniet.report.document import Block
from miniet.report.html.flame import Flame


@dataclass(frozen=True, slots=True)
class Badge:
    """A short label; its tone selects the colour."""

    text: str
    tone: Literal["neutral", "good", "warning", "critical"] = "neutral"


@dataclass(frozen=True, slots=True)
class Milestone:
    """The end of a lab stage."""

    name: str
    predicted: Band | None = None
    """The RSS that the model predicts for etcd."""
    inspection: Inspection | None = None


@dataclass(frozen=True, slots=True)
class Mark:
    """An event in a trace, which may have occurred several times."""

    label: str
    text: str
    """The label, followed by the memory changes that the event caused."""
    is_own: bool
    points: Sequence[int]
    """Indexes of the timeline points at which the event occurred."""
    rows: Mapping[str, int] = field(default_factory=dict)
    """The event's effect in bytes on each affected row of the trace table, such as the
    raft log; 0 if unknown."""


@dataclass(frozen=True, slots=True)
class KeyLine:
    """A chart line that shows a number of etcd keys over time, in a memory trace.

    It has its own scale, and is drawn below the lines for the backend's sizes.
    """

    name: str
    final: str
    """The final count, formatted for display."""
    points: Sequence[tuple[float, int]]
    """Pairs of a time and the count from that time on."""


@dataclass(frozen=True, slots=True)
class Track:
    """The memory of one member, or of one variant of a lab run."""

    name: str
    timeline: Timeline
    milestones: Mapping[int, Milestone] = field(default_factory=dict)
    """Maps the index of a timeline point to the lab stage that ended there. If it has
    any entries, the chart shows times relative to the first point."""
    idle: Ledger | None = None
    """The idle server's ledger. If set, the page draws only the growth above it."""
    peaks: Collection[int] = ()
    """Indexes of the points that are peaks between two readings."""
    lines: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """The backend's sizes in a memory trace, by name, with one value per timeline
    point. They are drawn as lines outside the stacked chart."""
    marks: Sequence[Mark] = ()
    """The events to mark on a memory trace's chart, largest memory change first. If
    `lesson` is set, they are instead the steps that its text explains, in order."""
    lesson: Sequence[Block] = ()
    """An introduction to the chart, shown above it."""
    focus: str = ""
    """The row of the trace table, such as the raft log, that is selected when the page
    opens; empty for all rows."""
    key_lines: Sequence[KeyLine] = ()
    notes: Sequence[Block] = ()
    """The explanation below the chart."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Age:
    """The age of a member's last reading, on a live page."""

    key: str
    """A stable member ID for the browser; list positions change with the membership."""
    name: str
    age_s: float | None
    """None if the member was never read."""
    is_stale: bool
    reason: str = ""
    """The reason that there is no current reading, if known."""


@dataclass(frozen=True, slots=True)
class Fold:
    """A section that is closed until the reader opens it."""

    title: str
    blocks: Sequence[Block]


@dataclass(frozen=True, slots=True)
class Card:
    """The box that displays one finding."""

    title: str
    badges: Sequence[Badge]
    blocks: Sequence[Block]


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """Everything that the report shows."""

    headline: str
    status: Badge | None = None
    about: Sequence[str] = ()
    """Short facts about the report: the server and its version, the data source and the
    time."""
    problem: str = ""
    """On a live page, a warning that names the members without a current reading."""
    ages: Sequence[Age] = ()
    """How long ago each member was last read, in the order of `tracks`. Entries for the
    members that were never read come last."""
    summary: Sequence[Block] = ()
    charts: Sequence[Chart] = ()
    tracks: Sequence[Track] = ()
    first_track: int = 0
    """The index of the track that is shown when the page opens."""
    flames: Sequence[Flame] = ()
    """Graphs of traced memory; the first is shown when the page opens."""
    findings: Sequence[Card] = ()
    folds: Sequence[Fold] = ()
    details: Sequence[Block] = ()
    part_labels: Mapping[Part, str] = field(default_factory=dict)
    """Labels that override the default labels of ledger parts."""
