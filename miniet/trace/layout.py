"""The text of a trace: each row's shape over time, and the marks below the shapes."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from string import ascii_lowercase, ascii_uppercase
from textwrap import wrap

from rich.cells import cell_len

from miniet.terminal import escape
from miniet.trace.key_shapes import KeyShape, shape_notes
from miniet.trace.key_table import COSTS, HEADER
from miniet.trace.marks import Mark
from miniet.trace.samples import Sample, Samples

_WIDTH, _SHAPE_WIDTH = 80, 30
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
    """Its size in each sample."""
    times_s: Sequence[float] = ()
    """The time of each size, if the row has its own samples."""


def cells(
    rows: Sequence[Row],
    samples: Samples,
    marks: Sequence[Mark],
    *,
    is_ascii: bool,
) -> list[tuple[str, str, str, str]]:
    """Return the header, the rows, and the marks as a last row."""
    points = samples.all
    times_s = [point.time_s for point in points]
    bars = _ASCII_BARS if is_ascii else _BARS
    table = [
        ("Component", "Growth", "Maximum", f"Size over {points[-1].time_s:.2f} s"),
        *(
            (r.name, r.growth, r.maximum, _shape(r.times_s or times_s, r.sizes, bars))
            for r in rows
        ),
    ]
    return [*table, ("marks", "", "", _marks(points, marks))] if marks else table


def legend(marks: Sequence[Mark]) -> list[str]:
    """Return a line for each mark, in the order of their first occurrence."""
    symbols = _symbols(marks)
    lines = [f"{symbols[mark]}: {mark.describe()}" for mark in symbols]
    if more_count := len(marks) - len(symbols):
        lines.append(f"{more_count:,} more of your marks are in trace.timeline.")
    return lines


def write(
    table: Sequence[Sequence[str]],
    notes: Sequence[str],
    keys: Sequence[Sequence[str]],
    summary: Sequence[str],
    shapes: Sequence[KeyShape] = (),
) -> str:
    """Return the table, its notes, the keys and the summary, within 80 columns."""
    lines = [f"{name:<21}{a:>13}{b:>14}  {shape}" for name, a, b, shape in table]
    lines += _wrapped(notes)
    if keys:
        lines += ["", *_key_lines([HEADER, *keys]), COSTS]
    if shapes:
        lines += ["", *_shape_lines(shapes), *shape_notes(shapes)]
    lines += ["", *_wrapped(summary)]
    return "\n".join(line.rstrip() for line in lines)


def _key_lines(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Align the columns."""
    _, *widths = (2 + max(map(len, column)) for column in zip(*rows, strict=True))
    longest = max(cell_len(_printable(name)) for name, *_ in rows)
    room = min(longest, _WIDTH - sum(widths))
    for name, *figures in rows:
        yield from _named(name, room, "".join(map(str.rjust, figures, widths)))


def _shape_lines(shapes: Sequence[KeyShape]) -> Iterator[str]:
    """Draw the new keys from zero, in the same columns as the shapes of the table."""
    bars = _ASCII_BARS if needs_ascii() else _BARS
    end_s, _ = shapes[0].points[-1]
    rows = [("New keys", "At the end", f"Number over {end_s:.2f} s")]
    for shape in shapes:
        times_s, counts = zip(*shape.points, strict=True)
        rows.append((shape.label, shape.growth, _shape(times_s, counts, bars)))
    for name, growth, drawing in rows:
        rest = f"  {growth}  {drawing:<{_SHAPE_WIDTH}}"
        yield from _named(name, _WIDTH - len(rest), rest)


def _named(name: str, room: int, rest: str) -> Iterator[str]:
    """Pad a name to `room` columns. A longer one gets a line of its own."""
    name = _printable(name)
    if cell_len(name) > room:
        yield from _wrapped([name])
        name = ""
    yield name + " " * (room - cell_len(name)) + rest


def _wrapped(paragraphs: Sequence[str]) -> Iterator[str]:
    for text in map(_printable, paragraphs):
        # textwrap counts characters, so a filler stands for a wide one's second column.
        filled = "".join(char.ljust(cell_len(char), _FILLER) for char in text)
        width = _WIDTH - (filled != text)  # a break can cut off the last filler
        for line in wrap(filled, width, subsequent_indent="  ", break_on_hyphens=False):
            yield line.replace(_FILLER, "")


def _printable(text: str) -> str:
    text = escape(text)
    return text.encode("ascii", "backslashreplace").decode() if needs_ascii() else text


def needs_ascii() -> bool:
    """Return whether printing the bars would fail."""
    try:
        _BARS.encode(getattr(sys.stdout, "encoding", None) or "utf-8")
    except (UnicodeError, LookupError):
        return True
    return False


def _places(times_s: Sequence[float]) -> Iterator[int]:
    """Yield the column of each sample; the last column shows only the end."""
    end_s = times_s[-1] or 1.0
    for time_s in times_s[:-1]:
        yield min(int((_SHAPE_WIDTH - 1) * time_s / end_s), _SHAPE_WIDTH - 2)
    yield _SHAPE_WIDTH - 1


def _shape(times_s: Sequence[float], sizes: Sequence[int], bars: str) -> str:
    """Draw each column's largest move, from the row's lowest size to its highest."""
    if not sizes:
        return ""
    columns: list[list[int]] = [[] for _ in range(_SHAPE_WIDTH)]
    for place, size_bytes in zip(_places(times_s), sizes, strict=True):
        columns[place].append(size_bytes)
    shape, latest, bottom, top = "", sizes[0], min(sizes), max(sizes)
    for column in columns:
        low, high = min(column, default=latest), max(column, default=latest)
        shown = high if high == top or high - latest >= latest - low else low
        shape += bars[round((len(bars) - 1) * (shown - bottom) / (top - bottom or 1))]
        latest = column[-1] if column else latest
    return shape


def _symbols(marks: Sequence[Mark]) -> dict[Mark, str]:
    """Number the server's marks, and give capitals to the user's, or to every n-th."""
    servers = [mark for mark in marks if not mark.is_own]
    own = [mark for mark in marks if mark.is_own]
    own = own[:: len(own) // (_OWN_MARKS_MAX + 1) + 1]
    symbols = dict(zip(servers, f"123456789{ascii_lowercase}", strict=False))
    symbols |= zip(own, ascii_uppercase, strict=False)
    return {mark: symbols[mark] for mark in marks if mark in symbols}


def _marks(points: Sequence[Sample], marks: Sequence[Mark]) -> str:
    """Put the symbols in order, near their columns; only repeats may be left out."""
    symbols = _symbols(marks)
    places = _places([point.time_s for point in points])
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
    # Marks that crowd at the end move left, into the nearest gaps.
    return "".join(line.rsplit(" ", max(len(line) - _SHAPE_WIDTH, 0)))
