"""The table of a trace, with its notes and its summary."""

from dataclasses import replace

from miniet.memory.components import Component
from miniet.trace import layout
from miniet.trace.key_shapes import signed_count
from miniet.trace.key_table import key_cells
from miniet.trace.layout import Row
from miniet.trace.marks import TRUNCATION
from miniet.trace.result import Result
from miniet.trace.samples import HEAP, HEAP_ROWS
from miniet.trace.store_summary import older_keys_deleted
from miniet.trace.summary import summarize
from miniet.units import KIB, counted, signed_size, size

_COUNTS = {
    Component.RAFT: {"raft_last_index": ("entry", "entries")},
    Component.MVCC: {
        "index_key_count": ("key", "keys"),
        "index_revision_count": ("revision", "revisions"),
    },
    Component.LEASE: {
        "lease_count": ("lease", "leases"),
        "attached_key_count": ("key with a lease", "keys with a lease"),
    },
    Component.WATCH: {
        "watcher_count": ("watcher", "watchers"),
        "held_event_count": ("queued event", "queued events"),
    },
    Component.SERVER: {"connection_count": ("connection", "connections")},
}
_UNCERTAIN_BYTES = 32 * KIB
"""Older objects that the server replaces can look like this much growth."""
_NOTICED_BYTES = 256 * KIB
"""A component of this size gets a row, however large the others are."""
_ESTIMATE_NOTE = (
    "tracemalloc cannot see frees of memory that is older than the tracing."
)
_ESTIMATE_HINT = " To measure them, call set_tracing(True) before writing."


def text_of(result: Result, *, is_from_python: bool = True) -> str:
    """Return what `print(trace)` shows; a note on the API needs `is_from_python`."""
    table = cells_of(result, is_ascii=layout.needs_ascii())
    notes = notes_of(result, is_from_python=is_from_python)
    return layout.write(
        table,
        [*layout.legend(result.marks), *notes],
        key_cells(result.key_rows, result.usage.stored),
        summarize(result),
        result.key_shapes,
    )


def cells_of(
    result: Result, *, is_ascii: bool = False
) -> list[tuple[str, str, str, str]]:
    """Return the header and the rows."""
    grown, samples = result.by_component, result.samples

    def series(group: list[Component]) -> list[int]:
        columns = (samples.series(component.label) for component in group)
        return [*map(sum, zip(*columns, strict=True))]

    def rise(sizes: list[int]) -> int:
        return max(sizes) - sizes[0] if sizes else 0

    def row(name: str, group: list[Component]) -> Row:
        sizes, growth = series(group), sum(grown.get(c, 0) for c in group)
        rows = [HEAP] if name == HEAP else [c.label for c in group]
        return Row(
            name,
            "~ " * any(result.has_estimate(r, growth) for r in rows)
            + signed_size(growth),
            "~ " * any(map(result.is_estimated_maximum, rows))
            + signed_size(rise(sizes)),
            sizes,
        )

    weight = {c: max(abs(grown.get(c, 0)), rise(series([c]))) for c in Component}
    noise_bytes = max(KIB, min(sum(weight.values()) // 100, _NOTICED_BYTES))
    ordered = sorted(Component, key=weight.__getitem__, reverse=True)
    marked = {mark.component for mark in result.marks}
    shown = [
        c
        for c in ordered
        if _contents(result, c)
        or weight[c] >= (KIB if c in marked else noise_bytes)
        or result.peak.is_estimate(c.label)
    ]
    others = [c for c in ordered if c not in shown and weight[c]]
    rows = [row(component.label, [component]) for component in shown]
    rows += [row("smaller parts", others)] if others else []
    rows.append(row(HEAP, ordered))
    if _is_near_zero(result):
        rows[-1] = replace(rows[-1], growth="near 0")
    for name, growth in result.backend_growth().items():
        if growth is None:
            rows.append(Row(name, "unavailable", ""))
        else:
            sizes = samples.series(name)
            rows.append(Row(name, signed_size(growth), signed_size(rise(sizes)), sizes))
    if len(result.usage.key_count.points) > 1 and not result.is_one_shape_enough:
        rows.append(_key_count_row(result))
    return layout.cells(rows, samples, result.marks, is_ascii=is_ascii)


def _key_count_row(result: Result) -> Row:
    times_s, counts = zip(*result.key_counts(), strict=True)
    growth, maximum = map(signed_count, (counts[-1], max(counts)))
    return Row("live keys", growth, maximum, counts, times_s)


def _is_near_zero(result: Result) -> bool:
    return (
        bool(result.estimated)
        and abs(sum(result.by_component.values())) < _UNCERTAIN_BYTES
    )


def notes_of(result: Result, *, is_from_python: bool = True) -> list[str]:
    """Return the lines below the table, without those of the marks."""
    notes, points = [], result.samples.all
    if contents := ", ".join(filter(None, (_contents(result, c) for c in Component))):
        notes.append(f"Contents: {contents}.")
    if any(name == Component.BACKEND.label for name, *_ in cells_of(result)):
        notes.append("`backend` counts Python objects; `backend size` is the file.")
    if result.start.sizes.counts.key_count and result.key_rows:
        older = counted(result.start.sizes.counts.key_count, "key")
        notes.append(
            f"The store began with {older}; `Live` and `Live keys` count "
            "only keys that were put during the trace, and `History` only values that "
            "were replaced or deleted in it."
        )
        if deleted := older_keys_deleted(result):
            notes[-1] += f" {deleted}"
    notes += [
        f"At {moment}, the member had not caught up with its leader or finished "
        "compacting, so it may hold memory that it frees later."
        for moment in result.lagged_at
    ]
    if (count := sum(point.is_walked for point in points)) < len(points):
        notes.append(
            f"tracemalloc measured {count} of {len(points)} points; the server's "
            "counts fill in the rest."
        )
    if any(map(result.peak.is_estimate, (*HEAP_ROWS, HEAP))):
        notes.append("~ Maximum: an estimate, because it fell between measurements.")
        if (rise_bytes := result.peak.unattributed_bytes) >= _NOTICED_BYTES:
            notes[-1] += f" Up to {size(rise_bytes)} of the process was not attributed."
    notes += [
        f"~ {each.component.label}: measured "
        f"{signed_size(each.after_bytes - each.before_bytes)}, less about "
        f"{size(each.untraced_freed_bytes)} of older memory that it freed."
        for each in result.growth.components
        if each.is_estimated
    ]
    if _is_near_zero(result):
        total = signed_size(sum(result.by_component.values()))
        notes.append(f"~ The rows' sum, {total}, is too small to estimate.")
    if result.estimated:
        notes.append(_ESTIMATE_NOTE + _ESTIMATE_HINT * is_from_python)
    return notes


def _contents(result: Result, component: Component) -> str:
    changes = [
        f"{growth:+,} {one if abs(growth) == 1 else many}"
        for count, (one, many) in _COUNTS.get(component, {}).items()
        if (growth := result.count_growth(count))
    ]
    truncated = result.count_growth("raft_first_index")
    if changes and component is Component.RAFT and result.event_count(TRUNCATION):
        changes[0] += f" ({truncated:,} truncated)"
    before, deleted = result.deleted_key_counts()
    if changes and component is Component.MVCC and deleted not in (0, before):
        state = "still indexed" if result.kept_tombstone_count else "not yet compacted"
        changes[-1] += f" ({counted(deleted, 'deleted key')} {state})"
    return ", ".join(changes)
