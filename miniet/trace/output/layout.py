"""Lays out a trace as text: a sparkline for each row, with the marks below them."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from string import ascii_lowercase, ascii_uppercase
from textwrap import wrap

from miniet.common.table import GAP, WIDTH, cell_len, column_widths, span, table_lines
from miniet.common.terminal import escape
from miniet.trace.data.key_table import NEW_KEYS, SIZES, KeyRow, key_notes
from miniet.trace.data.marks import Mark
from miniet.trace.data.samples import Sample, Samples

HEADER = ("Component", "Growth", "Maximum")
_SHAPE_WIDTH, _KEY_SHAPE_WIDTH = 30, 10
_OWN_MARKS_MAX = 15
_FILLER = "\0"
_BARS, _ASCII_BARS = "▁▂▃▄▅▆▇█", "_.:-=+*#"


@dataclass(frozen=True, slots=True)
class Row:
    """One line of the table."""

    name: str
    growth: str
    maximum: str
    sizes: Sequence[int] = ()
    """The row's size in bytes in each sample."""


def component_lines(
    rows: Sequence[Row], samples: Samples, marks: Sequence[Mark]
) -> list[str]:
    """Return the table of components, the row of marks, and their legend."""
    times_s = [point.time_s for point in samples.all]
    table = [(*HEADER, f"Size over {times_s[-1]:.2f} s")]
    table += [(r.name, r.growth, r.maximum, _shape(times_s, r.sizes)) for r in rows]
    if marks:
        table.append(("marks", "", "", _marks(samples.all, marks)))
    lines = [f"{name:<21}{a:>13}{b:>14}  {shape}" for name, a, b, shape in table]
    return [*lines, *wrapped(_legend(marks))]


def _legend(marks: Sequence[Mark]) -> list[str]:
    """Return a line for each mark, in the order of their first occurrence."""
    symbols = _symbols(marks)
    lines = [f"{symbols[mark]}: {mark.describe()}" for mark in symbols]
    if more_count := len(marks) - len(symbols):
        lines.append(f"{more_count:,} more of your marks are in trace.timeline.")
    return lines


def key_lines(rows: Sequence[KeyRow]) -> list[str]:
    """Return the table of keys, with zeros blank. A long name gets its own line."""
    columns = (*SIZES, NEW_KEYS)
    names = ["Keys", *(_printable(row.table_label) for row in rows)]
    table, shapes = [[*columns]], [""]
    for row in rows:
        figures = (row.figures[column] for column in columns)
        table.append(["" if text in ("0", "0 B") else text for text in figures])
    free = WIDTH - span([0, *column_widths(table)])
    shape_width = max(min(_KEY_SHAPE_WIDTH, free - len("Keys ")), 2)
    for row in rows:
        times_s, counts = [t for t, _ in row.points], [n for _, n in row.points]
        shapes.append(f" {_shape(times_s, counts, shape_width)}".rstrip())
    room = min(max(map(cell_len, names)), free - max(map(len, shapes)))
    lines = []
    aligned = table_lines(table, ">" * len(columns))
    for name, cells, shape in zip(names, aligned, shapes, strict=True):
        line = " " * room + f"{GAP}{cells}".ljust(WIDTH - free) + shape
        if line[: cell_len(name) + 2].isspace():
            lines.append(name + line[cell_len(name) :])
        else:
            lines += [*wrapped([name]), line]
    return [*lines, *key_notes(rows)]


def wrapped(paragraphs: Sequence[str]) -> Iterator[str]:
    """Yield printable lines of at most 80 columns."""
    for text in map(_printable, paragraphs):
        # textwrap counts characters, not columns, so add a filler after each wide
        # character.
        filled = "".join(char.ljust(cell_len(char), _FILLER) for char in text)
        # If the text has wide characters, wrap one column earlier. A line can end
        # between a wide character and its filler, and is then one column wider than
        # textwrap assumes.
        width = WIDTH - (filled != text)
        for line in wrap(filled, width, subsequent_indent="  ", break_on_hyphens=False):
            yield line.replace(_FILLER, "")


def _printable(text: str) -> str:
    text = escape(text)
    return text.encode("ascii", "backslashreplace").decode() if _needs_ascii() else text


def _needs_ascii() -> bool:
    """Return whether stdout's encoding lacks the sparkline characters."""
    try:
        _BARS.encode(getattr(sys.stdout, "encoding", None) or "utf-8")
    except UnicodeError, LookupError:
        return True
    return False


def _places(times_s: Sequence[float], width: int) -> Iterator[int]:
    """Yield each sample's sparkline column; the last sample has one to itself."""
    end_s = times_s[-1] or 1.0
    for time_s in times_s[:-1]:
        yield min(int((width - 1) * time_s / end_s), width - 2)
    yield width - 1


def _shape(
    times_s: Sequence[float], sizes: Sequence[int], width: int = _SHAPE_WIDTH
) -> str:
    """Draw a sparkline, scaled from the lowest of `sizes` to the highest.

    A column with several samples shows the one that is furthest from the previous size.
    """
    if not sizes:
        return ""
    bars = _ASCII_BARS if _needs_ascii() else _BARS
    columns: list[list[int]] = [[] for _ in range(width)]
    for place, size_bytes in zip(_places(times_s, width), sizes, strict=True):
        columns[place].append(size_bytes)
    shape, latest, bottom, top = "", sizes[0], min(sizes), max(sizes)
    for column in columns:
        low, high = min(column, default=latest), max(column, default=latest)
        shown = high if high == top or high - latest >= latest - low else low
        shape += bars[round((len(bars) - 1) * (shown - bottom) / (top - bottom or 1))]
        latest = column[-1] if column else latest
    return shape


def _symbols(marks: Sequence[Mark]) -> dict[Mark, str]:
    """Assign symbols: digits to the server's marks, and capitals to the user's.

    If the user has many marks, only every n-th gets a symbol.
    """
    servers = [mark for mark in marks if not mark.is_own]
    own = [mark for mark in marks if mark.is_own]
    own = own[:: len(own) // (_OWN_MARKS_MAX + 1) + 1]
    symbols = dict(zip(servers, f"123456789{ascii_lowercase}", strict=False))
    symbols |= zip(own, ascii_uppercase, strict=False)
    return {mark: symbols[mark] for mark in marks if mark in symbols}


def _marks(points: Sequence[Sample], marks: Sequence[Mark]) -> str:
    """Return the line below the sparklines that shows when each mark occurred.

    Each mark is a one-character symbol, near the column for its time. Every symbol
    appears at least once. Repeats are left out if there is no room.
    """
    symbols = _symbols(marks)
    places = _places([point.time_s for point in points], _SHAPE_WIDTH)
    wanted = dict.fromkeys(
        (place, symbols[mark])
        for place, point in zip(places, points, strict=True)
        for mark in point.marks
        if mark in symbols
    )
    line, missing = "", set(symbols.values())
    for place, symbol in wanted:
        has_room = len(line.replace(" ", "")) + len(missing) < _SHAPE_WIDTH
        if symbol in missing or (has_room and len(line) <= place + 2):
            line = line.ljust(place) + symbol
            missing.discard(symbol)
    # If the line is too long, remove its last spaces to shift the final marks left.
    return "".join(line.rsplit(" ", max(len(line) - _SHAPE_WIDTH, 0)))
