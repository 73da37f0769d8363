"""Lays out a table with one column for each stage, within 80 columns."""

from collections.abc import Iterator, Sequence
from textwrap import wrap

WIDTH = 80
_HEADING_WIDTH_MAX = 16
_GAP = 2

Row = tuple[str, Sequence[str]]
"""A label, and a cell for each stage. The title of a section has no cells."""


def table(title: str, names: Sequence[str], rows: Sequence[Row]) -> str:
    """Return the table. Stages that do not fit continue in another table below it."""
    headings = [wrap(name, _HEADING_WIDTH_MAX) or [""] for name in names]
    cells = zip(*(cells for _, cells in rows if cells), strict=True)
    widths = [
        _GAP + max(map(len, [*heading, *column]))
        for heading, column in zip(headings, cells, strict=True)
    ]
    label_width = max(len(title), *(len(label) for label, cells in rows if cells))
    parts = []
    for columns in _pages(widths, WIDTH - label_width):
        height = max(len(headings[column]) for column in columns)
        padded = [[""] * (height - len(each)) + each for each in headings]
        header = [
            (title if line == height - 1 else "", [each[line] for each in padded])
            for line in range(height)
        ]
        lines = (
            label.ljust(label_width)
            + "".join(texts[each].rjust(widths[each]) for each in columns if texts)
            for label, texts in (*header, *rows)
        )
        parts.append("\n".join(line.rstrip() for line in lines))
    return "\n\n".join(parts)


def _pages(widths: Sequence[int], room: int) -> Iterator[range]:
    """Yield the numbers of the columns that fit side by side."""
    first = 0
    for column in range(1, len(widths)):
        if sum(widths[first : column + 1]) > room:
            yield range(first, column)
            first = column
    yield range(first, len(widths))
