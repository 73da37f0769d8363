"""Write a page about the predicted memory of a Go etcd under a described load."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.predict import Band, Prediction
from miniet.releases import Release, release_of
from miniet.report.document import Block, Document, Paragraph
from miniet.report.sheet import Column, Scale, Sheet
from miniet.units import counted, size

SMALL_SHARE = 0.01
"""Components below this share of the live heap at every stage are summed up."""
_SERVER = (GoComponent.WAL, GoComponent.FIXED)
"""Components that are the same in every etcd; the page shows their sum."""
_SHORT = {GoComponent.REQUESTS: "responses"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Forecast:
    """One stage of a load, and the predicted memory after it."""

    name: str
    counts: Counts
    prediction: Prediction
    needed_flags: Mapping[str, int] = field(default_factory=dict)
    """Flags that the load needs: etcd would refuse some requests without them."""


def forecast_page(title: str, forecasts: Sequence[Forecast]) -> Document:
    """Return a page with tables, and advice on the largest component at the end."""
    last = forecasts[-1]
    blocks: list[Block] = [
        _components(forecasts),
        _process(forecasts),
        Paragraph(dominant(last)),
        Paragraph(remainder(last)),
    ]
    notes = [refusal(forecasts), *last.prediction.notes]
    blocks += [Paragraph(f"Note: {note}") for note in notes if note]
    return Document(title, blocks)


def refusal(forecasts: Sequence[Forecast]) -> str:
    """Name the flags without which etcd refuses part of the load; empty if none."""
    needed: dict[str, int] = {}
    for forecast in forecasts:
        for name, value in forecast.needed_flags.items():
            needed[name] = max(value, needed.get(name, 0))
    if not needed:
        return ""
    flags = " ".join(f"--{name}={value}" for name, value in needed.items())
    return f"etcd refuses part of this load unless it is started with {flags}"


def dominant(forecast: Forecast) -> str:
    """Say which component holds most memory, why, and what reduces it."""
    parts = forecast.prediction.components
    ranked = sorted(GoComponent, key=lambda key: -parts[key].likely)
    key = ranked[0]
    share = parts[key].likely / max(1, forecast.prediction.live_heap.likely)
    return (
        f"{forecast.name.capitalize()}: most of the live heap is {key.label}, "
        f"{size(parts[key].likely)} or {share:.0%}. {_reason(key, forecast)}"
    )


def remainder(forecast: Forecast) -> str:
    """Say which parts of RSS are live heap, mapped pages, and the rest."""
    prediction = forecast.prediction
    resident, live = prediction.resident, prediction.live_heap
    garbage = resident.likely - live.likely - prediction.mapped.likely
    return (
        f"RSS is likely {size(resident.likely)}, between {size(resident.low)} and "
        f"{size(resident.high)}: {size(live.likely)} live, "
        f"{size(prediction.mapped.likely)} mapped pages of the file, and "
        f"{size(max(0, garbage))} of garbage, freed heap not given back, stacks and "
        "the program."
    )


def _log_reason(counts: Counts, release: Release) -> str:
    """Say when this etcd release cuts entries from its log."""
    mean = counts.raft_payload_bytes / max(1, counts.raft_entry_count)
    kept = (
        f"{counted(counts.raft_entry_count, 'entry', 'entries')} of {size(mean)} on "
        "average stay"
    )
    if every := release.memory_snapshot_count:
        rule = (
            f": the log is cut every {every} entries to the last ones, as many as "
            f"--{release.catch_up_flag} says; --snapshot-count changes nothing."
        )
    else:
        rule = (
            " until the log is cut after a raft snapshot: a lower --snapshot-count "
            "cuts it sooner, down to the catch-up entries."
        )
    return f"{kept}{rule} Compaction and defragmentation free none of it."


def _reason(key: GoComponent, forecast: Forecast) -> str:
    counts = forecast.counts
    match key:
        case GoComponent.RAFT:
            return _log_reason(counts, release_of(forecast.prediction.profile))
        case GoComponent.MVCC:
            return (
                f"{counted(counts.index_key_count, 'key')} with "
                f"{counted(counts.index_revision_count, 'revision')}. Compaction "
                "frees deleted keys; the arrays of living keys shrink only when they "
                "must grow again, or with a restart."
            )
        case GoComponent.BACKEND:
            return (
                "Its buffers keep the pairs of the largest batch until they are "
                "overwritten, and free pages of the file cost heap: compact, then "
                "defragment."
            )
        case GoComponent.LEASE:
            return (
                f"{counted(counts.lease_count, 'lease')} with "
                f"{counted(counts.attached_key_count, 'key')}. One lease for many "
                "keys costs a third; maps of revoked leases shrink with a restart."
            )
        case GoComponent.WATCH:
            return (
                f"{counted(counts.watcher_count, 'watcher')} on "
                f"{counted(counts.stream_count, 'stream')}. A watcher of a prefix "
                "costs as much as one or two of single keys."
            )
        case GoComponent.CONNECTIONS:
            return (
                f"{counted(counts.connection_count, 'connection')}: share them, many "
                "streams and calls go over one; the gRPC proxy joins those of many "
                "clients."
            )
        case GoComponent.REQUESTS:
            return (
                "Answers that clients have not taken yet, twice their size while "
                "they are built: read ranges in pages, with a limit."
            )
        case _:
            return "That is what every etcd needs."


def _components(forecasts: Sequence[Forecast]) -> Sheet:
    shown: list[GoComponent] = []
    summed: list[GoComponent] = []
    largest = max(forecast.prediction.live_heap.likely for forecast in forecasts)
    for key in GoComponent:
        if key in _SERVER:
            continue
        most = max(forecast.prediction.components[key].likely for forecast in forecasts)
        (shown if most >= SMALL_SHARE * largest else summed).append(key)
    groups: list[tuple[str, tuple[GoComponent, ...]]]
    groups = [(_SHORT.get(key, key.label), (key,)) for key in shown]
    groups += [("others", tuple(summed)), ("server", _SERVER)]
    scale = Scale.of([largest])
    rows = []
    for forecast in forecasts:
        parts = forecast.prediction.components
        cells = [sum(parts[key].likely for key in keys) for _, keys in groups]
        cells.append(forecast.prediction.live_heap.likely)
        rows.append([forecast.name, *map(scale.cell, cells)])
    return Sheet(
        title=f"Live heap by component, likely, {scale.unit}",
        columns=[
            Column(name="stage", is_text=True),
            *(Column(name=name) for name, _ in groups),
            Column(name="total"),
        ],
        rows=rows,
    )


def _process(forecasts: Sequence[Forecast]) -> Sheet:
    bands = [
        (f.prediction.live_heap, f.prediction.mapped, f.prediction.resident)
        for f in forecasts
    ]
    scale = Scale.of(resident.high for _, _, resident in bands)
    names = [(group, end) for group in ("live heap", "RSS") for end in Band.__slots__]
    columns = [Column(name=end, group=group) for group, end in names]
    columns.insert(3, Column(name="mapped"))
    rows = []
    for forecast, (live, mapped, resident) in zip(forecasts, bands, strict=True):
        cells = [
            *(live.low, live.likely, live.high),
            mapped.likely,
            *(resident.low, resident.likely, resident.high),
        ]
        rows.append([forecast.name, *map(scale.cell, cells)])
    return Sheet(
        title=f"The process, {scale.unit}",
        columns=[Column(name="stage", is_text=True), *columns],
        rows=rows,
    )
