"""Write each `Chart`: bars as HTML, and lines as JSON for `assets/charts.js`."""

from collections.abc import Iterator, Sequence
from typing import Any

from miniet.memory.records import to_json
from miniet.report.chart import Chart, Series, series_colours
from miniet.report.html.blocks import escape


def write_charts(charts: Sequence[Chart], warning: str) -> str:
    """Return a figure for each chart.

    Args:
        warning: shown in place of a line chart if Plotly is missing.
    """
    return "\n".join(_figure(chart, warning) for chart in charts)


def lines_json(charts: Sequence[Chart]) -> list[dict[str, Any]]:
    """Return the line charts in page order, with text escaped for Plotly's markup."""
    return [
        {
            "unit": escape(chart.unit),
            "axis": escape(chart.axis),
            "marks": [[mark.position, escape(mark.text)] for mark in chart.marks],
            "series": [
                to_json(series) | {"name": escape(series.name), "colour": colour}
                for series, colour in _coloured(chart)
            ],
        }
        for chart in charts
        if not chart.categories
    ]


def _coloured(chart: Chart) -> Iterator[tuple[Series, str]]:
    return zip(chart.series, series_colours(chart.series), strict=True)


def _figure(chart: Chart, warning: str) -> str:
    title = escape(chart.title)
    keys = "".join(
        f'<span><i class="swatch {_fill(series)}" style="--colour: {colour}"></i>'
        f"{escape(series.name)}</span>"
        for series, colour in _coloured(chart)
    )
    if chart.categories:
        body = f'<div class="bars">{"".join(_groups(chart))}</div>'
    elif warning:
        body = f'<p class="alert">{escape(warning)}</p>'
    else:
        body = f'<div class="line-chart" role="img" aria-label="{title}"></div>'
    return (
        f'<figure class="card"><figcaption>{title}</figcaption>'
        f'<div class="key">{keys}</div>{body}'
        f'<p class="note">{escape(chart.note)}</p></figure>'
    )


def _groups(chart: Chart) -> Iterator[str]:
    """Yield each category's name, and its bars with their values."""
    largest = max(chart.highest, 1)
    for index, category in enumerate(chart.categories):
        bars = "".join(
            f'<div title="{escape(series.name)}"><i class="{_fill(series)}" '
            f'style="--colour: {colour}; --share: {max(value, 0) / largest:.4f}"></i>'
            f"{escape(chart.value_text(series, value))}</div>"
            for series, colour in _coloured(chart)
            if (value := series.values[index]) is not None
        )
        yield f"<span>{escape(category)}</span><div>{bars}</div>"


def _fill(series: Series) -> str:
    return "fill estimated" if series.is_predicted else "fill"
