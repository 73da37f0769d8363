"""Align text in columns whose widths depend on their cells.

This uses rich's cell widths, but not its `Table`: a trace or an inspection is often
printed under tracemalloc, where importing that class would add to the user's snapshots.
"""

from collections.abc import Sequence
from itertools import zip_longest

from rich.cells import cell_len as cell_len

WIDTH = 80
GAP = "  "


def column_widths(rows: Sequence[Sequence[str]]) -> list[int]:
    """Return the terminal width of each column's longest line."""
    return [
        max(cell_len(line) for cell in column for line in cell.split("\n"))
        for column in zip(*rows, strict=True)
    ]


def span(widths: Sequence[int]) -> int:
    """Return the width of neighbouring columns, with the gaps between them."""
    return sum(widths) + len(GAP) * (len(widths) - 1)


def table_lines(
    rows: Sequence[Sequence[str] | str], alignments: str, widths: Sequence[int] = ()
) -> list[str]:
    """Return the lines of a table. A cell may have several lines, and is never cut.

    Args:
        rows: each row's cells. A `str` is a line that ignores the columns.
        alignments: a character for each column: `>` aligns it right, any other left.
        widths: the least width of the first columns.
    """
    needed = column_widths([row for row in rows if not isinstance(row, str)])
    widths = [*map(max, zip_longest(needed, widths, fillvalue=0))]
    lines = []
    for row in rows:
        if isinstance(row, str):
            lines.append(row)
        else:
            wrapped = zip_longest(*(cell.split("\n") for cell in row), fillvalue="")
            padded = (map(_padded, texts, alignments, widths) for texts in wrapped)
            lines += (GAP.join(texts).rstrip() for texts in padded)
    return lines


def bottom_aligned(headings: Sequence[str]) -> list[str]:
    """Return a row of headings that all end on the same line."""
    height = max(heading.count("\n") for heading in headings)
    return ["\n" * (height - heading.count("\n")) + heading for heading in headings]


def _padded(text: str, alignment: str, width: int) -> str:
    padding = " " * (width - cell_len(text))
    return padding + text if alignment == ">" else text + padding
