"""Renders sections of rows for an 80-column terminal, or for a notebook."""

import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import singledispatch
from html import escape as escape_html
from typing import Final

from miniet.common.table import WIDTH, cell_len, column_widths, span, table_lines
from miniet.common.terminal import escape

_INDENT: Final = "  "
_TITLE_WIDTH: Final = 12
_SIZE_WIDTH: Final = 9
_KEY_WIDTH_MIN: Final = 20
_WRAPPED_WIDTH_MIN: Final = 36
_SIZE_NAMES: Final = ("miniet", "etcd")


@dataclass(slots=True)
class Section:
    """A heading, a few facts, and a table."""

    title: str
    summary: str = ""
    sizes: tuple[str, str] | None = None
    """Formatted memory estimates: (in miniet, in etcd)."""
    facts: list[str] = field(default_factory=list)
    rows: list[tuple[str, ...]] = field(default_factory=list)
    columns: str = ""
    """A character per column: `<` or `>` to align, `k` for keys, which may be
    shortened, and `w` for a last column that may wrap."""
    omitted: str = ""
    is_omitted_first: bool = False


@dataclass(slots=True)
class Page:
    """A whole inspection, laid out for rendering."""

    heading: str
    scope: str
    sections: list[Section]
    notes: list[str]


@singledispatch
def lay_out(value: object) -> Page | Section:
    """Lay out an inspection or one structure; `layout` registers each type."""
    raise TypeError(f"{type(value).__name__} has no layout")


def text(value: object) -> str:
    """Return an inspection or a structure as plain text without control characters."""
    page = lay_out(value)
    if isinstance(page, Section):
        return _section_text(page)
    sizes = "".join(name.rjust(_SIZE_WIDTH) for name in _SIZE_NAMES)
    legend = f"estimated memory in{sizes}".rjust(WIDTH - len(page.scope))
    lines = [escape(page.heading), page.scope + legend]
    for section in page.sections:
        lines += [_section_text(section), ""]
    for note in page.notes:
        lines += textwrap.wrap(escape(note), WIDTH)
    return "\n".join(lines).rstrip()


def _section_text(section: Section) -> str:
    return "\n".join(line.rstrip() for line in _section(section))


def _section(section: Section) -> Iterator[str]:
    title = section.title.ljust(_TITLE_WIDTH) if section.title else ""
    heading = _shortened(title + escape(section.summary), WIDTH)
    sizes = "".join(each.rjust(_SIZE_WIDTH) for each in section.sizes or ())
    if len(heading) + len(sizes) > WIDTH:
        yield heading
        heading = ""
    yield heading + sizes.rjust(WIDTH - len(heading))
    rows = section_rows(section)
    if section.omitted:
        rows.insert(0 if section.is_omitted_first else len(rows), section.omitted)
    for line in (*section.facts, *rows):
        yield _INDENT + line


def section_rows(section: Section) -> list[str]:
    """Return the rows of a section, in aligned columns."""
    columns = [
        (kind, [escape(cell) for cell in cells])
        for kind, cells in zip(
            section.columns, zip(*section.rows, strict=True), strict=False
        )
        if any(cells)
    ]
    kinds = [kind for kind, _ in columns]
    rows = [*zip(*(cells for _, cells in columns), strict=True)]
    widths = column_widths(rows)
    excess = len(_INDENT) + span(widths) - WIDTH
    for kind, least in (("w", _WRAPPED_WIDTH_MIN), ("k", _KEY_WIDTH_MIN), ("w", 20)):
        if kind in kinds and excess > 0:
            column = kinds.index(kind)
            taken = max(0, min(excess, widths[column] - least))
            widths[column] -= taken
            excess -= taken
    fitted = [[*map(_fitted, row, kinds, widths)] for row in rows]
    return table_lines(fitted, "".join(kinds), widths)


def _fitted(cell: str, kind: str, width: int) -> str:
    return textwrap.fill(cell, width) if kind == "w" else _shortened(cell, width)


def _shortened(cell: str, width: int) -> str:
    """Cut the middle out of a long cell, since keys tend to differ at their ends."""
    shown, kept = cell, width - len("...")
    while cell_len(shown) > width:
        shown = f"{cell[: kept // 2]}...{cell[len(cell) - (kept + 1) // 2 :]}"
        kept -= 1
    return shown


def html(inspection: object) -> str:
    """Return an inspection as HTML that inherits the notebook's colors."""
    page = lay_out(inspection)
    assert isinstance(page, Page)
    parts = [_element("p", page.heading, "font-weight:bold")]
    parts += [_element("p", page.scope, "opacity:.7")] if page.scope else []
    parts += map(_html_section, page.sections)
    parts += (_element("p", note, "opacity:.7") for note in page.notes)
    # The classes keep a notebook from typesetting a key with dollar signs as math.
    return f'<div class="tex2jax_ignore mathjax_ignore">{"".join(parts)}</div>'


def _html_section(section: Section) -> str:
    heading = _element("b", section.title or section.summary)
    if section.title:
        heading += " " + escape_html(section.summary)
    facts = list(section.facts)
    if section.sizes:
        facts.insert(0, "memory: about {} in miniet, {} in etcd".format(*section.sizes))
    parts = [f"<div>{heading}</div>"]
    parts += (_element("div", fact, "opacity:.7") for fact in facts)
    rows = "".join(
        f"<tr>{''.join(map(_html_cell, row, section.columns))}</tr>"
        for row in section.rows
    )
    table = [f'<table style="margin:0;font-family:monospace">{rows}</table>'] * bool(
        rows
    )
    if section.omitted:
        omitted = _element("div", section.omitted, "opacity:.7")
        table.insert(0 if section.is_omitted_first else 1, omitted)
    return f'<div style="margin:0 0 1em">{"".join(parts + table)}</div>'


def _html_cell(cell: str, kind: str) -> str:
    align = "right" if kind == ">" else "left"
    wrap = (
        "overflow-wrap:anywhere;max-width:50ch"
        if kind in "kw"
        else "white-space:nowrap"
    )
    return _element("td", cell, f"text-align:{align};padding:0 1em 0 0;{wrap}")


def _element(tag: str, content: str, style: str = "") -> str:
    return f'<{tag} style="{style}">{escape_html(escape(content))}</{tag}>'
