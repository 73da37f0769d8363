"""Rules about GOGC and GOMEMLIMIT, which decide how much garbage Go lets pile up."""

from math import ceil

from miniet.common.units import MIB, rough_size, size
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import Confidence, Finding, Severity, by_hand
from miniet.diagnosis.doctor.remedies import change_settings
from miniet.diagnosis.doctor.thresholds import GOGC_MIN, LIMIT_SHARE
from miniet.diagnosis.doctor.usage import is_large
from miniet.memory.parts import Part
from miniet.memory.predict.limit import CACHE_BYTES, STEP_BYTES

_DEFAULT_GOGC = 100
_GOAL_SHARE = 0.97
"""Source: Go keeps its goal 3 % below GOMEMLIMIT, unless the live heap is larger."""


def garbage(case: Case) -> Finding | None:
    """Find garbage beyond what the default GOGC would allow."""
    facts, ledger, gogc = case.facts, case.ledger, case.facts.gogc
    if case.capture.go is None or (gogc is not None and gogc <= _DEFAULT_GOGC):
        return None
    live = _live_bytes(case)
    idle = ledger.size(Part.GARBAGE) + ledger.size(Part.FREED_HEAP)
    # Count only the garbage that GOGC allows, not what a spike left behind.
    allowed = idle if gogc is None else min(idle, live * max(gogc / 100, 1))
    excess = round(allowed - live)
    if not is_large(case, excess):
        return None
    is_stated = bool(facts.setting("GOGC"))
    if gogc is None:
        setting = "GOGC=off"
        until = "" if facts.go_limit_bytes is None else "the heap reaches GOMEMLIMIT"
        effect = f"Go collects only when {until}." if until else "Go never collects."
    else:
        setting = f"GOGC={gogc}" if is_stated else f"A GOGC of at least {gogc}"
        effect = (
            f"Go lets the heap grow to {facts.heap_factor:.3g} times its live size."
        )
    is_certain = is_stated and gogc is not None
    return Finding(
        kind="gogc",
        title=f"{setting} keeps about {rough_size(excess)} of extra garbage in RSS",
        evidence=(effect, f"The live heap is about {rough_size(live)}."),
        at_stake_bytes=excess,
        basis="garbage and freed heap beyond the default",
        steps=change_settings(case, {"GOGC": _DEFAULT_GOGC}),
        price="More frequent collections use more CPU time.",
        confidence=Confidence.CERTAIN if is_certain else Confidence.LIKELY,
        resident_bytes=excess,
    )


def frequent_collections(case: Case) -> Finding | None:
    """Find settings under which Go collects almost continuously."""
    facts, go = case.facts, case.capture.go
    if go is None:
        return None
    limit, live = facts.go_limit_bytes, facts.profiled.total()
    if limit == 0:
        return Finding(
            kind="gomemlimit",
            severity=Severity.SOON,
            title="GOMEMLIMIT=0 makes Go collect garbage almost continuously",
            evidence=("Go reads 0 as a limit of zero bytes. Only `off` means none.",),
            steps=change_settings(case, {"GOMEMLIMIT": "off"}),
            price="RSS grows, so under a memory limit set the advised GOMEMLIMIT.",
        )
    if limit and (go.next_gc_bytes > _GOAL_SHARE * limit or live > LIMIT_SHARE * limit):
        return Finding(
            kind="gomemlimit",
            severity=Severity.SOON,
            title=f"GOMEMLIMIT is too low: the live heap fills its {size(limit)}",
            evidence=(
                "GOMEMLIMIT cannot free live memory. Go then collects almost "
                "continuously, which takes up to half of the CPU time and raises "
                "latency.",
            ),
            steps=[
                by_hand(
                    "Raise GOMEMLIMIT together with the memory limit, until the cause "
                    "of the large heap is fixed."
                )
            ],
            confidence=Confidence.LIKELY,
        )
    if not facts.setting("GOGC"):
        raise NotKnownError("GOGC")
    if facts.gogc is None or facts.gogc >= GOGC_MIN:
        return None
    return Finding(
        kind="gogc",
        title=f"GOGC={facts.gogc} makes Go collect garbage almost continuously",
        evidence=("That costs CPU time and latency, and cannot free live memory.",),
        steps=change_settings(case, {"GOGC": _DEFAULT_GOGC}),
        price=f"RSS grows by up to {rough_size(_live_bytes(case))}, so check the "
        "memory limit first, and set the advised GOMEMLIMIT.",
    )


def ineffective_limit(case: Case) -> Finding | None:
    """Find a GOMEMLIMIT that lets garbage reach the container's limit."""
    facts, ledger = case.facts, case.ledger
    limit, go_limit = ledger.limit_bytes, facts.go_limit_bytes
    if case.capture.go is None or not limit or not go_limit:
        return None
    beside = facts.release.program_bytes + (facts.tmpfs_bytes or facts.locked_bytes)
    reserve = ceil((beside + CACHE_BYTES) / STEP_BYTES) * STEP_BYTES
    room, live = limit - reserve, _live_bytes(case)
    goal = go_limit if facts.gogc is None else facts.heap_factor * live
    # If the live heap does not fit either, a lower GOMEMLIMIT would not help.
    if min(goal, go_limit) + beside < limit or live > LIMIT_SHARE * room:
        return None
    return Finding(
        kind="gomemlimit",
        severity=Severity.SOON,
        title=f"GOMEMLIMIT is too high for the memory limit of {size(limit)}",
        evidence=(
            f"GOMEMLIMIT is {size(go_limit)}, so garbage can cause an OOM kill "
            f"although the live heap is only about {rough_size(live)}.",
        ),
        steps=change_settings(case, {"GOMEMLIMIT": f"{room // MIB}MiB"}),
        price="More frequent collections use more CPU time.",
        confidence=Confidence.LIKELY,
    )


def _live_bytes(case: Case) -> int:
    return case.ledger.live_bytes + case.ledger.size(Part.UNEXPLAINED)
