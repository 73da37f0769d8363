"""`Cost`: how many bytes a component has grown between two stages."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from miniet.common.units import rough_size, size
from miniet.memory.components import COUNTERPARTS, Component
from miniet.tools.lab.figures import stage_of
from miniet.tools.lab.run import Stage, Variant
from miniet.tools.lab.tables import TOO_SMALL, Cell

MEASURED_BYTES_MIN = 700_000
"""The smallest growth that can be measured from a real etcd's live heap.

The live heap has 100 to 300 kB of noise. A measurement is discarded if both it and the
prediction are below this size.
"""


@dataclass(frozen=True, slots=True)
class Cost:
    """Growth in bytes; None if not known."""

    predicted: int | None
    """Growth of Go's live heap, as predicted."""
    measured: int | None = None
    """The measured growth.

    In miniet, it is the growth of the traced bytes. In etcd, it is the growth of the
    live heap minus the predicted growth of all other components. etcd's heap profile is
    not used: it samples only one block per 512 KiB, which is too coarse below 20 MiB.
    """
    server: str = "miniet"
    """The server that was measured: `miniet` or `etcd`."""
    is_too_small: bool = False
    """Whether `measured` was dropped because noise would dominate it."""

    def without_noise(self) -> Cost:
        """Return the cost without `measured` if the growth is too small to measure."""
        larger = max(self.measured or 0, self.predicted or 0)
        if self.measured is None or larger >= MEASURED_BYTES_MIN:
            return self
        return replace(self, measured=None, is_too_small=True)

    def per(self, count: int) -> Cost:
        """Return the cost per item of `count` items."""
        count = max(count, 1)
        predicted, measured = (
            None if total is None else round(total / count)
            for total in (self.predicted, self.measured)
        )
        return replace(self, predicted=predicted, measured=measured)

    def __str__(self) -> str:
        """Return the measurement, or else the prediction, labelled as such."""
        if self.measured is not None:
            return f"{size(self.measured)} (measured on {self.server})"
        if self.predicted is None:
            return "an unknown amount"
        return f"about {rough_size(self.predicted)} (predicted for etcd)"


def cost_columns(costs: Sequence[Cost]) -> dict[str, list[Cell | None]]:
    """Return the measured and the predicted column of a table."""
    server = costs[0].server
    return {
        f"{server}, measured": [
            TOO_SMALL if c.is_too_small else c.measured for c in costs
        ],
        "etcd, predicted": [cost.predicted for cost in costs],
    }


def method_of(costs: Sequence[Cost]) -> str:
    """Describe how the costs were measured, or why they were not."""
    is_etcd = costs[0].server == "etcd"
    if any(cost.measured is not None for cost in costs):
        if is_etcd:
            return "A measured size is the live heap minus its other, predicted parts."
        return "miniet's sizes come from tracemalloc."
    if any(cost.is_too_small for cost in costs):
        return "Use a larger --scale to measure these sizes."
    return f"Measuring needs {'--enable-pprof' if is_etcd else '--memory-trace'}."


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
    if predicted is not None and predicted < 0:
        # Treat a negative predicted growth as unknown. The prediction uses mean sizes,
        # which other clients' data can skew.
        predicted = None
    if after.capture.go is None:
        return Cost(predicted, _growth(*(_traced(stage, components) for stage in ends)))
    whole = _growth(*(stage.capture.live_heap_bytes for stage in ends))
    others = _growth(*(_others(stage, parts) for stage in ends))
    return Cost(predicted, _growth(others, whole), "etcd").without_noise()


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
