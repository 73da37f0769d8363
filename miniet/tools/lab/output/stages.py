"""Make tables that compare the stages of a variant: counts, process, components."""

from collections.abc import Callable, Mapping, Sequence

from miniet.common.units import number
from miniet.memory.capture import Capture
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict.prediction import Prediction
from miniet.memory.process import ProcessMemory
from miniet.report.palette import PARTS
from miniet.report.series import Stack
from miniet.report.sheet import Column, Scale, Sheet, error_text
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.output.moments import Split
from miniet.tools.lab.run import Stage, Table, Variant

_STAGE = Column(name="stage", is_text=True)


def stage_sheets(variant: Variant, split: Split) -> list[Sheet]:
    """Return the tables of a variant's stages; [] if it has no stages."""
    stages = variant.stages
    if not stages:
        return []
    return [
        _counts_sheet(stages),
        _memory_sheet(stages),
        _accounts_sheet(stages, split),
        _parts_sheet(
            "etcd live heap by component, from the heap profile",
            stages,
            [_profile(stage.capture) for stage in stages],
        ),
        _parts_sheet(
            "etcd live heap by component, predicted",
            stages,
            [_predicted(stage.prediction) for stage in stages],
        ),
    ]


def table_sheet(table: Table) -> Sheet:
    """Format a scenario's table. A heading like `RSS, measured` takes two lines."""
    columns = []
    for position, heading in enumerate(table.columns):
        figure, _, source = heading.rpartition(", ")
        if source in ("measured", "derived", "predicted"):
            columns.append(Column(name=source, group=figure))
        else:
            is_text = any(isinstance(row[position], str) for row in table.rows)
            columns.append(Column(name=heading, is_text=is_text))
    rows = [list(map(_table_cell, columns, row)) for row in table.rows]
    return Sheet(title=table.title, columns=columns, rows=rows, note=table.note)


def _table_cell(column: Column, cell: str | int | float) -> str:
    """Format a cell; a prediction gets at most three significant digits."""
    if isinstance(cell, str):
        return cell
    if column.name == "predicted":
        rough = float(f"{cell:.3g}")
        cell = round(rough) if isinstance(cell, int) or rough >= 100 else rough
    return number(cell) if isinstance(cell, int) else f"{cell:,.2f}"


def _counts_sheet(stages: Sequence[Stage]) -> Sheet:
    held = [stage.capture.counts for stage in stages]

    def counted(read: Callable[[Counts], int]) -> list[str]:
        return [number(read(counts)) for counts in held]

    def sized(read: Callable[[Counts], int]) -> list[str]:
        return [scale.cell(read(counts)) for counts in held]

    scale = Scale.of(
        max(counts.raft_payload_bytes, counts.backend_size_bytes) for counts in held
    )
    unit = scale.unit
    columns = [
        ("raft log", "entries", counted(lambda counts: counts.raft_entry_count)),
        ("raft log", f"data, {unit}", sized(lambda counts: counts.raft_payload_bytes)),
        ("keyIndex", "keys", counted(lambda counts: counts.index_key_count)),
        ("keyIndex", "revisions", counted(lambda counts: counts.index_revision_count)),
        (f"backend, {unit}", "file", sized(lambda counts: counts.backend_size_bytes)),
        (
            f"backend, {unit}",
            "in use",
            sized(lambda counts: counts.backend_in_use_bytes),
        ),
        ("leases", "count", counted(lambda counts: counts.lease_count)),
        ("leases", "keys", counted(lambda counts: counts.attached_key_count)),
        ("watch", "streams", counted(lambda counts: counts.stream_count)),
        ("watch", "watchers", counted(lambda counts: counts.watcher_count)),
        ("watch", "slow", counted(lambda counts: counts.slow_watcher_count)),
        ("watch", "events", counted(lambda counts: counts.pending_event_count)),
    ]
    return _sheet("Contents", stages, columns)


def _memory_sheet(stages: Sequence[Stage]) -> Sheet:
    captures = [stage.capture for stage in stages]
    predictions = [stage.prediction for stage in stages]
    processes = [capture.process for capture in captures]
    live = [capture.live_heap_bytes for capture in captures]

    def process(read: Callable[[ProcessMemory], int | None]) -> list[int | None]:
        return [read(found) if found else None for found in processes]

    def predicted(read: Callable[[Prediction], int]) -> list[int | None]:
        return [read(found) if found else None for found in predictions]

    sizes: list[tuple[str, str, list[int | None]]] = [
        ("server process", "RSS", process(lambda found: found.resident_bytes)),
        ("server process", "mapped", process(lambda found: found.mapped_bytes)),
        ("server process", "peak", process(lambda found: found.peak_resident_bytes)),
        ("etcd live heap", "measured", live),
        ("etcd live heap", "predicted", predicted(lambda go: go.live_heap.likely)),
        ("etcd RSS, predicted", "low", predicted(lambda go: go.resident.low)),
        ("etcd RSS, predicted", "high", predicted(lambda go: go.resident.high)),
    ]
    scale = Scale.of(size for _, _, column in sizes for size in column).whole()
    columns = [
        (group, name, list(map(_writer(scale, f"{group} {name}"), column)))
        for group, name, column in sizes
    ]
    errors = [
        error_text(measured, found.live_heap if found else None)
        for measured, found in zip(live, predictions, strict=True)
    ]
    columns.insert(5, ("etcd live heap", "error", errors))
    return _sheet(f"Memory usage, {scale.unit}", stages, columns)


def _accounts_sheet(stages: Sequence[Stage], split: Split) -> Sheet:
    """Return a table that breaks down RSS at each stage; the rows add up to RSS."""
    stacks = [split(s.capture) if s.capture.process else Stack({}) for s in stages]
    shown = [part for part in PARTS.values() if any(s.size(part) for s in stacks)]
    parts = [{p.label: each.size(p) for p in shown if each.shares} for each in stacks]
    return _parts_sheet("Resident memory (RSS)", stages, parts, total="RSS")


def _profile(capture: Capture) -> Mapping[str, int]:
    return (capture.go.bytes_by_component if capture.go else None) or {}


def _predicted(prediction: Prediction | None) -> Mapping[str, int]:
    if prediction is None:
        return {}
    return {name: band.likely for name, band in prediction.components.items()}


def _parts_sheet(
    title: str,
    stages: Sequence[Stage],
    parts: Sequence[Mapping[str, int]],
    *,
    total: str = "total",
) -> Sheet:
    """Return a table with a row per part and a column per stage.

    A part that would show as 0 at every stage is left out.
    """
    scale = Scale.of(size for found in parts for size in found.values())
    cell = _writer(scale, title)
    names = {name: None for found in parts for name in found}  # each once, in order
    rows = [
        [_label(name), *(cell(found.get(name)) for found in parts)] for name in names
    ]
    rows = [row for row in rows if set(row[1:]) - {"0", "0.0", "-0.0", "-"}]
    if rows:
        sums = [cell(sum(found.values()) or None) for found in parts]
        rows.append([total, *sums])
    return Sheet(
        title=f"{title}, {scale.unit}",
        columns=[
            Column(name="part", is_text=True),
            *(Column(name=stage_label(stage.name)) for stage in stages),
        ],
        rows=rows,
        has_total=True,
    )


def _writer(scale: Scale, heading: str) -> Callable[[int | None], str]:
    """Return the function that formats the sizes under a heading."""
    return scale.estimate if "predicted" in heading else scale.cell


def _label(name: str) -> str:
    """Return the label of the `GoComponent` called `name`, or else `name` itself."""
    return GoComponent(name).label if name in list(GoComponent) else name


def _sheet(
    title: str, stages: Sequence[Stage], columns: list[tuple[str, str, list[str]]]
) -> Sheet:
    rows = zip(
        [stage_label(stage.name) for stage in stages],
        *(cells for _, _, cells in columns),
        strict=True,
    )
    return Sheet(
        title=title,
        columns=[
            _STAGE,
            *(Column(name=name, group=group) for group, name, _ in columns),
        ],
        rows=list(rows),
    )
