"""Write the blocks of a `Document` as HTML. Every text is escaped."""

import html
import re
from collections.abc import Iterable, Sequence
from itertools import groupby

from miniet.common.terminal import escape_lines
from miniet.common.units import size
from miniet.report.document import BarChart, Block, Command, Facts, Heading, Paragraph
from miniet.report.sheet import Column, Sheet

_DATE = re.compile(r"\b\d{4}-\d\d-\d\d\b")
_EXPERIMENTAL_FLAG = re.compile(r"--experimental-[a-z-]+")


def escape(text: str) -> str:
    """Return text as HTML, with control characters made visible."""
    return html.escape(escape_lines(text))


def prose(text: str) -> str:
    """Escape running text, and keep each date and experimental flag on one line."""
    text = _EXPERIMENTAL_FLAG.sub(r'<span class="flag">\g<0></span>', escape(text))
    return _DATE.sub(r"<time>\g<0></time>", text)


def write_blocks(blocks: Iterable[Block]) -> str:
    """Return blocks as an HTML fragment."""
    return "\n".join(map(_block, blocks))


def _block(block: Block) -> str:
    match block:
        case Heading(text):
            return f"<h2>{escape(text)}</h2>"
        case Paragraph(text):
            return f"<p>{prose(text)}</p>"
        case Facts(rows):
            pairs = (
                f"<dt>{escape(name)}</dt><dd>{escape(text)}</dd>" for name, text in rows
            )
            return f"<dl>{''.join(pairs)}</dl>"
        case Command(text):
            return (
                f'<div class="command"><pre>{escape(text)}</pre>'
                '<button type="button" class="copy">Copy</button></div>'
            )
        case BarChart():
            return _bar_chart(block)
        case Sheet():
            return _sheet(block.without_empty_columns()) if block.rows else ""


def _bar_chart(chart: BarChart) -> str:
    rows = "".join(
        f'<tr><td class="text">{escape(bar.label)}</td><td>{size(bar.size_bytes)}</td>'
        f'<td><meter class="{"measured" if bar.is_measured else "estimated"}" '
        f'value="{chart.share(bar):.3f}"></meter></td>'
        f'<td class="text">{escape(bar.note)}</td></tr>'
        for bar in chart.bars
    )
    return f"<table><caption>{escape(chart.title)}</caption>{rows}</table>"


def _sheet(sheet: Sheet) -> str:
    lines = ['<div class="table" tabindex="0"><table>']
    if sheet.title:
        lines.append(f"<caption>{escape(sheet.title)}</caption>")
    lines.append(f"<thead>{_heads(sheet.columns)}</thead><tbody>")
    for number, row in enumerate(sheet.rows, 1):
        is_total = sheet.has_total and number == len(sheet.rows)
        cells = (
            f'<td class="text">{escape(cell)}</td>'
            if column.is_text
            else f"<td>{escape(cell)}</td>"
            for column, cell in zip(sheet.columns, row, strict=True)
        )
        mark = ' class="total"' if is_total else ""
        lines.append(f"<tr{mark}>{''.join(cells)}</tr>")
    lines.append("</tbody></table></div>")
    if sheet.note:
        lines.append(f'<p class="note">{escape(sheet.note)}</p>')
    return "\n".join(lines)


def _heads(columns: Sequence[Column]) -> str:
    names = "".join(
        f'<th class="text">{escape(column.name)}</th>'
        if column.is_text
        else f"<th>{escape(column.name)}</th>"
        for column in columns
    )
    if not any(column.group for column in columns):
        return f"<tr>{names}</tr>"
    groups = "".join(
        f'<th class="group" colspan="{len(list(found))}">{escape(group)}</th>'
        for group, found in groupby(columns, lambda column: column.group)
    )
    return f"<tr>{groups}</tr><tr>{names}</tr>"
