"""`Document`: a report's blocks in order, which `text` and `html` render."""

from collections.abc import Sequence
from dataclasses import dataclass

from miniet.report.sheet import Sheet


@dataclass(frozen=True, slots=True)
class Heading:
    """The title of a section."""

    text: str


@dataclass(frozen=True, slots=True)
class Paragraph:
    """Sentences, wrapped to the width of the page."""

    text: str


@dataclass(frozen=True, slots=True)
class Facts:
    """A list of short names, each with its text."""

    rows: Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Command:
    """Text to paste, such as a shell command; it is never wrapped."""

    text: str


@dataclass(frozen=True, slots=True)
class Bar:
    """One part of a whole in a `BarChart`."""

    label: str
    size_bytes: int
    is_measured: bool = True
    """False for an estimate, which is drawn in a lighter shade."""
    note: str = ""
    """A word or two after the bar."""


@dataclass(frozen=True, slots=True)
class BarChart:
    """Sizes that add up to a whole, as horizontal bars."""

    title: str
    bars: Sequence[Bar]
    is_comparison: bool = False
    """True if the bars are not parts of a whole: scale to the largest, omit
    percentages."""

    def share(self, bar: Bar) -> float:
        """Return a bar's share of the whole, from 0 to 1."""
        sizes = [each.size_bytes for each in self.bars]
        return bar.size_bytes / max(1, max(sizes) if self.is_comparison else sum(sizes))


Block = Heading | Paragraph | Facts | Command | Sheet | BarChart


@dataclass(frozen=True, slots=True)
class Document:
    """A title and its blocks."""

    title: str
    blocks: Sequence[Block]
