"""Draw tracks and charts as PNG plots.

matplotlib is an optional extra and is imported when a plot is made.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from textwrap import fill
from typing import IO, TYPE_CHECKING, Any

from miniet.common.units import KIB, MIB
from miniet.errors import MinietError
from miniet.report.chart import BYTES, Chart, series_colours
from miniet.report.palette import Layer
from miniet.report.series import Track

if TYPE_CHECKING:
    from matplotlib.axes import Axes as Axes
    from matplotlib.figure import Figure as Figure

_WIDTH_IN = 8.0
_DPI = 150  # 1,200 pixels wide, so a plot stays sharp when shown at 800
VISIBLE = 0.005
"""Smallest part to draw and to name in the legend, as a share of the largest total."""
_CHARACTER = 0.0098
"""Width of a character in a stage's name, as a share of the panel's width."""
_STYLE: Any = {
    "font.size": 10,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.titlesize": 10,
    "axes.titlelocation": "left",
    "legend.frameon": False,
    "legend.fontsize": 9,
}


class PlotsMissingError(MinietError):
    """matplotlib is not installed; the message explains how to install it."""

    def __init__(self) -> None:
        super().__init__("plots need matplotlib: pip install matplotlib")


def style() -> AbstractContextManager[None]:
    """Return the context in which to draw, or raise `PlotsMissingError`."""
    try:
        from matplotlib import rc_context
    except ImportError as error:
        raise PlotsMissingError from error
    return rc_context(_STYLE)


def save_png(canvas: Figure, file: IO[bytes]) -> None:
    """Write a figure with a white background."""
    canvas.savefig(file, dpi=_DPI, facecolor="white", metadata={"Software": None})


def draw_stack(panel: Axes, track: Track, layers: Iterable[Layer]) -> list[Layer]:
    """Stack a track's layers in this order, and return those large enough to see."""
    stacks = [point.drawn for point in track.points]
    sizes = {layer: [stack.size(layer) for stack in stacks] for layer in layers}
    times = [point.time_s for point in track.points]
    panel.stackplot(
        times,
        *([size / MIB for size in row] for row in sizes.values()),
        colors=[layer.colour for layer in sizes],
        linewidth=0,
    )
    panel.set_xlim(times[0], times[-1] or 1)
    visible = VISIBLE * max(stack.total_bytes for stack in stacks)
    return [layer for layer, row in sizes.items() if max(row) > visible]


def legend(canvas: Figure, entries: Iterable[tuple[str, str]], *panels: Axes) -> None:
    """Add a legend of (colour, label) pairs, followed by the curves of `panels`."""
    from matplotlib.patches import Patch

    patches = [Patch(facecolor=colour, label=label) for colour, label in entries]
    curves = [each for panel in panels for each in panel.get_legend_handles_labels()[0]]
    canvas.legend(handles=[*patches, *curves], loc="outside lower center", ncols=4)


def draw_charts(charts: Sequence[Chart]) -> Figure:
    """Draw charts in a column."""
    heights_in = [
        1.0 + 0.2 * len(chart.categories) * len(chart.series)
        if chart.categories
        else 3.4
        for chart in charts
    ]
    canvas, panels = new_panels(heights_in)
    for panel, chart in zip(panels, charts, strict=True):
        (_draw_bars if chart.categories else _draw_lines)(panel, chart)
        panel.set_title(chart.title, pad=18 if chart.marks else 6)
        below = _below(panel, 4 if chart.categories else 34)
        panel.legend(
            loc="upper left", bbox_to_anchor=(0, 0), bbox_transform=below, ncols=2
        )
    return canvas


def _below(panel: Axes, points: float) -> Any:
    """Return the panel's axes transform, shifted down by `points`."""
    from matplotlib.transforms import offset_copy

    return offset_copy(
        panel.transAxes, panel.get_figure(root=True), y=-points, units="points"
    )


def _draw_bars(panel: Axes, chart: Chart) -> None:
    height = 0.8 / len(chart.series)
    colours = series_colours(chart.series)
    for number, series in enumerate(chart.series):
        known = {n: value for n, value in enumerate(series.values) if value is not None}
        bars = panel.barh(
            [place - 0.4 + (number + 0.5) * height for place in known],
            [max(value, 0) for value in known.values()],
            height=height,
            color=colours[number],
            edgecolor="white",
            hatch="///" if series.is_predicted else None,
            label=series.name,
        )
        texts = [chart.value_text(series, value) for value in known.values()]
        panel.bar_label(bars, texts, padding=3, fontsize=8.5)
    names = [fill(name, 26, break_on_hyphens=False) for name in chart.categories]
    panel.set_yticks(range(len(chart.categories)), names)
    panel.invert_yaxis()
    panel.set_xlim(0, 1.15 * max(chart.highest, 1))
    panel.set_xticks([])
    panel.spines.bottom.set_visible(False)


def _draw_lines(panel: Axes, chart: Chart) -> None:
    divisor, unit = 1, chart.unit
    if unit == BYTES:
        divisor, unit = (KIB, "KiB") if chart.highest < 4 * MIB else (MIB, "MiB")
    for series, colour in zip(chart.series, series_colours(chart.series), strict=True):
        values = [(value or 0) / divisor for value in series.values]
        style = "--" if series.is_predicted else "-"
        panel.plot(series.positions, values, style, color=colour, label=series.name)
    for mark in chart.marks:
        panel.axvline(mark.position, color="black", linewidth=0.7, linestyle=":")
        place = panel.get_xaxis_transform()
        panel.text(mark.position, 1.01, mark.text, transform=place, fontsize=8.5)
    panel.set(xlabel=chart.axis, ylabel=unit, xlim=(0, None), ylim=(0, None))
    panel.xaxis.set_major_formatter(thousands)
    panel.yaxis.set_major_formatter(thousands)


def mark_stages(panel: Axes, stages: Sequence[tuple[float, str]]) -> int:
    """Label each stage above the panel, stacking names in rows to avoid overlap.

    Returns:
        The number of rows of names above the panel.
    """
    begin, end = panel.get_xlim()
    taken: list[float] = []  # the left edge of the leftmost name in each row
    for time_s, name in reversed(stages):
        place = (time_s - begin) / (end - begin)
        width = _CHARACTER * len(name)
        is_left = place + width > 1
        left = place - width if is_left else place
        level = next((n for n, at in enumerate(taken) if left + width < at), len(taken))
        taken[level : level + 1] = [left]
        line: dict[str, Any] = {"color": "black", "linewidth": 0.7, "linestyle": ":"}
        panel.axvline(time_s, clip_on=False, **line)
        above: dict[str, Any] = {
            "xycoords": "axes fraction",
            "textcoords": "offset points",
        }
        pole = {"arrowstyle": "-", "shrinkA": 0, "shrinkB": 0, **line}
        panel.annotate("", (place, 1), (0, 11 + 11 * level), arrowprops=pole, **above)
        panel.annotate(
            name,
            (place, 1),
            (-2 if is_left else 2, 3 + 11 * level),
            ha="right" if is_left else "left",
            fontsize=8.5,
            parse_math=False,
            bbox={"color": "white", "pad": 0},
            zorder=4,
            **above,
        )
    return len(taken)


def thousands(value: float, _: float | None) -> str:
    """Format the label of a tick."""
    return f"{value:,.4g}" if value < 1000 else f"{value:,.0f}"


def new_panels(
    heights_in: Sequence[float], *, sharex: bool = False, sharey: bool = False
) -> tuple[Figure, list[Any]]:
    """Return a figure with vertically stacked panels and room for a legend."""
    from matplotlib.figure import Figure

    canvas = Figure(figsize=(_WIDTH_IN, sum(heights_in) + 0.7), layout="constrained")
    axes = canvas.subplots(
        len(heights_in),
        1,
        sharex=sharex,
        sharey=sharey,
        squeeze=False,
        height_ratios=heights_in,
    )
    return canvas, list(axes[:, 0])
