"""`Document`: the blocks of a report in order; `text` and `html` write them."""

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
class Figure:
    """A plot; text output leaves it out."""

    svg: str
    caption: str


Block = Heading | Paragraph | Facts | Command | Figure | Sheet


@dataclass(frozen=True, slots=True)
class Document:
    """A title and its blocks."""

    title: str
    blocks: Sequence[Block]
