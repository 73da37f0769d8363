"""The text of a trace: the table of its components, and the notes and summary."""

from dataclasses import replace

from miniet.common.units import KIB, counted, signed_size
from miniet.memory.components import Component
from miniet.trace.data.key_table import NEW_KEYS, SIZES
from miniet.trace.data.marks import TRUNCATION
from miniet.trace.data.result import Result
from miniet.trace.data.samples import HEAP, HEAP_ROWS
from miniet.trace.keys.key_rows import NOTICED_BYTES
from miniet.trace.output import layout
from miniet.trace.output.causes import Causes
from miniet.trace.output.layout import Row
from miniet.trace.output.summary import summarize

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
"""If the heap's growth is partly estimated, growth below this size cannot be
distinguished from zero. Merely replacing objects from before the trace can look like
this much growth."""
_ROW_BYTES = 256 * KIB
"""A component of this size gets a row, however large the others are."""


def text_of(result: Result) -> str:
    """Return what `print(trace)` shows."""
    # Hide the `backend` row if it is small. It counts only Python objects, but readers
    # easily mistake it for the size of the backend's file.
    rows = rows_of(result, backend_bytes_min=NOTICED_BYTES)
    lines = layout.component_lines(rows, result.samples, result.marks)
    summary = summarize(result)
    lines += layout.wrapped(notes_of(result) + _highest_note(result, summary))
    if result.key_rows:
        lines += ["", *layout.key_lines(result.key_rows)]
    lines += [*_estimate_note(result, rows), "", *layout.wrapped(summary)]
    return "\n".join(line.rstrip() for line in lines)


def rows_of(result: Result, backend_bytes_min: int = 0) -> list[Row]:
    """Return the rows of the table of components.

    If the `backend` component is below `backend_bytes_min`, it is included in the row
    "smaller parts" instead of getting its own.
    """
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
    noise_bytes = max(KIB, min(sum(weight.values()) // 100, _ROW_BYTES))
    ordered = sorted(Component, key=weight.__getitem__, reverse=True)
    marked = {mark.component for mark in result.marks}
    shown = [
        c
        for c in ordered
        if _contents(result, c)
        or weight[c] >= (KIB if c in marked else noise_bytes)
        or result.peak.is_estimate(c.label)
    ]
    if Component.BACKEND in shown and weight[Component.BACKEND] < backend_bytes_min:
        shown.remove(Component.BACKEND)
    others = [c for c in ordered if c not in shown and weight[c]]
    rows = [row(component.label, [component]) for component in shown]
    rows += [row("smaller parts", others)] if others else []
    rows.append(row(HEAP, ordered))
    if is_near_zero(result):
        rows[-1] = replace(rows[-1], growth="near 0")
    for name, growth in result.backend_growth().items():
        if growth is None:
            rows.append(Row(name, "unavailable", ""))
        else:
            sizes = samples.series(name)
            rows.append(Row(name, signed_size(growth), signed_size(rise(sizes)), sizes))
    return rows


def is_near_zero(result: Result) -> bool:
    """Return whether the heap's growth is an estimate too small to tell from zero."""
    total_bytes = sum(result.by_component.values())
    return bool(result.estimated) and abs(total_bytes) < _UNCERTAIN_BYTES


def notes_of(result: Result) -> list[str]:
    """Return the notes below the table, excluding the legend of the marks."""
    contents = ", ".join(filter(None, (_contents(result, c) for c in Component)))
    notes = [f"Contents: {contents}."] if contents else []
    return notes + [
        f"At {moment}, the member had not caught up with its leader or finished "
        "compacting, so it may hold memory that it frees later."
        for moment in result.lagged_at
    ]


def _highest_note(result: Result, summary: list[str]) -> list[str]:
    """Return a line with the peak numbers of watchers, leases and connections.

    It omits those that the "Contents" line or the summary already shows.
    """
    counts = []
    for noun, cause in Causes(result).by_level().items():
        first, most = result.first[f"{noun}s"], result.highest[f"{noun}s"]
        last = first + result.count_growth(f"{noun}_count")
        if most > max(first, last, 1) and cause.text not in summary:
            counts.append(counted(most, noun))
    return [f"At most: {', '.join(counts)} at once."] if counts else []


def _estimate_note(result: Result, rows: list[Row]) -> list[str]:
    """Return the line that explains why values are marked `~`, if any are."""
    sizes = "".join(row.growth + row.maximum for row in rows)
    keys = "".join(r.figures[c] for r in result.key_rows for c in (*SIZES, NEW_KEYS))
    reasons = []
    if any(map(result.peak.is_estimate, (*HEAP_ROWS, HEAP))):
        reasons.append("peaks between measurements")
    if result.estimated and "~" in sizes:
        reasons.append("frees of older memory")
    if "~" in keys or "?" in keys:
        stored = result.usage.stored
        is_older = stored.older_bytes and not stored.is_estimate
        reasons.append("older values" if is_older else "sampled keys")
    return [f"~ Estimated: {', '.join(reasons)}."] if reasons else []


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
