"""Calculate the data of the plots from a run's captures."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from miniet.deprecated import keep_old_names
from miniet.doctor.ledger import Ledger, ledger_of
from miniet.evidence.model import Evidence
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.predict import Band
from miniet.report.labels import stage_label
from miniet.report.run import Variant


@dataclass(frozen=True, slots=True)
class Moment:
    """A capture, with its time since the variant's first capture."""

    time_s: float
    capture: Capture
    stage: str = ""
    """The stage that ended at this time; empty between stages."""
    predicted: Band | None = None
    """The RSS that the model predicts for etcd at that stage."""

    def ledger(self) -> Ledger:
        """Split the capture's RSS into parts."""
        return ledger_of(Evidence(capture=self.capture))


def moments(variant: Variant) -> list[Moment]:
    """Return all captures of a variant that have the process's memory, by time."""
    found = [
        Moment(
            s.capture.time_s,
            s.capture,
            stage_label(s.name),
            s.prediction.resident if s.prediction else None,
        )
        for s in variant.stages
    ]
    found += [Moment(capture.time_s, capture) for capture in variant.timeline]
    found = sorted(
        (moment for moment in found if moment.capture.process),
        key=lambda moment: moment.time_s,
    )
    start = found[0].time_s if found else 0.0
    return [replace(m, time_s=m.time_s - start) for m in found]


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


keep_old_names(globals())
