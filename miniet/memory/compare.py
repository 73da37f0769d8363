"""`compare`: find what has grown between two captures, and on which source line."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields, replace

from miniet.common.units import KIB
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import (
    allocated_bytes_max,
    estimated_bytes,
    has_dropped_items,
    has_replaced_items,
)
from miniet.memory.traced import Line, Traced

_NOISE_BYTES = 16 * KIB


@dataclass(frozen=True, slots=True)
class Change:
    """A count or a process metric that differs between two captures."""

    name: str
    """Field of `Counts` or `ProcessMemory`; its unit is in the name."""
    before: int
    after: int

    @property
    def growth(self) -> int:
        """`after` minus `before`; negative if the value decreased."""
        return self.after - self.before


@dataclass(frozen=True, slots=True)
class ComponentGrowth:
    """Growth of the Python memory that is attributed to a component."""

    component: Component
    before_bytes: int
    after_bytes: int
    lines: tuple[Line, ...]
    """Growth of each source line in bytes and blocks, negative if it shrank. The
    largest change in bytes comes first."""
    untraced_freed_bytes: int = 0
    """Bytes that were allocated before tracing began and freed between the captures.
    tracemalloc cannot see these frees, so they are estimated from the counts."""
    untraced_bytes: int = 0
    """Estimated bytes that were allocated before tracing began and were still in use at
    the first capture. `before_bytes` and `after_bytes` do not include them."""

    @property
    def growth_bytes(self) -> int:
        """The difference in bytes; negative if the component has shrunk."""
        return self.after_bytes - self.before_bytes - self.untraced_freed_bytes

    @property
    def is_estimated(self) -> bool:
        """Whether `growth_bytes` includes an estimate."""
        return self.untraced_freed_bytes > 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Growth:
    """The values that have changed from one capture to another."""

    seconds: float
    """Time between the two captures."""
    counts: tuple[Change, ...]
    process: tuple[Change, ...]
    components: tuple[ComponentGrowth, ...]
    """Growth of each component, ordered by the size of the change, largest first."""
    other_growth_bytes: int
    """Traced growth that belongs to no component, excluding the memory that the
    captures themselves use."""
    notes: tuple[str, ...] = ()
    """Reasons why some values of the two captures cannot be compared."""


def compare(a: Capture, b: Capture) -> Growth:
    """Return what has changed from `a` to `b`."""
    notes = []
    if a.product != b.product:
        notes.append(
            f"the captures are from different server versions, {a.product} and "
            f"{b.product}"
        )
    before = a.traced
    if b.traced is None:
        # Suggest tracing only for miniet; a real etcd cannot be traced.
        if b.go is None:
            notes.append(
                "tracing was off in the second capture, so growth by component is "
                "unavailable; start tracing with `miniet memory ENDPOINT --trace on`"
            )
    elif before is None or before.since_s != b.traced.since_s:
        # Tracing began or restarted after the first capture, so the traced bytes of the
        # two captures cover different blocks.
        before = None
        notes.append(
            "tracing began after the first capture, so only later growth is shown"
        )
    if before is not None and b.traced is not None:
        older = untraced_bytes(a)
        freed = untraced_frees(a, b.counts, b.traced.bytes_by_component)
    else:
        older, freed = estimated_bytes(a.counts), dict.fromkeys(Component, 0)
    components = [
        ComponentGrowth(
            component,
            before.bytes_by_component.get(component, 0) if before else 0,
            b.traced.bytes_by_component.get(component, 0),
            line_growth(_lines(before, component), _lines(b.traced, component)),
            untraced_freed_bytes=freed[component],
            untraced_bytes=older[component],
        )
        for component in Component
        if b.traced
    ]
    components = [each for each in components if each.lines or each.is_estimated]
    components.sort(key=lambda each: -abs(each.growth_bytes))
    if estimated := [each.component.label for each in components if each.is_estimated]:
        notes.append(
            "memory that was allocated before tracing began has been freed, so the "
            f"growth is estimated from the counts for: {'; '.join(estimated)}"
        )
    return Growth(
        seconds=b.time_s - a.time_s,
        counts=tuple(filter(_is_known, _changes(a.counts, b.counts))),
        process=_changes(a.process, b.process) if a.process and b.process else (),
        components=tuple(components),
        other_growth_bytes=_other(b.traced) - _other(before) if b.traced else 0,
        notes=tuple(notes),
    )


def _is_known(change: Change) -> bool:
    """Return False if a size in etcd's heap is unknown, and so 0, in one capture."""
    is_modelled = change.name in Counts.names_in("etcd")
    return not is_modelled or bool(change.before and change.after)


def _changes(a: object, b: object) -> tuple[Change, ...]:
    """Return the changed fields of two dataclasses, skipping any that is None."""
    changes = (
        Change(spec.name, getattr(a, spec.name), getattr(b, spec.name))
        for spec in fields(a)  # type: ignore[arg-type]
        if None not in (getattr(a, spec.name), getattr(b, spec.name))
    )
    return tuple(change for change in changes if change.growth)


def _other(traced: Traced | None) -> int:
    return traced.other_bytes - traced.measurement_bytes if traced else 0


def untraced_bytes(capture: Capture) -> dict[Component, int]:
    """Estimate each component's bytes that were allocated before tracing began.

    This estimates the component's total size from `capture.counts`, and subtracts its
    traced bytes. The result is capped at the component's size when tracing began.
    `capture` must have been taken with tracing on.
    """
    traced = capture.traced
    assert traced is not None
    sizes = {}
    for component, held in estimated_bytes(capture.counts).items():
        older = held - traced.bytes_by_component.get(component, 0)
        if traced.untraced_bytes is not None:
            older = min(older, traced.untraced_bytes.get(component, 0))
        sizes[component] = max(older, 0)
    return sizes


def untraced_frees(
    a: Capture, counts: Counts, traced: Mapping[Component, int]
) -> dict[Component, int]:
    """Estimate the bytes freed since capture `a` that tracemalloc could not see.

    tracemalloc misses the frees of memory that was allocated before tracing began. For
    each component, the estimate is the traced growth minus the growth that the counts
    predict.

    A leak also makes the traced growth exceed the prediction. Two caps keep a leak from
    being mistaken for such frees. First, the estimate is capped at the component's
    untraced bytes at `a`. Second, the traced growth is capped at the most that the
    requests since `a` can have allocated.

    Args:
        counts: the current counts.
        traced: the current traced bytes of each component.
    """
    assert a.traced is not None
    before, after = estimated_bytes(a.counts), estimated_bytes(counts)
    frees = dict.fromkeys(Component, 0)
    for component, older in untraced_bytes(a).items():
        if not older:
            continue
        measured = traced.get(component, 0) - a.traced.bytes_by_component.get(
            component, 0
        )
        expected = after[component] - before[component]
        explained = min(measured, allocated_bytes_max(component, a.counts, counts))
        freed = min(explained - expected, older)
        if has_dropped_items(component, a.counts, counts):
            is_significant = freed > abs(measured) // 50
        elif has_replaced_items(component, a.counts, counts):
            is_significant = freed > measured // 6
        # The counts show no sign that items were removed or replaced, but cannot rule
        # it out. So accept only a large `freed`, and treat a small one as estimation
        # error.
        else:
            is_significant = freed > measured // 2 + _NOISE_BYTES
        if freed > KIB and is_significant:
            frees[component] = freed
    return frees


def _lines(traced: Traced | None, component: Component) -> Iterable[Line]:
    return traced.lines.get(component, ()) if traced else ()


def line_growth(a: Iterable[Line], b: Iterable[Line]) -> tuple[Line, ...]:
    """Return the growth of each source line from `a` to `b`, largest first."""
    grown = {(line.file, line.line): line for line in b}
    for old in a:
        new = grown.get((old.file, old.line), Line(old.file, old.line, 0, 0))
        grown[old.file, old.line] = replace(
            new,
            bytes=new.bytes - old.bytes,
            blocks=new.blocks - old.blocks,
            source=new.source or old.source,
            function=new.function or old.function,
        )
    changed = (line for line in grown.values() if line.bytes or line.blocks)
    return tuple(sorted(changed, key=lambda x: (-abs(x.bytes), x.file, x.line)))
