"""PNG plots of a run: RSS over time, predicted and measured memory, growth.

matplotlib is an optional extra and is imported when a plot is made.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from miniet.deprecated import keep_old_names
from miniet.doctor.parts import Part
from miniet.errors import MinietError
from miniet.memory.components import Component
from miniet.predict.prediction import Band
from miniet.report.labels import stage_label
from miniet.report.palette import COLOURS
from miniet.report.run import Run, Variant
from miniet.report.series import Moment, component_growth, moments
from miniet.units import MIB, size

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure as Canvas

_BAND, _LIKELY, _MEASURED = "#56B4E9", "#0072B2", "#D55E00"
_LESS = "#009E73"
_WIDTH_IN = 8.0
_DPI = 150  # 1,200 pixels: sharp where a page shows it at 800
_VISIBLE = 0.005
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
    "svg.fonttype": "none",
}


class PlotsMissingError(MinietError):
    """matplotlib is not installed; the message says how to install it."""

    def __init__(self) -> None:
        super().__init__("plots need matplotlib: pip install matplotlib")


def save(run: Run, directory: str | os.PathLike[str]) -> list[Path]:
    """Write a run's plots as PNG files with a white background.

    Raises:
        PlotsMissingError: matplotlib is not installed.
        OSError: the files cannot be written.
    """
    paths = []
    for name, canvas in drawings(run):
        path = Path(directory) / f"{name}.png"
        canvas.savefig(path, dpi=_DPI, facecolor="white", metadata={"Software": None})
        paths.append(path)
    return paths


def drawings(run: Run) -> Iterator[tuple[str, Canvas]]:
    """Yield the name and the drawing of each plot that has data."""
    try:
        from matplotlib import rc_context
    except ImportError as error:
        raise PlotsMissingError from error
    seen = [variant for variant in run.variants if moments(variant)]
    predicted = [v for v in run.variants if any(s.prediction for s in v.stages)]
    grown = [variant for variant in run.variants if component_growth(variant)]
    with rc_context(_STYLE):
        if seen:
            yield "resident", _resident(seen)
        if predicted:
            yield "prediction", _prediction(predicted)
        if grown:
            yield "growth", _growth(grown)


def _resident(variants: Sequence[Variant]) -> Canvas:
    """Draw the parts of RSS over time as a stack, with a panel per variant."""
    height_in = 2.6 if len(variants) <= 2 else 1.9
    canvas, panels = _panels([height_in] * len(variants), sharey=True)
    used: set[Part] = set()
    for panel, variant in zip(panels, variants, strict=True):
        points = moments(variant)
        ledgers = [point.ledger() for point in points]
        times = [point.time_s for point in points]
        visible = _VISIBLE * max(found.total_bytes for found in ledgers)
        shown = [
            part
            for part in COLOURS
            if max(found.size(part) for found in ledgers) > visible
        ]
        used.update(shown)
        panel.stackplot(
            times,
            *([found.size(part) / MIB for found in ledgers] for part in shown),
            colors=[COLOURS[part] for part in shown],
            linewidth=0,
        )
        panel.set_xlim(times[0], times[-1] or 1)
        levels = _mark_stages(panel, [point for point in points if point.stage])
        panel.set_title(variant.name, pad=6 + 11 * levels)
        panel.set_ylabel("RSS, MiB")
        panel.yaxis.set_major_formatter(_thousands)
    # Only now: setting a limit fixes the top too, and all panels share it.
    panels[-1].set_ylim(bottom=0)
    panels[-1].set_xlabel("time, s")
    _legend(canvas, [(COLOURS[part], part.label) for part in COLOURS if part in used])
    return canvas


def _mark_stages(panel: Axes, points: Sequence[Moment]) -> int:
    """Mark the end of each stage; names that would overlap go on a higher line.

    Returns:
        Number of lines of names above the panel.
    """
    begin, end = panel.get_xlim()
    taken: list[float] = []
    for point in points:
        place = (point.time_s - begin) / (end - begin)
        width = _CHARACTER * len(point.stage)
        is_left = place + width > 1
        left = place - width if is_left else place
        level = next((n for n, to in enumerate(taken) if to < left), len(taken))
        taken[level : level + 1] = [left + width]
        line = panel.axvline(point.time_s, color="black", linewidth=0.7, linestyle=":")
        line.set_clip_on(False)
        panel.annotate(
            point.stage,
            (place, 1),
            xycoords="axes fraction",
            xytext=(-2 if is_left else 2, 3 + 11 * level),
            textcoords="offset points",
            ha="right" if is_left else "left",
            fontsize=8.5,
        )
    return len(taken)


def _prediction(variants: Sequence[Variant]) -> Canvas:
    """Draw the predicted band and the measured RSS of each stage, on a log axis."""
    rows = [[s for s in variant.stages if s.prediction] for variant in variants]
    canvas, panels = _panels([0.5 + 0.27 * len(stages) for stages in rows], sharex=True)
    for panel, variant, stages in zip(panels, variants, rows, strict=True):
        for place, stage in enumerate(stages):
            if stage.prediction:
                _draw_band(panel, place, stage.prediction.resident)
            if stage.capture.process:
                resident = stage.capture.process.resident_bytes / MIB
                panel.plot(resident, place, "o", color=_MEASURED, markersize=6)
        panel.set_yticks(
            range(len(stages)), [stage_label(stage.name) for stage in stages]
        )
        panel.invert_yaxis()
        panel.set_title(variant.name)
    panel = panels[-1]
    panel.set_xscale("log")
    begin, end = panel.get_xlim()
    panel.set_xlim(begin * 0.8, end)
    panel.xaxis.set_major_formatter(_thousands)
    panel.xaxis.set_minor_formatter(_minor_label)
    panel.set_xlabel("RSS, MiB (log scale)")
    is_go = any(stage.capture.go for stages in rows for stage in stages)
    measured = "etcd, measured" if is_go else "miniet, measured"
    bands = [(_BAND, "etcd, predicted range"), (_LIKELY, "etcd, likely value")]
    _legend(canvas, [*bands, (_MEASURED, measured)])
    return canvas


def _draw_band(panel: Axes, place: int, band: Band) -> None:
    width = max(band.high - band.low, 1) / MIB
    panel.barh(place, width, left=band.low / MIB, height=0.55, color=_BAND)
    panel.plot([band.likely / MIB] * 2, [place - 0.27, place + 0.27], color=_LIKELY)


def _growth(variants: Sequence[Variant]) -> Canvas:
    """Draw each component's growth as a bar, with a panel per variant.

    The bar of a component that has shrunk goes to the left.
    """
    found = [component_growth(variant) for variant in variants]
    visible = _VISIBLE * max(abs(b) for grown in found for b in grown.values())
    shown = [
        component
        for component in Component
        if any(abs(grown.get(component, 0)) > visible for grown in found)
    ]
    canvas, panels = _panels([0.5 + 0.3 * len(shown)] * len(found), sharex=True)
    for panel, variant, grown in zip(panels, variants, found, strict=True):
        for place, component in enumerate(shown):
            bytes_ = grown.get(component, 0)
            colour = _LESS if bytes_ < 0 else _MEASURED
            panel.barh(place, bytes_ / MIB, height=0.6, color=colour)
            panel.annotate(
                size(bytes_),
                (max(bytes_, 0) / MIB, place),
                xytext=(4, 0),
                textcoords="offset points",
                va="center",
                fontsize=8.5,
            )
        panel.set_yticks(range(len(shown)), [part.label for part in shown])
        panel.invert_yaxis()
        panel.axvline(0, color="black", linewidth=0.7)
        panel.margins(x=0.15)
        panel.set_title(variant.name)
    panels[-1].xaxis.set_major_formatter(_thousands)
    panels[-1].set_xlabel("growth, MiB")
    return canvas


def _thousands(value: float, _: int | None) -> str:
    return f"{value:,.4g}" if value < 1000 else f"{value:,.0f}"


def _minor_label(value: float, _: int | None) -> str:
    """Label 2 and 5 of each decade: with fewer labels, some bands would have none."""
    return _thousands(value, _) if f"{value:e}"[0] in "25" else ""


def _panels(
    heights_in: Sequence[float], *, sharex: bool = False, sharey: bool = False
) -> tuple[Canvas, list[Any]]:
    """Return a drawing with panels one below the other, and room for a legend."""
    from matplotlib.figure import Figure as Canvas

    canvas = Canvas(figsize=(_WIDTH_IN, sum(heights_in) + 0.7), layout="constrained")
    axes = canvas.subplots(
        len(heights_in),
        1,
        sharex=sharex,
        sharey=sharey,
        squeeze=False,
        height_ratios=heights_in,
    )
    return canvas, list(axes[:, 0])


def _legend(canvas: Canvas, entries: Sequence[tuple[str, str]]) -> None:
    from matplotlib.patches import Patch

    patches = [Patch(facecolor=colour, label=label) for colour, label in entries]
    canvas.legend(handles=patches, loc="outside lower center", ncols=4)


keep_old_names(globals())
