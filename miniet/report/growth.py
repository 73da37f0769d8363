"""The document that shows the changes between two captures."""

from collections.abc import Iterator, Sequence
from dataclasses import fields

from miniet.common.units import KIB, counted, number, signed_size, size, utc
from miniet.memory.capture import Capture
from miniet.memory.compare import Change, ComponentGrowth, Growth, compare
from miniet.memory.components import GoComponent
from miniet.memory.go_memory import GoMemory
from miniet.report.document import Block, Document, Facts, Paragraph
from miniet.report.labels import capture_label, field_label
from miniet.report.sheet import Column, Sheet

LINES_MAX = 10
LINE_BYTES_MIN = KIB
"""A source line gets its own row only if it grew by at least this many bytes.

Each component shows at most `LINES_MAX` lines. The remaining lines are summed in one
row.
"""


def growth_sheets(before: Capture, after: Capture, growth: Growth) -> Iterator[Sheet]:
    """Yield tables of what has changed; a table is empty if nothing has."""
    yield _components(growth, after)
    for component in growth.components:
        yield _lines(component)
    yield _changes("Counts that changed", growth.counts)
    yield _changes("Process memory", growth.process)
    if before.go and after.go:
        yield _changes("Go heap", _go_changes(before.go, after.go))
        yield _changes("Go heap profile by component", _profile(before.go, after.go))


def _go_changes(before: GoMemory, after: GoMemory) -> list[Change]:
    names = [spec.name for spec in fields(GoMemory) if spec.name.endswith("_bytes")]
    changes = [
        Change(name, getattr(before, name), getattr(after, name)) for name in names
    ]
    return [change for change in changes if change.growth]


def _profile(before: GoMemory, after: GoMemory) -> list[Change]:
    if not (before.bytes_by_component and after.bytes_by_component):
        return []
    a, b = before.bytes_by_component, after.bytes_by_component
    changes = [
        Change(f"{name}_bytes", a.get(name, 0), b.get(name, 0)) for name in {**a, **b}
    ]
    found = [change for change in changes if change.growth]
    return sorted(found, key=lambda change: -abs(change.growth))


def _lines(growth: ComponentGrowth) -> Sheet:
    shown = [line for line in growth.lines if abs(line.bytes) >= LINE_BYTES_MIN]
    shown = shown[:LINES_MAX]
    others = growth.lines[len(shown) :]
    rows = [
        (f"{line.file}:{line.line}", signed_size(line.bytes), _signed(line.blocks))
        for line in shown
    ]
    if others and (shown or growth.is_estimated):
        rest = sum(line.bytes for line in others)
        blocks = sum(line.blocks for line in others)
        name = counted(len(others), "other line" if shown else "line")
        rows.append((name, signed_size(rest), _signed(blocks)))
    if growth.is_estimated:
        freed = f"about {signed_size(-growth.untraced_freed_bytes)}"
        rows.append(("older than the trace, estimated", freed, "-"))
    return Sheet(
        title=f"Growth by source line: {growth.component.label}",
        columns=(
            Column(name="line", is_text=True),
            Column(name="growth"),
            Column(name="allocations"),
        ),
        rows=rows,
    )


def _changes(title: str, changes: Sequence[Change]) -> Sheet:
    return Sheet(
        title=title,
        columns=(
            Column(name="metric", is_text=True),
            Column(name="before"),
            Column(name="after"),
            Column(name="growth"),
        ),
        rows=[_change(change) for change in changes],
    )


def _change(change: Change) -> Sequence[str]:
    name, before, after = _label(change.name), change.before, change.after
    if "bytes" in change.name.split("_"):
        return name, size(before), size(after), signed_size(change.growth)
    return name, number(before), number(after), _signed(change.growth)


def _label(name: str) -> str:
    """Return the label of a field, or of a heap profile's `<component>_bytes`."""
    component = name.removesuffix("_bytes")
    if component in list(GoComponent):
        return GoComponent(component).label
    return field_label(name)


def _components(growth: Growth, after: Capture) -> Sheet:
    rows = [_component(found) for found in growth.components]
    if after.traced and (grown := growth.other_growth_bytes):
        other = after.traced.other_bytes - after.traced.measurement_bytes
        name = "other (no component)"
        rows.append((name, size(other - grown), size(other), signed_size(grown), ""))
    sheet = Sheet(
        title="Python memory by component (tracemalloc)",
        columns=(
            Column(name="component", is_text=True),
            Column(name="before"),
            Column(name="after"),
            Column(name="growth"),
            Column(name="note", is_text=True),
        ),
        rows=rows,
    )
    has_notes = any(found.is_estimated for found in growth.components)
    return sheet if has_notes else sheet.with_columns(range(len(sheet.columns) - 1))


def _component(found: ComponentGrowth) -> Sequence[str]:
    growth, note = signed_size(found.growth_bytes), ""
    if found.is_estimated:
        growth = f"about {growth}"
        note = (
            f"also freed about {size(found.untraced_freed_bytes)} older than the trace"
        )
    before, after = size(found.before_bytes), size(found.after_bytes)
    if found.untraced_bytes > found.before_bytes // 50 + KIB:
        before_bytes = found.before_bytes + found.untraced_bytes
        before = f"about {size(before_bytes)}"
        after = f"about {size(before_bytes + found.growth_bytes)}"
    return found.component.label, before, after, growth, note


def _signed(count: int) -> str:
    return f"{'+' if count > 0 else ''}{number(count)}"


def growth_page(before: Capture, after: Capture) -> Document:
    """Return a page about what has changed from one capture to another."""
    growth = compare(before, after)
    blocks: list[Block] = [
        Facts(
            [
                ("from", f"{capture_label(before)}, {utc(before.time_s)}"),
                ("to", f"{capture_label(after)}, {utc(after.time_s)}"),
            ]
        ),
        *growth_sheets(before, after, growth),
        *(Paragraph(f"Note: {note}.") for note in growth.notes),
    ]
    if not (growth.counts or growth.process or growth.components):
        blocks.insert(1, Paragraph("Nothing has changed between the two captures."))
    return Document(f"Memory growth over {growth.seconds:,.1f} s", blocks)
