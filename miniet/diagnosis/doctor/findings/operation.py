"""The rule that is applied to each operation in `OPERATIONS`."""

from dataclasses import replace

from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Confidence, Finding, Severity, by_hand
from miniet.diagnosis.doctor.ledger import rough_part
from miniet.diagnosis.doctor.operations.model import Operation
from miniet.diagnosis.doctor.thresholds import RESIDENT_SHARE_MIN, SPIKE_BYTES_MIN
from miniet.diagnosis.doctor.usage import (
    Usage,
    is_large,
    is_spike_notable,
    spike_bytes,
    usage_of,
)
from miniet.memory.parts import Part

_ROOM_SHARE = 0.8
"""Below 1, because both the size of the values and the live heap are estimates."""


def operation_finding(operation: Operation, case: Case) -> Finding | None:
    """Find an operation that holds much memory, or caused the heap's spike."""
    facts, part = case.facts, operation.part
    usage, activity = usage_of(case, part), operation.activity(facts)
    seen = activity.measured_bytes
    if is_large(case, seen):
        usage = usage or Usage(seen, seen, Confidence.CERTAIN, "")
        usage = replace(usage, confidence=Confidence.CERTAIN, candidate=None)
    elif usage is None or usage.candidate:
        usage = _estimated_usage(case, activity.estimated_bytes) or usage
    if usage is None:
        if part is Part.RANGES and case.is_running and not case.evidence.metrics:
            case.require("range_response_bytes_max")
        return None
    is_past = not is_large(case, facts.cost_factor * case.ledger.size(part))
    is_past &= usage.candidate is None
    if operation.is_routine and is_past and not is_spike_notable(case):
        return None
    peak = max(usage.size_bytes, spike_bytes(case, part))
    peak = min(peak, case.ledger.peak_bytes or peak)
    finding = replace(usage, size_bytes=peak, basis="peak memory").finding(
        operation.kind,
        operation.title.format(rough_part(peak, case.ledger.peak_bytes or 0)),
        evidence=(*operation.signs(facts), operation.cost),
        steps=[by_hand(operation.remedy(facts))],
        price=operation.price,
        condition="at the peak",
    )
    # A routine operation's past peak is minor only if it was smaller than the process
    # is now. A larger peak doubled the process's memory, so the memory limit must allow
    # for it.
    if operation.is_routine and is_past and peak < case.ledger.total_bytes:
        return replace(finding, severity=Severity.PASSES)
    return finding


def _estimated_usage(case: Case, loaded_bytes: int) -> Usage | None:
    """Return the memory of a read that loads `loaded_bytes`; None if it is too small.

    The read raises RSS by its copy of the values, by the garbage that Go allows for
    that copy, and by the backend's pages that it maps.

    `loaded_bytes` comes from the present values. If Go's heap never had room for them
    beside its other contents, they have grown since the read, and the result is None.
    """
    others = case.ledger.live_bytes - case.ledger.size(Part.RANGES)
    if case.facts.heap_peak_bytes - others < _ROOM_SHARE * loaded_bytes:
        return None
    heap = round(case.facts.cost_factor * loaded_bytes)
    resident = heap + min(loaded_bytes, case.ledger.size(Part.MAPPED_FILE))
    if resident < max(SPIKE_BYTES_MIN, RESIDENT_SHARE_MIN * case.ledger.total_bytes):
        return None
    return Usage(heap, resident, Confidence.LIKELY, "")
