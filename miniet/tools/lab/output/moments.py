"""Calculate the data of the plots from a run's captures."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import pairwise

from miniet.diagnosis.doctor.ledger import Ledger, ledger_of
from miniet.diagnosis.evidence.model import Evidence
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.inspection.model import Inspection
from miniet.memory.parts import Part
from miniet.memory.predict import Band
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.run import Variant


@dataclass(frozen=True, slots=True)
class Moment:
    """A capture, with its time since the variant's first capture."""

    time_s: float
    capture: Capture
    stage: str = ""
    """The stage that ended at this time; empty between stages."""
    predicted: Band | None = None
    """The RSS that the model predicts for etcd at that stage."""
    inspection: Inspection | None = None
    is_peak: bool = False
    """Whether this is a peak between two captures. A peak's time is approximate."""

    def ledger(self) -> Ledger:
        """Split the capture's RSS into parts."""
        return ledger_of(Evidence(capture=self.capture))


def captures_of(variant: Variant) -> list[Capture]:
    """Return the captures of a variant's stages and timeline, by time."""
    found = [*(stage.capture for stage in variant.stages), *variant.timeline]
    return sorted(found, key=lambda capture: capture.time_s)


def moments(variant: Variant) -> list[Moment]:
    """Return the captures that have RSS, and the peaks between them, by time."""
    found = [
        Moment(
            s.capture.time_s,
            s.capture,
            stage_label(s.name),
            s.prediction.resident if s.prediction else None,
            s.inspection,
        )
        for s in variant.stages
    ]
    found += [Moment(capture.time_s, capture) for capture in variant.timeline]
    found = [moment for moment in found if moment.capture.process]
    for before, after in pairwise(captures_of(variant)):
        if peak := _peak_between(before, after):
            found.append(Moment(peak.time_s, peak, is_peak=True))
    found.sort(key=lambda moment: moment.time_s)
    start = found[0].time_s if found else 0.0
    return [replace(m, time_s=m.time_s - start) for m in found]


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


def growth_above(idle: Ledger, ledger: Ledger) -> dict[Part, int]:
    """Return how many bytes each part of memory has grown since the server was idle.

    The results add up to the growth of the total, or to 0 if the total shrank. The
    parts can grow by more than the total, because one part may reuse memory that
    another released. That excess is deducted from unexplained memory first, then from
    overhead, and last from live data.
    """
    grown = {
        entry.part: max(entry.size_bytes - idle.size(entry.part), 0)
        for entry in ledger.entries
    }
    excess = sum(grown.values()) - max(ledger.total_bytes - idle.total_bytes, 0)
    overhead = [part for part in grown if not part.is_live]
    unexplained = [part for part in overhead if part is Part.UNEXPLAINED]
    for parts in (unexplained, overhead, list(grown)):
        left = sum(grown[part] for part in parts)
        # Deduct the excess from these parts in proportion to their growth.
        for part in filter(grown.get, parts):
            deducted = min(grown[part], excess * grown[part] // left)
            left -= grown[part]
            grown[part] -= deducted
            excess -= deducted
    return {part: size for part, size in grown.items() if size}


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
