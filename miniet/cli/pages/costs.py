"""Tables of bytes by component: in Python, and in etcd, measured and predicted."""

from collections.abc import Sequence
from dataclasses import replace

from miniet.memory.capture import Capture, Source
from miniet.memory.components import COUNTERPARTS, Component, GoComponent
from miniet.memory.predict.component_bytes import (
    measured_bytes,
    predicted_bytes,
)
from miniet.memory.predict.prediction import Band, Prediction
from miniet.report.sheet import Column, Scale, Sheet, error_text

_BAND = (
    Column(name="low", group="etcd, predicted"),
    Column(name="likely", group="etcd, predicted"),
    Column(name="high", group="etcd, predicted"),
)
_Row = tuple[str, int | None, int | None, Band | None]
"""A name and three sizes in bytes: traced in Python, measured in Go, predicted for
Go."""


def component_sheet(capture: Capture, prediction: Prediction | None) -> Sheet:
    """Return the bytes of each component: traced, by heap profile, and predicted."""
    traced = capture.traced
    rows = [_component_row(component, capture, prediction) for component in Component]
    rows.append(
        (
            "other",
            traced.other_bytes if traced else None,
            measured_bytes(capture, (GoComponent.FIXED,)),
            predicted_bytes(prediction, (GoComponent.FIXED,)),
        )
    )
    rows = [row for row in rows if any(_weighs(cell) for cell in row[1:])]
    if not rows:
        return Sheet(title="", columns=(Column(name="component"),), rows=())
    profile = capture.go.bytes_by_component if capture.go else None
    rows.append(
        (
            "total",
            traced.total_bytes if traced else None,
            sum(profile.values()) if profile else None,
            prediction.live_heap if prediction else None,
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


def _component_row(
    component: Component, capture: Capture, prediction: Prediction | None
) -> _Row:
    traced = capture.traced
    return (
        component.label,
        traced.bytes_by_component.get(component, 0) if traced else None,
        measured_bytes(capture, COUNTERPARTS[component]),
        predicted_bytes(prediction, COUNTERPARTS[component]),
    )


def _weighs(cell: int | Band | None) -> bool:
    return bool(cell.high if isinstance(cell, Band) else cell)


def _sizes(rows: Sequence[_Row]) -> list[int | None]:
    return [
        size
        for _, traced, measured, band in rows
        for size in (traced, measured, band.high if band else None)
    ]


def _cells(rows: Sequence[_Row], scale: Scale) -> list[list[str]]:
    return [
        [
            name,
            scale.cell(traced),
            scale.cell(measured),
            *(
                scale.estimate(getattr(band, end) if band else None)
                for end in ("low", "likely", "high")
            ),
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
