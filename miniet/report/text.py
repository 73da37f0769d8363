"""Write a document as text of 80 columns, the same for a terminal and a file.

Control characters are escaped, and no text is interpreted as markup.
"""

import re
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from miniet.common.table import (
    GAP,
    WIDTH,
    bottom_aligned,
    cell_len,
    column_widths,
    span,
    table_lines,
)
from miniet.common.terminal import escape, escape_lines
from miniet.common.units import size
from miniet.report.document import (
    BarChart,
    Block,
    Command,
    Document,
    Facts,
    Heading,
    Paragraph,
)
from miniet.report.sheet import Column, Sheet

_BAR_WIDTH = 24
_TEXT_WIDTH_MIN = 24
"""Smallest width of a text column that is wrapped to fit the page."""
_QUANTITY = re.compile(r"(?<=\d) (?=(?:B|[KMGT]iB|%)(?!\w))")


def write(document: Document) -> str:
    """Return a document as text that ends with a newline."""
    title = _wrap(document.title, WIDTH)
    parts = ["\n".join([*title, "=" * max(map(len, title))])]
    parts += [part for part in map(_block, document.blocks) if part]
    return "\n\n".join(parts) + "\n"


def _block(block: Block) -> str:
    match block:
        case Heading(text):
            lines = _wrap(text, WIDTH)
            return "\n".join([*lines, "-" * max(map(len, lines))])
        case Paragraph(text):
            return "\n".join(_wrap(text, WIDTH))
        case Facts(rows):
            return _facts(rows)
        case Command(text):
            return textwrap.indent(escape_lines(text), GAP)
        case BarChart():
            return _bar_chart(block)
        case Sheet():
            return _sheet(block)


def _wrap(text: str, width: int) -> list[str]:
    """Break a text into lines, but never between a number and its unit."""
    joined = _QUANTITY.sub("\u00a0", escape(text))
    # Do not break a long path or command, so that it can be copied.
    lines = textwrap.wrap(
        joined, width, break_on_hyphens=False, break_long_words=False
    ) or [""]
    return [line.replace("\u00a0", " ") for line in lines]


def _cell(text: str, width: int) -> str:
    return "\n".join(_wrap(text, width))


def _facts(rows: Sequence[tuple[str, str]]) -> str:
    margin = max((cell_len(escape(name)) for name, _ in rows), default=0) + len(GAP)
    width = max(WIDTH - margin, _TEXT_WIDTH_MIN)
    cells = [(escape(name), _cell(text, width)) for name, text in rows]
    return "\n".join(table_lines(cells, "<<"))


def _bar_chart(chart: BarChart) -> str:
    margin = max((len(bar.label) for bar in chart.bars), default=0)
    lines = _wrap(chart.title, WIDTH)
    for bar in chart.bars:
        share = chart.share(bar)
        percent = "" if chart.is_comparison else f"{share:4.0%}"
        drawn = ("#" if bar.is_measured else "~") * round(share * _BAR_WIDTH)
        lines.append(
            f"{GAP}{bar.label:{margin}} {size(bar.size_bytes):>10} {percent} "
            f"{drawn:{_BAR_WIDTH}} {bar.note}".rstrip()
        )
    is_labelled = any(bar.note for bar in chart.bars)
    if len({bar.is_measured for bar in chart.bars}) > 1 and not is_labelled:
        lines.append(f"{GAP}(# measured or counted, ~ estimated)")
    return "\n".join(map(escape, lines))


def _sheet(sheet: Sheet) -> str:
    if not sheet.rows:
        return ""
    sheet = replace(
        sheet,
        columns=[
            replace(each, name=escape(each.name), group=escape(each.group))
            for each in sheet.columns
        ],
        rows=[[escape(cell) for cell in row] for row in sheet.rows],
    )
    parts = ["\n".join(_wrap(sheet.title, WIDTH))] if sheet.title else []
    parts += [_table(part) for part in _parts(sheet.without_empty_columns())]
    if sheet.note:
        parts.append("\n".join(_wrap(sheet.note, WIDTH)))
    return "\n\n".join(parts)


def _parts(sheet: Sheet) -> Iterator[Sheet]:
    """Split a table that is too wide into several, keeping column groups together.

    Each part repeats the first column, because it names the rows.
    """
    taken = [0]
    others = range(1, len(sheet.columns))
    groups = groupby(others, lambda position: sheet.columns[position].group or position)
    for _, found in groups:
        wider = [*taken, *found]
        if len(taken) > 1 and _width_min(sheet.with_columns(wider)) > WIDTH:
            yield sheet.with_columns(taken)
            wider = [0, *wider[len(taken) :]]
        taken = wider
    yield sheet.with_columns(taken)


def _width_min(sheet: Sheet) -> int:
    widths = _natural_widths(sheet)
    pairs = zip(sheet.columns, widths, strict=True)
    return span([min(n, _TEXT_WIDTH_MIN) if each.is_text else n for each, n in pairs])


def _table(sheet: Sheet) -> str:
    widths = _natural_widths(sheet)
    _narrow(sheet.columns, widths)
    header = bottom_aligned([*map(_cell, (c.name for c in sheet.columns), widths)])
    cells = [[*map(_cell, row, widths)] for row in sheet.rows]
    drawn = [*map(max, widths, column_widths([header, *cells]))]
    rule = "-" * span(drawn)
    rows: list[Sequence[str]] = [header, rule, *cells]
    if sheet.has_total and len(cells) > 1:
        rows.insert(-1, rule)
    if groups := _group_heads(sheet.columns, widths).rstrip():
        rows.insert(0, groups)
    alignments = "".join("<" if column.is_text else ">" for column in sheet.columns)
    return "\n".join(table_lines(rows, alignments, drawn))


def _natural_widths(sheet: Sheet) -> list[int]:
    """Return the column widths at which no cell and no heading is wrapped."""
    widths = column_widths([[each.name or " " for each in sheet.columns], *sheet.rows])
    for group, positions in _groups(sheet.columns):
        lacking = len(group) - span(widths[positions])
        if group and lacking > 0:
            widths[positions.start] += lacking
    return widths


def _groups(columns: Sequence[Column]) -> Iterator[tuple[str, slice]]:
    for group, found in groupby(enumerate(columns), lambda pair: pair[1].group):
        positions = [position for position, _ in found]
        yield group, slice(positions[0], positions[-1] + 1)


def _narrow(columns: Sequence[Column], widths: list[int]) -> None:
    """Make the widest text columns narrower until the table fits the page."""
    while (too_much := span(widths) - WIDTH) > 0:
        texts = [at for at, column in enumerate(columns) if column.is_text]
        widest = max(texts, key=lambda at: widths[at], default=None)
        if widest is None or widths[widest] <= _TEXT_WIDTH_MIN:
            return
        widths[widest] = max(_TEXT_WIDTH_MIN, widths[widest] - too_much)


def _group_heads(columns: Sequence[Column], widths: Sequence[int]) -> str:
    return GAP.join(
        f"{group:^{span(widths[positions])}}" for group, positions in _groups(columns)
    )
