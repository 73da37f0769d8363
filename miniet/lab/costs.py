"""`Cost`: how many bytes a component has grown between two stages."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from miniet.lab.figures import etcd_of, stage_of
from miniet.memory.components import COUNTERPARTS, Component
from miniet.report.run import Stage, Table, Variant
from miniet.units import number

MEASURED_BYTES_MIN = 1_000_000
"""Smallest structure to measure by a real etcd's live heap. The live heap varies by 100
to 200 KB between runs, which is at most a fifth of this."""


@dataclass(frozen=True, slots=True)
class Cost:
    """Growth in bytes, negative if the component has shrunk; None if not known."""

    predicted: int | None
    """Growth of Go's live heap, as predicted."""
    traced: int | None = None
    """Growth of the traced bytes in Python; None unless both stages were traced."""
    measured: int | None = None
    """Growth of a real etcd's live heap, less the predicted growth of all other
    components. The heap profile is too coarse below 20 MiB: it samples one block in
    512 KiB."""
    etcd: str = "etcd"
    """The etcd of `predicted` and `measured`, with its release."""

    def measured_within(self, whole: "Cost") -> "Cost":
        """Return the cost without `measured` if `whole` is too small to measure."""
        if (whole.predicted or 0) >= MEASURED_BYTES_MIN:
            return self
        return replace(self, measured=None)

    def per(self, count: int) -> "Cost":
        """Return the cost per item of `count` items."""
        count = max(count, 1)
        predicted, traced, measured = (
            None if size is None else round(size / count)
            for size in (self.predicted, self.traced, self.measured)
        )
        return Cost(predicted, traced, measured, self.etcd)

    def __str__(self) -> str:
        """Return the known sizes: `about 164 B in etcd 3.4.23 (345 B in miniet)`."""
        if self.traced is None:
            return self.in_go
        traced = f"{number(self.traced)} B in miniet"
        return f"{self.in_go} ({traced})" if self.in_go else traced

    @property
    def in_go(self) -> str:
        """The sizes for etcd: `about 164 B in etcd 3.4.23 (measured: 165 B)`."""
        if self.predicted is None:
            return ""
        measured = self.measured
        seen = "" if measured is None else f" (measured: {number(measured)} B)"
        about = "about " if self.predicted else ""
        return f"{about}{number(self.predicted)} B in {self.etcd}{seen}"


def cost_table(
    title: str, heads: tuple[str, str], rows: Sequence[tuple[str, str, Cost]]
) -> Table:
    """Make a table of costs. A kind of figure has a column if all costs have it.

    Args:
        heads: headings of the two names before each cost.
    """
    columns = {
        "etcd, predicted": [cost.predicted for _, _, cost in rows],
        "etcd, measured": [cost.measured for _, _, cost in rows],
        "miniet, traced": [cost.traced for _, _, cost in rows],
    }
    known = {
        name: [size for size in sizes if size is not None]
        for name, sizes in columns.items()
        if None not in sizes
    }
    note = (
        "The measured value is etcd's live heap minus the prediction for all other "
        "components."
    )
    names = [(first, second) for first, second, _ in rows]
    return Table(
        title=title,
        columns=(*heads, *known),
        rows=tuple(
            (*name, *sizes) for name, *sizes in zip(names, *known.values(), strict=True)
        ),
        note=note if "etcd, measured" in known else "",
    )


def untraced(costs: Iterable[Cost]) -> tuple[str, ...]:
    """Return a sentence if the costs have no traced bytes from Python."""
    if any(cost.traced is not None for cost in costs):
        return ()
    return (
        "Python memory was not measured, because tracemalloc is not enabled on this "
        "server.",
    )


def cost_of(
    variant: Variant,
    name: str,
    components: Collection[Component],
    *,
    since: str = "started",
) -> Cost:
    """Return how much components have grown from stage `since` to stage `name`.

    Raises:
        KeyError: the variant does not have one of the stages.
    """
    before, after = stage_of(variant, since), stage_of(variant, name)
    ends = (before, after)
    parts = {part for component in components for part in COUNTERPARTS[component]}
    predicted = _growth(*(_predicted(stage, parts) for stage in ends))
    whole = _growth(*(stage.capture.live_heap_bytes for stage in ends))
    others = _growth(*(_others(stage, parts) for stage in ends))
    return Cost(
        predicted,
        _growth(*(_traced(stage, components) for stage in ends)),
        None if whole is None or others is None else whole - others,
        etcd_of(variant),
    )


def _growth(before: int | None, after: int | None) -> int | None:
    return None if before is None or after is None else after - before


def _predicted(stage: Stage, parts: Collection[str]) -> int | None:
    if stage.prediction is None:
        return None
    return sum(stage.prediction.components[part].likely for part in parts)


def _others(stage: Stage, parts: Collection[str]) -> int | None:
    mine = _predicted(stage, parts)
    if mine is None or stage.prediction is None:
        return None
    return stage.prediction.live_heap.likely - mine


def _traced(stage: Stage, components: Collection[Component]) -> int | None:
    traced = stage.capture.traced
    if traced is None:
        return None
    return sum(traced.bytes_by_component.get(component, 0) for component in components)
