"""`Page`: the contents of the HTML report, from top to bottom."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from miniet.report.chart import Chart
from miniet.report.document import Block
from miniet.report.html.flame import Flame
from miniet.report.palette import Layer
from miniet.report.series import Track


@dataclass(frozen=True, slots=True)
class Badge:
    """A short label; its tone selects the colour."""

    text: str
    tone: Literal["neutral", "good", "warning", "critical"] = "neutral"


@dataclass(frozen=True, slots=True)
class Symbol:
    """How the chart shows one kind of event."""

    label: str
    glyph: str
    row: Literal[0, 1, 2]
    """The row above the chart: 0 for routine events, and 2 for critical ones."""


@dataclass(frozen=True, slots=True)
class Fold:
    """A section that is closed until the reader opens it."""

    title: str
    blocks: Sequence[Block]


@dataclass(frozen=True, slots=True)
class Card:
    """A numbered box."""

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
    summary: Sequence[Block] = ()
    charts: Sequence[Chart] = ()
    tracks: Sequence[Track] = ()
    layers: Collection[Layer] = ()
    """The layers of the tracks, in stacking order."""
    symbols: Mapping[str, Symbol] = field(default_factory=dict)
    """The symbol for each kind of the tracks' events."""
    first_track: int = 0
    """The index of the track that is shown when the page opens."""
    flames: Sequence[Flame] = ()
    """Graphs of traced memory; the first is shown when the page opens."""
    cards_title: str = ""
    cards: Sequence[Card] = ()
    folds: Sequence[Fold] = ()
    details: Sequence[Block] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Served:
    """What a `LocalServer` adds to a page: a section, and scripts that may call it."""

    section: str = ""
    """HTML below the cards."""
    style: str = ""
    scripts: Sequence[str] = ()
    data: Mapping[str, object] = field(default_factory=dict)
    """More fields for the scripts' `report`."""
    refresh_s: float = 0
    """How often the scripts fetch `page_update`; 0 for never."""
