"""`Page`: the contents of the HTML report, from top to bottom."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.parts import Part
from miniet.diagnosis.doctor.timeline import Timeline
from miniet.diagnosis.report.document import Block
from miniet.diagnosis.report.html.flame import Flame
from miniet.diagnosis.report.run import Chart
from miniet.memory.inspection.model import Inspection
from miniet.memory.predict import Band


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
    """Something that happened in a trace, once or repeatedly."""

    label: str
    text: str
    """The label, and what the mark did."""
    is_own: bool
    points: Sequence[int]
    """Indexes of the timeline's points."""
    rows: Mapping[str, int] = field(default_factory=dict)
    """The change in bytes of each row that it changed; 0 if unknown."""


@dataclass(frozen=True, slots=True)
class KeyLine:
    """A number of keys in a trace, drawn at its own scale below the backend."""

    name: str
    final: str
    """The number at the end, as it is printed."""
    points: Sequence[tuple[float, int]]
    """The number from each time on."""


@dataclass(frozen=True, slots=True)
class Track:
    """The memory of one member, or of one variant of a lab run."""

    name: str
    timeline: Timeline
    milestones: Mapping[int, Milestone] = field(default_factory=dict)
    """By index of the timeline's point. With them, times count from the first point."""
    idle: Ledger | None = None
    """The idle server. With it, the page draws only the growth above it."""
    peaks: Collection[int] = ()
    """Indexes of the points that are peaks between two readings."""
    lines: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """A trace's sizes that are not part of the stack, with a value for each point."""
    marks: Sequence[Mark] = ()
    """The largest effect comes first; with a `lesson`, they are its steps in order."""
    lesson: Sequence[Block] = ()
    """What the chart shows; it stands above the chart."""
    focus: str = ""
    """The row of a trace that the chart opens on; empty for all rows."""
    key_lines: Sequence[KeyLine] = ()
    notes: Sequence[Block] = ()
    """The explanation below the chart."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Age:
    """How old a member's reading is, on a live page."""

    key: str
    """A stable ID for the browser, because positions change with the membership."""
    name: str
    age_s: float | None
    """None if the member was never read."""
    is_stale: bool
    reason: str = ""
    """Why there is no current reading, if that is known."""


@dataclass(frozen=True, slots=True)
class Fold:
    """A section that is closed until the reader opens it."""

    title: str
    blocks: Sequence[Block]


@dataclass(frozen=True, slots=True)
class Card:
    """A finding."""

    title: str
    badges: Sequence[Badge]
    blocks: Sequence[Block]


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """Everything that the report shows."""

    headline: str
    status: Badge | None = None
    about: Sequence[str] = ()
    """The product, the source and the time."""
    problem: str = ""
    """Which members of a live page have no current reading."""
    ages: Sequence[Age] = ()
    """Of the tracks in order, then of the members that were never read."""
    summary: Sequence[Block] = ()
    charts: Sequence[Chart] = ()
    tracks: Sequence[Track] = ()
    first_track: int = 0
    """The track that is shown when the page opens."""
    flames: Sequence[Flame] = ()
    """Graphs of traced memory; the first is shown when the page opens."""
    findings: Sequence[Card] = ()
    folds: Sequence[Fold] = ()
    details: Sequence[Block] = ()
    part_labels: Mapping[Part, str] = field(default_factory=dict)
    """Other names for parts of the ledger."""
