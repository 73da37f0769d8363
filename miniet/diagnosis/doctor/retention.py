"""Estimate how much history etcd keeps, and choose a retention that fits its quota."""

from collections.abc import Sequence
from dataclasses import dataclass
from math import ceil, log2

from miniet.common.units import MIB, duration, rough_size, size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Finding, How, Step
from miniet.diagnosis.doctor.rates import peak_growth
from miniet.diagnosis.doctor.thresholds import QUOTA_SHARE, ROOMY_SHARE, WASTE_BYTES_MIN
from miniet.memory.predict.planned_member import pair_bytes
from miniet.probe.flags import parse_flag
from miniet.releases import (
    BATCH_OPERATIONS,
    REVISION_COMPACTION_S,
    compaction_interval_s,
)
from miniet.server.settings.durations import NS_PER_S

HOUR_S = 3600
APISERVER_INTERVAL_S = 300
SHORTEST_S = APISERVER_INTERVAL_S
"""The shortest retention to advise. A scrape does not show whether Kubernetes uses the
member, and with less history its paged lists can fail."""
QUOTA_BYTES_MAX = 8 << 30
"""The largest quota that etcd's documentation recommends."""
_RETENTIONS_S = (HOUR_S, 1800, 900, 600, SHORTEST_S)
_AT_PEAK = "at the peak write rate"


@dataclass(frozen=True, slots=True)
class Retention:
    """The retention to advise."""

    seconds: float
    forecast: str = ""
    """A sentence on how much history fits, if the usual or chosen retention is too
    long for the peak write rate."""
    needed_quota_bytes: int = 0
    """The quota that `seconds` needs, if the present one is too small; otherwise 0."""
    is_measured: bool = True
    """False if the quota or the peak write rate is unknown."""

    @property
    def quota_advice(self) -> str:
        """The sentences on what to do if no retention fits the quota."""
        advice = (
            "In that case, write less, or raise the quota, which needs more memory."
        )
        if not (needed := self.needed_quota_bytes):
            return (
                f"{advice} To size the quota, run the doctor with --prometheus, or on "
                "a file from `miniet record`, for a period with the heaviest writes."
            )
        if needed > QUOTA_BYTES_MAX:
            return f"{advice} Even the largest recommended quota is too small."
        return (
            f"{advice} To raise it, restart each member with quota-backend-bytes of at "
            f"least {needed} ({needed // MIB} MiB)."
        )

    def warning(self, *, has_filled: bool) -> Step | None:
        """Return what else to do, if the history may not fit the quota."""
        risk = "History outlasts its retention by up to one compaction interval."
        if self.needed_quota_bytes:
            risk += (
                f" If clients keep overwriting keys {_AT_PEAK}, even a retention of "
                f"{duration(self.seconds)} does not fit the quota."
            )
        elif has_filled and not self.is_measured:
            risk += " If that much does not fit the quota, the backend fills again."
        else:
            return None
        warns = bool(self.needed_quota_bytes)
        return Step(
            How.BY_HAND, self.quota_advice, precondition=risk, warns_of_quota=warns
        )


def retention_s(case: Case) -> float | None:
    """Return the member's history retention; None without periodic compaction."""
    if case.evidence.context.has_apiserver_compaction:
        return APISERVER_INTERVAL_S
    if case.facts.setting("auto-compaction-mode") == "revision":
        return None
    return chosen_retention_s(case) or None


def chosen_retention_s(case: Case) -> float:
    """Return --auto-compaction-retention in seconds; 0 if unset or a revision count."""
    text = case.facts.setting("auto-compaction-retention")
    length_ns: int = parse_flag("auto-compaction-retention", text) or 0
    return 0 if revision_count(case) else length_ns / NS_PER_S


def revision_count(case: Case) -> int:
    """Return the number of revisions that etcd keeps in revision mode; otherwise 0."""
    text = case.facts.setting("auto-compaction-retention")
    is_count = case.facts.setting("auto-compaction-mode") == "revision"
    count: int = parse_flag("auto-compaction-retention", text, "revision") or 0
    # etcd logs a count as nanoseconds, such as 1µs. Seconds are a mistake.
    return count if is_count and (text.isdecimal() or count < NS_PER_S) else 0


def advised_retention_s(case: Case, findings: Sequence[Finding]) -> float | None:
    """Return the retention once the findings' steps are done."""
    return next(filter(None, (f.retention_s for f in findings)), retention_s(case))


def retention_rank(finding: Finding) -> tuple[bool, float]:
    """Return a sort key that puts quota warnings first, shortest retention first."""
    return not finding.warns_of_quota, finding.retention_s or HOUR_S


def fitting_retention(
    case: Case, quota_bytes: int, live_bytes: int, *, has_filled: bool = False
) -> Retention:
    """Return the longest retention whose history fits the quota at the peak write rate.

    It is at most the present retention, or an hour if there is none. In revision mode,
    only the five minutes between two compactions are checked.

    Args:
        quota_bytes: 0 if the quota is unknown; negative if it is disabled.
        live_bytes: the most that live keys may take.
        has_filled: whether the backend is at or near its quota. If the peak or the
            quota is unknown, such a backend gets the shortest retention, and any other
            keeps as much history as it may.
    """
    is_kubernetes = case.evidence.context.kubernetes
    present_s = APISERVER_INTERVAL_S if is_kubernetes else chosen_retention_s(case)
    longest = present_s or HOUR_S
    shortest, rate = min(longest, SHORTEST_S), _peak_bytes_per_s(case)
    if quota_bytes < 0:
        return Retention(longest)
    if not (rate and quota_bytes):
        return Retention(shortest if has_filled else longest, is_measured=False)
    # The steps raise the quota if the live keys take more than `ROOMY_SHARE` of it.
    room = QUOTA_SHARE * quota_bytes - min(live_bytes, ROOMY_SHARE * quota_bytes)
    if (
        rate
        * (REVISION_COMPACTION_S if revision_count(case) else kept_s(case, longest))
        <= room
    ):
        return Retention(longest)
    forecast = (
        f"The quota of {size(quota_bytes)} has room for "
        f"{duration(max(1, quota_bytes / rate))} of writes {_AT_PEAK}, about "
        f"{rough_size(rate)}/s."
    )
    for seconds in _RETENTIONS_S:
        if seconds < longest and rate * kept_s(case, seconds) <= room:
            return Retention(seconds, forecast)
    needed = (live_bytes + rate * kept_s(case, shortest)) / QUOTA_SHARE
    # Round up to a power of two, so that members with slightly different peaks agree.
    return Retention(shortest, forecast, max(MIB, 1 << ceil(log2(needed))))


def kept_s(case: Case, retention: float) -> float:
    """Return the age of the oldest revision right before a compaction."""
    # Add one compaction interval. For kube-apiserver, it equals the retention.
    is_external = case.evidence.context.has_apiserver_compaction
    return retention + (retention if is_external else compaction_interval_s(retention))


def retained_batch_bytes(case: Case, retention: float) -> int:
    """Return the bytes of a defragmentation batch after `retention` s of writes.

    The batch has at least all puts since startup, because they may have been one burst.
    """
    facts = case.facts
    periods = kept_s(case, retention) / facts.uptime_s if facts.uptime_s else 1
    old = min(max(1, periods) * facts.counts.put_total, BATCH_OPERATIONS)
    live = facts.live_batch_bytes(BATCH_OPERATIONS - old)
    pages = live + round(old * pair_bytes(facts.mean_put_bytes))
    quota = facts.quota_bytes
    return min(pages, quota) if quota > 0 else pages


def growth_note(case: Case, findings: Sequence[Finding]) -> str:
    """Return a note on future history growth, which no advised limit covers.

    It does not state the rate, so that the members of a cluster share one note.
    """
    facts, retention = case.facts, advised_retention_s(case, findings)
    # Once the member has run for a whole cycle, its backend shows what history takes.
    if not (retention and 0 < facts.uptime_s < kept_s(case, retention)):
        return ""
    if any(f.kind in ("no-space", "quota") or f.warns_of_quota for f in findings):
        return ""  # live keys fill the backend, or the steps cover the history
    # The mean is a lower bound on the peak: enough to warn, but not to size anything.
    mean = min(facts.history_bytes, facts.put_bytes) / facts.uptime_s
    history = max(mean, _peak_bytes_per_s(case)) * kept_s(case, retention)
    is_small = history < 2 * facts.history_bytes + WASTE_BYTES_MIN
    if is_small or not facts.old_revision_count:
        return ""
    keeps = (
        f"etcd keeps history for {duration(kept_s(case, retention))} (the retention of "
        f"{duration(retention)} plus one compaction interval)."
    )
    quota = facts.quota_bytes
    fitting = fitting_retention(case, quota, facts.live_data_bytes)
    if not fitting.forecast:
        return (
            f"History may keep growing: {keeps} A defragmentation then needs more "
            "memory, so diagnose again before one."
        )
    sentences = (
        f"{keeps} If clients keep overwriting keys {_AT_PEAK}, it does not fit the "
        f"quota of {size(quota)}.",
        fitting.quota_advice * bool(fitting.needed_quota_bytes),
        f"Lower the retention to {duration(fitting.seconds)}."
        * (fitting.seconds < retention),
    )
    return " ".join(filter(None, sentences))


def _peak_bytes_per_s(case: Case) -> float:
    """Return the backend's growth at the peak write rate; 0 if it was not measured."""
    samples = case.evidence.metrics if case.evidence.history else ()
    facts = case.facts
    return peak_growth(
        samples, facts.counts.backend_in_use_bytes, facts.request_bytes_max
    )
