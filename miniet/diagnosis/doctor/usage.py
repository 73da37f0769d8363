"""Decide whether a use of memory is large enough to report, and how certain it is."""

from collections.abc import Sequence
from dataclasses import dataclass

from miniet.common.units import size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Confidence, Finding, Step, by_hand, run
from miniet.diagnosis.doctor.ledger import rough_part
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.thresholds import (
    IDLE_SHARE,
    LIVE_BYTES_MIN,
    PAST_SPIKE_BYTES_MIN,
    RESIDENT_SHARE_MIN,
)
from miniet.memory.parts import Method, Part


@dataclass(frozen=True, slots=True)
class Usage:
    """The memory that one cause is responsible for."""

    size_bytes: int
    resident_bytes: int
    """The cause's effect on RSS: its live bytes, the garbage that GOGC allows for them,
    and any heap spike that it caused."""
    confidence: Confidence
    basis: str
    candidate: tuple[Part, list[Step]] | None = None
    """For a part that is only suspected: the part, and the steps that would confirm
    it."""
    is_exact: bool = True
    """False if the size is an estimate, even if the cause is certain."""
    whole_bytes: int = 0
    """The member's total memory, according to the ledger. `amount` must not be rounded
    up beyond this total."""

    @property
    def amount(self) -> str:
        """The size as text, as precise as it is known."""
        if self.confidence is Confidence.CERTAIN and self.is_exact:
            return size(self.size_bytes)
        word = "up to" if self.confidence is Confidence.POSSIBLE else "about"
        return f"{word} {rough_part(self.size_bytes, self.whole_bytes)}"

    def finding(
        self,
        kind: str,
        title: str,
        *,
        evidence: Sequence[str],
        steps: Sequence[Step],
        price: str = "",
        remaining_bytes: int = 0,
        condition: str = "",
    ) -> Finding:
        """Return a finding whose steps free this memory, except `remaining_bytes`.

        Empty sentences of `evidence` are dropped. If the cause is only suspected
        (`candidate` is set), `steps` is replaced by the steps that would confirm it.
        """
        if self.candidate:
            part, steps = self.candidate
            title = f"The {part.label} may hold {self.amount}"
            price, remaining_bytes = "", self.size_bytes
        return Finding(
            kind=kind,
            title=title,
            evidence=tuple(filter(None, evidence)),
            at_stake_bytes=max(0, self.size_bytes - remaining_bytes),
            basis=self.basis,
            condition=condition,
            steps=steps,
            price=price,
            confidence=self.confidence,
            resident_bytes=self.resident_bytes,
        )


def is_large(case: Case, resident_bytes: float) -> bool:
    """Return whether `resident_bytes` is large enough for a finding in this process."""
    share = RESIDENT_SHARE_MIN * case.ledger.total_bytes
    return resident_bytes >= max(case.facts.cost_factor * LIVE_BYTES_MIN, share)


def usage_of(case: Case, part: Part) -> Usage | None:
    """Return the memory that a part holds or may hold; None if it is too small."""
    ledger, factor = case.ledger, case.facts.cost_factor
    entry = ledger.entry(part)
    held, basis = entry.size_bytes, f"live memory; source: {entry.basis}"
    heap, sampled = case.evidence.heap, factor * case.facts.profiled[part]
    is_seen = entry.method is not Method.ESTIMATED
    is_seen |= heap is not None and heap.has_callers and is_large(case, sampled)
    confidence = Confidence.CERTAIN if is_seen else Confidence.LIKELY
    resident = factor * held
    if not is_large(case, resident):
        confidence = Confidence.POSSIBLE
    for rank, suspect in enumerate(ledger.suspects, 1):
        if suspect.part is part:
            resident += factor * suspect.size_bytes / rank
            if confidence is Confidence.POSSIBLE:
                held += suspect.size_bytes
                basis = "an upper bound, if the unexplained memory belongs to this part"
    spike = spike_bytes(case, part)
    if confidence is Confidence.POSSIBLE and spike > resident:
        held, confidence, basis = spike, Confidence.LIKELY, "peak of Go's heap"
    # An operation's spike already includes the memory that it holds now, so take the
    # larger of the two rather than their sum.
    resident = max(resident, spike) if part in OPERATIONS else resident + spike
    if not is_large(case, resident):
        return None
    if confidence is Confidence.POSSIBLE and not ledger.suspected(part):
        # The size does not rely on unexplained memory: the heap spike is what makes
        # this part large.
        confidence = Confidence.LIKELY
    candidate = (part, settle(case)) if confidence is Confidence.POSSIBLE else None
    is_exact = entry.method.is_exact
    return Usage(
        held,
        round(resident),
        confidence,
        basis,
        candidate,
        is_exact,
        ledger.total_bytes,
    )


def spike_bytes(case: Case, part: Part) -> int:
    """Return the size of the heap's spike if `part` is its likeliest cause, else 0."""
    spike = case.ledger.spike
    if spike is None or not spike.suspects or spike.suspects[0].part is not part:
        return 0
    # Attribute the spike only to a watch backlog, or to an operation that the evidence
    # shows. Other spikes, whose cause has ended or is uncertain, are reported by the
    # `freed_heap` rule.
    is_shown = part in OPERATIONS and OPERATIONS[part].activity(case.facts).is_shown
    is_shown &= not (part is Part.RANGES and case.facts.may_mistake_garbage)
    is_shown |= part is Part.WATCH_BACKLOG
    return spike.suspects[0].size_bytes if is_shown else 0


def leftover_bytes(case: Case) -> int:
    """Return the RSS that is left over from the heap's spike; 0 if that is little."""
    ledger = case.ledger
    idle = ledger.size(Part.FREED_HEAP) + ledger.size(Part.GARBAGE)
    idle = min(idle, ledger.spike.size_bytes if ledger.spike else 0)
    return (
        idle if is_large(case, idle) and idle >= IDLE_SHARE * ledger.total_bytes else 0
    )


def is_spike_notable(case: Case) -> bool:
    """Return whether a spike left much RSS, or shows the risk of an OOM kill."""
    spike, least = case.ledger.spike, max(PAST_SPIKE_BYTES_MIN, case.ledger.total_bytes)
    return spike is not None and (spike.size_bytes >= least or leftover_bytes(case) > 0)


def settle(case: Case) -> list[Step]:
    """Return the steps that profile or trace the member's unexplained memory."""
    if case.is_miniet:
        effect = (
            "Tracing shows which component allocates, but makes puts several times "
            "slower."
        )
        return [run(case.ctl.miniet("memory", "--trace", "on"), side_effect=effect)]
    fetch = case.ctl.curl("/debug/pprof/heap?gc=1", "heap.pb.gz")
    heap, why = case.evidence.heap, "Take a heap profile; this needs --enable-pprof."
    if heap and not heap.has_callers:
        why = "The output of pprof top lacks most callers, so take a whole profile."
    elif heap or case.facts.profiled:
        why = (
            "The given heap profile does not show this memory, and may be outdated. "
            "This command collects garbage first; run it while memory is high."
        )
    again = "Then run `miniet doctor` again, with heap.pb.gz as another source."
    return [run(fetch, precondition=why), by_hand(again)]
