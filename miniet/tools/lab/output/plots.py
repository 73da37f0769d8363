"""PNG plots of a lab run: its answer, RSS, prediction and growth."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from miniet.common.private_files import open_private
from miniet.common.units import MIB, size
from miniet.memory.components import Component
from miniet.memory.predict.prediction import Band
from miniet.report.palette import PARTS
from miniet.report.plot import (
    VISIBLE,
    draw_charts,
    draw_stack,
    legend,
    mark_stages,
    new_panels,
    save_png,
    style,
    thousands,
)
from miniet.report.series import Track
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.output.moments import Split, component_growth, tracks_of
from miniet.tools.lab.run import Run, Variant

if TYPE_CHECKING:
    from miniet.report.plot import Axes, Figure

NAMES = _LESSON, _RESIDENT, _PREDICTION, _GROWTH = (
    "lesson",
    "resident",
    "prediction",
    "growth",
)
"""The plots' file names, without `.png`."""
_BAND, _LIKELY, _MEASURED = "#56B4E9", "#0072B2", "#D55E00"
_LESS = "#009E73"
_SHARED_RATIO = 10
"""Panels share an axis unless one peak is this many times another."""


def save(run: Run, split: Split, directory: str | os.PathLike[str]) -> list[Path]:
    """Write a run's plots as PNG files.

    Raises:
        PlotsMissingError: matplotlib is not installed.
        OSError: the files cannot be written.
    """
    paths = []
    for name, canvas in drawings(run, split):
        paths.append(Path(directory) / f"{name}.png")
        with open_private(paths[-1], "wb") as file:
            save_png(canvas, file)
    return paths


def drawings(run: Run, split: Split) -> Iterator[tuple[str, Figure]]:
    """Yield the name and the matplotlib figure of each plot that has data."""
    with style():
        if run.charts:
            yield _LESSON, draw_charts(run.charts)
        if tracks := tracks_of(run, split):
            yield _RESIDENT, _resident(tracks)
        if found := [v for v in run.variants if any(s.prediction for s in v.stages)]:
            yield _PREDICTION, _prediction(found)
        if found := [variant for variant in run.variants if component_growth(variant)]:
            yield _GROWTH, _growth(found)


def _resident(tracks: Sequence[Track]) -> Figure:
    """Draw the growth of RSS above the idle server, with a panel per variant."""
    height_in = 2.6 if len(tracks) <= 2 else 1.9
    peaks = [max(point.drawn.total_bytes for point in each.points) for each in tracks]
    is_shared = max(peaks) <= _SHARED_RATIO * min(peaks)
    canvas, panels = new_panels([height_in] * len(tracks), sharey=is_shared)
    used = set()
    for panel, track in zip(panels, tracks, strict=True):
        used.update(draw_stack(panel, track, PARTS.values()))
        stages = [(point.time_s, point.stage) for point in track.points if point.stage]
        panel.set_title(track.name, pad=6 + 11 * mark_stages(panel, stages))
        panel.set_ylabel("RSS above\nidle, MiB")
        panel.yaxis.set_major_formatter(thousands)
    # Set the bottom after all panels are drawn: setting a limit also freezes the top,
    # which the panels may share.
    for panel in panels:
        panel.set_ylim(bottom=0)
    panels[-1].set_xlabel("time, s")
    legend(canvas, [(x.colour, x.label) for x in PARTS.values() if x in used])
    return canvas


def _prediction(variants: Sequence[Variant]) -> Figure:
    """Draw the predicted band and the measured RSS of each stage, on a log axis."""
    rows = [[s for s in variant.stages if s.prediction] for variant in variants]
    canvas, panels = new_panels(
        [0.5 + 0.27 * len(stages) for stages in rows], sharex=True
    )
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
    panel.xaxis.set_major_formatter(thousands)
    panel.xaxis.set_minor_formatter(_minor_label)
    panel.set_xlabel("RSS, MiB (log scale)")
    is_go = any(stage.capture.go for stages in rows for stage in stages)
    measured = "etcd, measured" if is_go else "miniet, measured"
    bands = [(_BAND, "etcd, predicted range"), (_LIKELY, "etcd, likely value")]
    legend(canvas, [*bands, (_MEASURED, measured)])
    return canvas


def _draw_band(panel: Axes, place: int, band: Band) -> None:
    width = max(band.high - band.low, 1) / MIB
    panel.barh(place, width, left=band.low / MIB, height=0.55, color=_BAND)
    panel.plot([band.likely / MIB] * 2, [place - 0.27, place + 0.27], color=_LIKELY)


def _growth(variants: Sequence[Variant]) -> Figure:
    """Draw each component's growth as a bar, with a panel per variant.

    The bar of a component that has shrunk goes to the left.
    """
    found = [component_growth(variant) for variant in variants]
    visible = VISIBLE * max(abs(b) for grown in found for b in grown.values())
    shown = [
        component
        for component in Component
        if any(abs(grown.get(component, 0)) > visible for grown in found)
    ]
    canvas, panels = new_panels([0.5 + 0.3 * len(shown)] * len(found), sharex=True)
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
    panels[-1].xaxis.set_major_formatter(thousands)
    panels[-1].set_xlabel("growth, MiB")
    return canvas


def _minor_label(value: float, _: int | None) -> str:
    """Label a log axis at 2, 5, 20, 50, ..., so that every value is near a label."""
    return thousands(value, _) if f"{value:e}"[0] in "25" else ""
