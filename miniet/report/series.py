"""Calculate the data of the plots from a run's captures."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.report.run import Variant


class PartOf(StrEnum):
    """A part of the resident memory; the value is its name in the legend.

    The parts are in the order of the stack, from the bottom to the top.
    """

    BASELINE = "before the first request"
    LOG = "raft log, payload"
    INDEX = "keys of the index"
    BUFFERS = "uncommitted, payload"
    CLIENTS = "events and responses"
    MAPPED = "mapped backend pages"
    FREED = "freed, kept by Go"
    REST = "everything else"


@dataclass(frozen=True, slots=True)
class Moment:
    """A capture, with its time since the variant's first capture."""

    time_s: float
    capture: Capture
    stage: str = ""
    """The stage that ended at this time; empty between stages."""


def moments(variant: Variant) -> list[Moment]:
    """Return all captures of a variant that have the process's memory, by time."""
    found = [Moment(s.capture.time_s, s.capture, s.name) for s in variant.stages]
    found += [Moment(capture.time_s, capture) for capture in variant.timeline]
    found = sorted(
        (moment for moment in found if moment.capture.process),
        key=lambda moment: moment.time_s,
    )
    start = found[0].time_s if found else 0.0
    return [Moment(m.time_s - start, m.capture, m.stage) for m in found]


def split(capture: Capture) -> Mapping[PartOf, int]:
    """Split RSS into known parts and the rest; no part is negative.

    The known parts may add up to more than RSS, because some pages are swapped or were
    never touched. Then the last parts are made smaller.
    """
    process = capture.process
    if process is None:
        return {}
    counts, baseline, go = capture.counts, capture.baseline, capture.go
    known = {
        PartOf.MAPPED: process.mapped_bytes or 0,
        PartOf.BASELINE: (
            baseline.resident_bytes - (baseline.mapped_bytes or 0) if baseline else 0
        ),
        PartOf.LOG: counts.payload_bytes(Component.RAFT),
        PartOf.INDEX: counts.payload_bytes(Component.MVCC),
        PartOf.BUFFERS: counts.payload_bytes(Component.BACKEND),
        PartOf.CLIENTS: counts.payload_bytes(Component.WATCH)
        + counts.payload_bytes(Component.SERVER),
        PartOf.FREED: go.heap_idle_bytes - go.heap_released_bytes if go else 0,
    }
    rest = process.resident_bytes
    parts: dict[PartOf, int] = {}
    for part, held in known.items():
        parts[part] = min(held, rest)
        rest -= parts[part]
    return parts | {PartOf.REST: rest}


def component_growth(variant: Variant) -> Mapping[Component, int]:
    """Return how much each component has grown from the first stage to the last.

    The figures are traced bytes if both stages were traced, otherwise payload.
    """
    if len(variant.stages) < 2:
        return {}
    first, last = variant.stages[0].capture, variant.stages[-1].capture
    grown = {
        component: _held(last, component, first) - _held(first, component, last)
        for component in Component
    }
    return {component: growth for component, growth in grown.items() if growth}


def _held(capture: Capture, component: Component, other: Capture) -> int:
    if capture.traced and other.traced:
        return capture.traced.bytes_by_component.get(component, 0)
    return capture.counts.payload_bytes(component)
