"""The limit policy: a memory limit that holds for the load that was observed.

The limit covers the ledger's live memory with a full raft log of recent entries, and
is never below the observed peak. A lower limit is given only together with the findings
that must be fixed first.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from miniet.doctor.case import Case
from miniet.doctor.claims import ALLOCATION_FACTOR, total
from miniet.doctor.finding import Confidence, Finding
from miniet.doctor.parts import Part
from miniet.doctor.peak import heap_peak_bytes
from miniet.doctor.raft_findings import burst_bytes, entry_bytes, shorter_log
from miniet.predict import MemoryLimit, limit_of, under_release
from miniet.predict.limit import Observed
from miniet.releases import CURRENT, release_of

_FREED_BY = {
    "raft-log": Part.RAFT_LOG,
    "large-ranges": Part.RANGES,
    "slow-watchers": Part.WATCH_BACKLOG,
    "watchers": Part.WATCHERS,
    "connections": Part.CONNECTIONS,
    "leases": Part.LEASES,
    "leases-without-keys": Part.LEASES,
    "auth-tokens": Part.AUTH_TOKENS,
    "v2-store": Part.V2_STORE,
    "history": Part.MAPPED_FILE,
}
_WORTH_SHARE = 0.8


@dataclass(frozen=True, slots=True)
class ReducedLimit:
    """A limit that holds only after some findings are fixed."""

    limit_bytes: int
    go_limit_bytes: int | None
    depends_on: Sequence[str]
    """The kinds of these findings."""


def limits_of(
    case: Case, listing_clients: int = 1, full_log_bytes: int = 0
) -> list[MemoryLimit]:
    """Return the limit without any fix; for files, one for each release that fits.

    The list is empty if the evidence does not show the member's contents and usage.

    Args:
        full_log_bytes: a raft log full of the writes that a time series has shown.
    """
    if not case.knows("backend_in_use_bytes"):
        return []
    if case.is_running and case.ledger.resident_bytes is None:
        return []
    captures = [case.capture]
    if not case.is_running:
        newer = (r for r in map(release_of, CURRENT) if r.minor >= case.release.minor)
        captures = [under_release(case.capture, release.line) for release in newer]
    elif not case.facts.setting("snapshot-count"):
        flags = {**case.capture.flags, "snapshot-count": str(case.facts.snapshot_count)}
        captures = [replace(case.capture, flags=flags)]
    observed = _observed(case, full_log_bytes)
    return [
        limit_of(capture, listing_clients=listing_clients, observed=observed)
        for capture in captures
    ]


def reduced_limit(
    case: Case,
    findings: Sequence[Finding],
    present: MemoryLimit,
    listing_clients: int,
    full_log_bytes: int = 0,
) -> ReducedLimit | None:
    """Return the limit after the fixes, if it is clearly below the `present` one."""
    sure = (f for f in findings if f.confidence is not Confidence.POSSIBLE)
    fixed = {_FREED_BY[f.kind]: f.kind for f in sure if f.kind in _FREED_BY}
    if not fixed or not case.is_running:
        return None
    facts, ledger, observed = case.facts, case.ledger, _observed(case, full_log_bytes)
    if facts.has_large_reads and Part.RANGES not in fixed and not ledger.spike:
        return None  # their peak is hidden in the heap that the fixes would free
    counts, settings = case.capture.counts, {"snapshot-count": facts.snapshot_count}
    log_count = facts.full_log_count
    if Part.RAFT_LOG in fixed:
        shorter = shorter_log(case)
        settings |= shorter.settings
        log_count = shorter.count_max
    each = burst_bytes(case, log_count) // max(1, log_count)
    observed = replace(observed, entry_bytes=max(observed.entry_bytes, each))
    if Part.MAPPED_FILE in fixed:
        counts = replace(
            counts,
            backend_in_use_bytes=facts.live_data_bytes,
            index_revision_count=counts.key_count,
        )
    flags = {name.removeprefix("experimental-"): str(n) for name, n in settings.items()}
    freed = sum(ledger.size(part) for part in fixed if _is_lasting(part))
    spike, spike_bytes = ledger.spike, observed.spike_bytes
    if spike and spike.suspects and spike.suspects[0].part in fixed:
        # Fixing a reader leaves whatever share of the spike the writers had.
        spike_bytes = 0 if Part.RAFT_LOG in fixed else spike.write_bytes_max
    limit = limit_of(
        replace(case.capture, counts=counts, flags={**case.capture.flags, **flags}),
        listing_clients=listing_clients,
        observed=replace(
            observed,
            other_bytes=observed.other_bytes - freed,
            spike_bytes=spike_bytes,
            peak_resident_bytes=0,
        ),
    )
    if limit.limit_bytes > _WORTH_SHARE * present.limit_bytes:
        return None
    return ReducedLimit(limit.limit_bytes, limit.go_limit_bytes, list(fixed.values()))


def _is_lasting(part: Part) -> bool:
    is_held = part.is_live or part is Part.UNEXPLAINED
    return is_held and part not in (Part.RAFT_LOG, Part.RANGES)


def _observed(case: Case, full_log_bytes: int) -> Observed:
    facts, ledger = case.facts, case.ledger
    recent = round(ALLOCATION_FACTOR * facts.recent_entry_bytes)
    return Observed(
        other_bytes=total(e for e in ledger.entries if _is_lasting(e.part)),
        entry_bytes=max(
            entry_bytes(case), recent, full_log_bytes // facts.full_log_count
        ),
        data_bytes=facts.live_data_bytes,
        spike_bytes=heap_peak_bytes(facts) if ledger.spike else 0,
        peak_resident_bytes=ledger.peak_bytes or ledger.resident_bytes or 0,
    )
