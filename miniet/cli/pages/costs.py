"""Tables of bytes by component: in Python, and in etcd, measured and predicted."""

from collections.abc import Sequence
from dataclasses import replace

from miniet.memory.capture import Capture, Source
from miniet.memory.components import COUNTERPARTS, Component, GoComponent
from miniet.memory.predict.prediction import NOTHING, Band, Prediction
from miniet.report.sheet import Column, Scale, Sheet, error_text

_BAND = (
    Column(name="low", group="etcd, predicted"),
    Column(name="likely", group="etcd, predicted"),
    Column(name="high", group="etcd, predicted"),
)
_Row = tuple[str, int | None, int | None, Band]
"""A name and three sizes in bytes: traced in Python, measured in Go, predicted for
Go."""


def component_sheet(capture: Capture, prediction: Prediction) -> Sheet:
    """Return the bytes of each component: traced, by heap profile, and predicted."""
    traced = capture.traced
    profile = capture.go.bytes_by_component if capture.go else None

    def row(name: str, traced_bytes: int | None, parts: Sequence[str]) -> _Row:
        measured = None if profile is None else sum(profile.get(p, 0) for p in parts)
        predicted = sum((prediction.components.get(p, NOTHING) for p in parts), NOTHING)
        return name, traced_bytes, measured, predicted

    rows = [
        row(
            component.label,
            traced.bytes_by_component.get(component, 0) if traced else None,
            COUNTERPARTS[component],
        )
        for component in Component
    ]
    rows.append(
        row("other", traced.other_bytes if traced else None, [GoComponent.FIXED])
    )
    rows = [each for each in rows if any(_sizes([each]))]
    if not rows:
        return Sheet(title="", columns=(Column(name="component"),), rows=())
    rows.append(
        (
            "total",
            traced.total_bytes if traced else None,
            sum(profile.values()) if profile else None,
            prediction.live_heap,
        )
    )
    scale = Scale.of(_sizes(rows))
    sheet = Sheet(
        title=f"Heap usage by component {when(capture)}, {scale.unit}",
        columns=(
            Column(name="component", is_text=True),
            Column(name="traced", group="miniet"),
            Column(name="profile", group="etcd heap"),
            *_BAND,
        ),
        rows=_cells(rows, scale),
        has_total=True,
    )
    return replace(sheet, note=_tracing_note(capture, sheet))


def process_of_go_sheet(capture: Capture, prediction: Prediction) -> Sheet:
    """Return a table of a Go process's memory: predicted and, if known, measured."""
    go, process = capture.go, capture.process if capture.go else None
    rows: list[_Row] = [
        ("live heap", None, capture.live_heap_bytes, prediction.live_heap),
        (
            "heap in use",
            None,
            go.heap_in_use_bytes if go else None,
            prediction.heap_in_use,
        ),
        (
            "mapped backend",
            None,
            process.mapped_bytes if process else None,
            prediction.mapped,
        ),
        (
            "RSS",
            None,
            process.resident_bytes if process else None,
            prediction.resident,
        ),
    ]
    scale = Scale.of(_sizes(rows))
    errors = [error_text(measured, band) for _, _, measured, band in rows]
    return Sheet(
        title=f"Process memory of etcd {prediction.profile} {when(capture)}, "
        f"{scale.unit}",
        columns=(
            Column(name="", is_text=True),
            Column(name="traced"),
            Column(name="measured"),
            *_BAND,
            Column(name="error"),
        ),
        rows=[
            [*cells, error]
            for cells, error in zip(_cells(rows, scale), errors, strict=True)
        ],
        note=" ".join(prediction.notes),
    )


def when(capture: Capture) -> str:
    """Return when the figures for a capture hold: files describe the next startup."""
    return "now" if capture.source is Source.SERVER else "after a restart"


def _sizes(rows: Sequence[_Row]) -> list[int | None]:
    return [
        size
        for _, traced, measured, band in rows
        for size in (traced, measured, band.high)
    ]


def _cells(rows: Sequence[_Row], scale: Scale) -> list[list[str]]:
    return [
        [
            name,
            scale.cell(traced),
            scale.cell(measured),
            *map(scale.estimate, (band.low, band.likely, band.high)),
        ]
        for name, traced, measured, band in rows
    ]


def _tracing_note(capture: Capture, sheet: Sheet) -> str:
    traced = capture.traced
    if not (capture.source is Source.SERVER and capture.product.startswith("miniet")):
        return ""
    if traced is None:
        return (
            "This table shows only predictions for etcd. Tracing is off; pass --trace "
            "on to measure miniet's own memory by component."
        )
    if all(column.name != "traced" for column in sheet.without_empty_columns().columns):
        return (
            "This table shows only predictions for etcd. Tracing is on, but miniet has "
            "allocated almost nothing since tracing began."
        )
    return (
        "Tracing is on. The traced column covers miniet's allocations since tracing "
        f"began, with {traced.frame_count} stack frames each."
    )
