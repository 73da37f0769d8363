"""Write a `Page` as one HTML file that loads nothing from the network."""

from dataclasses import asdict
from string import Template
from typing import Any

from miniet.common.version import MINIET_VERSION
from miniet.report.html import write_path
from miniet.report.html.blocks import escape, prose, write_blocks
from miniet.report.html.bundle import (
    content_policy,
    read_asset,
    script_elements,
    script_json,
)
from miniet.report.html.chart_data import track_json
from miniet.report.html.charts import lines_json, write_charts
from miniet.report.html.flame import flame_json
from miniet.report.html.page import Badge, Card, Fold, Page, Served

_NO_PLOTLY = (
    "The chart needs Plotly, which is part of miniet's `plots` extra. "
    "Install it with `pip install plotly`, then run the command again."
)


def write_page(page: Page, served: Served | None = None) -> str:
    """Return the HTML file."""
    added = served or Served()
    names = ["common.js", "ledger.js", "timeline.js", "panels.js", "report.js"]
    if any(track.lines for track in page.tracks):
        names.insert(names.index("panels.js"), "key_lines.js")
    if page.flames:
        names.append("flame.js")
    scripts = [*map(read_asset, names), *added.scripts]
    style = read_asset("report.css") + added.style
    if page.charts or any(p.stage for track in page.tracks for p in track.points):
        scripts += [write_path.script(), read_asset("charts.js")]
        style += write_path.style() + read_asset("charts.css")
    is_live = bool(added.refresh_s)
    if _has_chart(page, is_live) and (plotly := _plotly()):
        # Put the large Plotly script last, so that the browser can draw the memory
        # breakdown before it parses Plotly.
        scripts.append(plotly)
    data = {
        "parts": [
            {"id": x.name, "label": x.label, "colour": x.colour, "isLive": x.is_live}
            for x in page.layers
        ],
        "symbols": {kind: asdict(symbol) for kind, symbol in page.symbols.items()},
        "tracks": [*map(track_json, page.tracks)],
        "flames": [flame_json(flame) for flame in page.flames],
        "lines": lines_json(page.charts),
        "firstTrack": page.first_track,
        "refreshSeconds": added.refresh_s,
        **added.data,
    }
    latest = [track.points[-1].stack for track in page.tracks]
    return Template(read_asset("report.html")).substitute(
        _regions(page),
        title=escape(page.headline),
        policy=content_policy(scripts, is_served=served is not None),
        style=style,
        charts=write_charts(page.charts, chart_warning(page)),
        served=added.section,
        folds="\n".join(map(_fold, page.folds)),
        static_stacks=write_blocks(each.bar_chart() for each in latest if each.shares),
        static_notes=write_blocks(note for t in page.tracks for note in t.notes),
        chart_warning=escape(chart_warning(page, is_live=is_live)),
        version=MINIET_VERSION,
        data=script_json(data),
        scripts=script_elements(scripts),
    )


def page_update(page: Page) -> dict[str, Any]:
    """Return the parts of a served page that change from one reading to the next."""
    return {"regions": _regions(page), "tracks": [*map(track_json, page.tracks)]}


def chart_warning(page: Page, *, is_live: bool = False) -> str:
    """Return an install hint if the page needs Plotly and it is missing, else ""."""
    return _NO_PLOTLY if _has_chart(page, is_live) and not _plotly() else ""


def _has_chart(page: Page, is_live: bool) -> bool:
    has_timeline = any(len(track.points) > 1 for track in page.tracks)
    has_lines = any(not chart.categories for chart in page.charts)
    return is_live or has_timeline or has_lines or bool(page.flames)


def _plotly() -> str:
    """Return the source of plotly.js; empty if Plotly is not installed."""
    try:
        from plotly.offline import get_plotlyjs
    except ImportError:
        return ""
    return str(get_plotlyjs())


def _regions(page: Page) -> dict[str, str]:
    """Return the HTML of the page's text, by element ID."""
    status = _badge(page.status) if page.status else ""
    about = "".join(f"<span>{escape(text)}</span>" for text in page.about if text)
    heading = f"<h2>{escape(page.cards_title)}</h2>"
    cards = [_card(number, card) for number, card in enumerate(page.cards, 1)]
    return {
        "verdict": f'<div class="about">{status}{about}</div>'
        f"<h1>{prose(page.headline)}</h1>{write_blocks(page.summary)}",
        "cards": "\n".join([heading, *cards]) if cards else "",
        "details": write_blocks(page.details),
    }


def _badge(badge: Badge) -> str:
    return f'<span class="badge {badge.tone}">{escape(badge.text)}</span>'


def _fold(fold: Fold) -> str:
    return (
        f"<details><summary>{escape(fold.title)}</summary>"
        f"{write_blocks(fold.blocks)}</details>"
    )


def _card(number: int, card: Card) -> str:
    return (
        f'<article class="card"><header><h3>{number}. {prose(card.title)}</h3>'
        f"{''.join(map(_badge, card.badges))}</header>{write_blocks(card.blocks)}"
        "</article>"
    )
