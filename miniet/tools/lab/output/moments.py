"""Derive the series that the charts draw from a variant's captures."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from itertools import pairwise

from miniet.common.units import size
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.parts import Part
from miniet.memory.predict import Band
from miniet.report.palette import PARTS
from miniet.report.series import Point, Stack, Track
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.run import Run, Variant, captures_of

Split = Callable[[Capture], Stack]
"""Splits a capture's RSS into the layers of `PARTS`."""
_PEAK = (
    "The kernel recorded this peak between two readings. Its size is exact; its time "
    "and split are approximate."
)


def tracks_of(run: Run, split: Split) -> list[Track]:
    """Return a track for each variant whose RSS is known."""
    tracks = (
        Track(variant.name, points_of(variant, split)) for variant in run.variants
    )
    return [track for track in tracks if track.points]


def points_of(variant: Variant, split: Split) -> list[Point]:
    """Return the captures that have RSS, and the peaks between them, by time."""
    points = [
        Point(
            stage.capture.time_s,
            split(stage.capture),
            stage=stage_label(stage.name),
            note=_predicted(stage.prediction.resident) if stage.prediction else "",
            inspection=stage.inspection,
        )
        for stage in variant.stages
        if stage.capture.process
    ]
    points += (Point(c.time_s, split(c)) for c in variant.timeline if c.process)
    for before, after in pairwise(captures_of(variant)):
        if peak := _peak_between(before, after):
            points.append(Point(peak.time_s, split(peak), note=_PEAK))
    points.sort(key=lambda point: point.time_s)
    return [
        replace(
            point,
            time_s=point.time_s - points[0].time_s,
            growth=growth_above(points[0].stack, point.stack),
        )
        for point in points
    ]


def _predicted(band: Band) -> str:
    return (
        f"Predicted RSS of etcd at this stage: {size(band.likely)} "
        f"({size(band.low)} to {size(band.high)})."
    )


def _peak_between(before: Capture, after: Capture) -> Capture | None:
    """Return a made-up capture for an RSS peak between two real ones, if any.

    The kernel records the peak's exact size, but not its time, so the result is dated
    halfway between the captures. It copies the counts of the capture with the larger
    RSS. If the bytes of range responses in flight also reached a new maximum, the extra
    RSS is attributed to those responses.
    """
    if before.process is None or after.process is None:
        return None
    peak = after.process.peak_resident_bytes
    is_rising = after.process.resident_bytes >= before.process.resident_bytes
    base, process = (after, after.process) if is_rising else (before, before.process)
    if peak is None or peak == before.process.peak_resident_bytes:
        return None
    if (excess := peak - process.resident_bytes) <= 0:
        return None
    counts, in_flight = base.counts, after.counts.response_in_flight_bytes_max
    if in_flight > before.counts.response_in_flight_bytes_max:
        counts = replace(counts, response_in_flight_bytes=max(in_flight, excess))
    anonymous = process.anonymous_bytes
    process = replace(
        process,
        resident_bytes=peak,
        anonymous_bytes=anonymous and anonymous + excess,
        peak_resident_bytes=peak,
    )
    time_s = (before.time_s + after.time_s) / 2
    return replace(base, label="", time_s=time_s, counts=counts, process=process)


def growth_above(idle: Stack, stack: Stack) -> Stack:
    """Return how many bytes each part of memory has grown since the server was idle.

    The results add up to the growth of the total, or to 0 if the total shrank. The
    parts can grow by more than the total, because one part may reuse memory that
    another released. That excess is deducted from unexplained memory first, then from
    overhead, and last from live data.
    """
    grown = {part: max(stack.size(part) - idle.size(part), 0) for part in stack.shares}
    excess = sum(grown.values()) - max(stack.total_bytes - idle.total_bytes, 0)
    overhead = [part for part in grown if not part.is_live]
    unexplained = [part for part in overhead if part is PARTS[Part.UNEXPLAINED]]
    for parts in (unexplained, overhead, list(grown)):
        left = sum(grown[part] for part in parts)
        # Deduct the excess from these parts in proportion to their growth.
        for part in filter(grown.get, parts):
            deducted = min(grown[part], excess * grown[part] // left)
            left -= grown[part]
            grown[part] -= deducted
            excess -= deducted
    return Stack(
        {p: replace(stack.shares[p], size_bytes=n) for p, n in grown.items() if n}
    )


def component_growth(variant: Variant) -> Mapping[Component, int]:
    """Return how much each component has grown from the first stage to the last.

    The values are traced bytes if both stages were traced, otherwise payload bytes.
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
