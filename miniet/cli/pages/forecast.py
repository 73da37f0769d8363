"""Write a page about the predicted memory of etcd under a workload."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from miniet.common.units import counted, rough_size, size
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import Band, Prediction
from miniet.memory.predict.raft_log import LogLength
from miniet.releases import release_of
from miniet.report.document import Block, Document, Paragraph
from miniet.report.sheet import Column, Scale, Sheet

SMALL_SHARE = 0.01
"""Components below this share of the live heap at every stage are shown as "other"."""
_SERVER = (GoComponent.WAL, GoComponent.FIXED)
"""Components that are the same in every etcd; the page shows their sum."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Forecast:
    """One stage of a workload, and the predicted memory after it."""

    name: str
    counts: Counts
    prediction: Prediction
    needed_flags: Mapping[str, int] = field(default_factory=dict)
    """Flags that the workload needs: etcd would reject some requests without them."""
    ranged: Sequence[str] = ()
    """The components of which only a range is known."""

    @property
    def label(self) -> str:
        """The stage's name in tables. `name` is its name in JSON."""
        return "ranges served" if self.name == "ranges answered" else self.name

    def ends(self, component: str) -> tuple[int, ...]:
        """Return a component's likely bytes, or both ends if only a range is known."""
        band = self.prediction.components[component]
        return (band.low, band.high) if component in self.ranged else (band.likely,)


def forecast_page(
    title: str, forecasts: Sequence[Forecast], flags: Mapping[str, str] | None = None
) -> Document:
    """Return a page of tables, followed by advice on the largest component."""
    last = forecasts[-1]
    blocks: list[Block] = [
        _components(forecasts),
        _process(forecasts),
        Paragraph(dominant(last, flags)),
        Paragraph(remainder(last)),
    ]
    notes = [refusal(forecasts), *last.prediction.notes]
    blocks += [Paragraph(f"Note: {note}") for note in notes if note]
    return Document(title, blocks)


def refusal(forecasts: Sequence[Forecast]) -> str:
    """Name the flags that etcd needs to accept the whole workload; empty if none."""
    needed: dict[str, int] = {}
    for forecast in forecasts:
        for name, value in forecast.needed_flags.items():
            needed[name] = max(value, needed.get(name, 0))
    if not needed:
        return ""
    flags = " ".join(f"--{name}={value}" for name, value in needed.items())
    return f"etcd rejects part of this workload unless it is started with {flags}"


def dominant(forecast: Forecast, flags: Mapping[str, str] | None = None) -> str:
    """Describe the largest component of the live heap, its cause and its fix."""
    parts = forecast.prediction.components
    ranked = sorted(GoComponent, key=lambda key: -parts[key].likely)
    key = ranked[0]
    share = parts[key].likely / max(1, forecast.prediction.live_heap.likely)
    reason = _reason(key, forecast, flags or {})
    return (
        f"Largest part of the live heap at the end: {key.label}, about "
        f"{rough_size(parts[key].likely)} ({share:.0%}). {reason}"
    )


def remainder(forecast: Forecast) -> str:
    """Describe how RSS divides into live heap, mapped backend and overhead."""
    prediction = forecast.prediction
    resident, live = prediction.resident, prediction.live_heap
    garbage = resident.likely - live.likely - prediction.mapped.likely
    return (
        f"Predicted RSS is about {rough_size(resident.likely)} (range "
        f"{rough_size(resident.low)} to {rough_size(resident.high)}): "
        f"{rough_size(live.likely)} of live heap, "
        f"{rough_size(prediction.mapped.likely)} for the mapped backend, and "
        f"{rough_size(max(0, garbage))} for Go garbage, Go freed heap, the program "
        "and its runtime."
    )


def _reason(key: GoComponent, forecast: Forecast, flags: Mapping[str, str]) -> str:
    counts = forecast.counts
    match key:
        case GoComponent.RAFT:
            length = LogLength.of(release_of(forecast.prediction.profile), flags)
            count = counts.raft_entry_count
            return (
                f"The log keeps {counted(count, 'entry', 'entries')} of "
                f"{size(counts.raft_payload_bytes / max(1, count))} on average. "
                f"{length.explain(count)} Compaction and defragmentation do not "
                "shrink the raft log."
            )
        case GoComponent.MVCC:
            return (
                f"The keyIndex holds {counted(counts.index_key_count, 'key')} with "
                f"{counted(counts.index_revision_count, 'revision')}. Compaction "
                "frees deleted keys. The revision lists of live keys shrink only when "
                "they are reallocated or the server restarts."
            )
        case GoComponent.BACKEND:
            return (
                "The backend's write buffers stay as large as the largest batch, and "
                "bbolt's freelist is on the heap. Compact and then defragment to "
                "shrink the freelist."
            )
        case GoComponent.LEASE:
            return (
                f"The server holds {counted(counts.lease_count, 'lease')} with "
                f"{counted(counts.attached_key_count, 'key')}. Sharing one lease "
                "among many keys uses about a third as much memory as one lease per "
                "key. The lease maps shrink only at a restart."
            )
        case GoComponent.WATCH:
            return (
                f"The server has {counted(counts.watcher_count, 'watcher')} on "
                f"{counted(counts.stream_count, 'stream')}. One prefix watcher uses "
                "as much memory as one or two single-key watchers, so watch a prefix "
                "instead of many keys."
            )
        case GoComponent.CONNECTIONS:
            return (
                f"The server has {counted(counts.connection_count, 'connection')}. "
                "Reuse one client in each process, or put etcd's gRPC proxy in front "
                "of the server."
            )
        case GoComponent.REQUESTS:
            return (
                "A response stays in memory until the client has read it, and needs "
                "twice its size while it is built. Paginate range requests with a "
                "limit."
            )
        case _:
            return (
                "Every etcd needs this memory, even with no data, so there is nothing "
                "to reduce."
            )


def _components(forecasts: Sequence[Forecast]) -> Sheet:
    shown: list[GoComponent] = []
    summed: list[GoComponent] = []
    largest = max(forecast.prediction.live_heap.likely for forecast in forecasts)
    for key in GoComponent:
        if key in _SERVER:
            continue
        most = max(forecast.ends(key)[-1] for forecast in forecasts)
        (shown if most >= SMALL_SHARE * largest else summed).append(key)
    groups: list[tuple[str, tuple[GoComponent, ...]]]
    groups = [(key.label, (key,)) for key in shown]
    groups += [("other", tuple(summed)), ("baseline", _SERVER)]
    scale = Scale.of([largest])
    rows = []
    for forecast in forecasts:
        row = [forecast.label]
        for _, keys in groups:
            ends = (sum(forecast.ends(key)[end] for key in keys) for end in (0, -1))
            row.append("-".join(dict.fromkeys(map(scale.estimate, ends))))
        rows.append([*row, scale.estimate(forecast.prediction.live_heap.likely)])
    return Sheet(
        title=f"Predicted live heap by component, {scale.unit}",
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
    columns.insert(3, Column(name="file", group="mapped"))
    rows = []
    for forecast, (live, mapped, resident) in zip(forecasts, bands, strict=True):
        cells = [
            *(live.low, live.likely, live.high),
            mapped.likely,
            *(resident.low, resident.likely, resident.high),
        ]
        rows.append([forecast.label, *map(scale.estimate, cells)])
    return Sheet(
        title=f"Predicted process memory, {scale.unit}",
        columns=[Column(name="stage", is_text=True), *columns],
        rows=rows,
    )
