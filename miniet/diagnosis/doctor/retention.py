"""The history that periodic compaction retains."""

from collections.abc import Sequence
from contextlib import suppress

from miniet.common.units import duration, parse_seconds, rough_size, size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Finding
from miniet.diagnosis.doctor.thresholds import WASTE_BYTES_MIN
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict.calibration import BATCH_OPERATIONS
from miniet.memory.predict.planned_member import pair_bytes
from miniet.releases import QUOTA_BYTES

HOUR_S = 3600
APISERVER_INTERVAL_S = 300


def retention_s(case: Case) -> float | None:
    """Return the member's history retention; None without periodic compaction."""
    if case.evidence.context.has_apiserver_compaction:
        return APISERVER_INTERVAL_S
    if case.facts.setting("auto-compaction-mode") != "revision":
        with suppress(ValueError):
            text = case.facts.setting("auto-compaction-retention")
            return parse_seconds(text, HOUR_S) or None
    return None


def advised_retention_s(case: Case, findings: Sequence[Finding]) -> float | None:
    """Return the retention once the findings' steps are done."""
    retention = retention_s(case)
    if any("retention" in each.command.lower() for each in findings):
        return max(retention or 0, HOUR_S)
    return retention


def kept_s(case: Case, retention: float) -> float:
    """Return the age of the oldest revision right before a compaction."""
    # Add one compaction interval. It equals the retention, except that etcd's own
    # compactor runs at least hourly.
    is_external = case.evidence.context.has_apiserver_compaction
    return retention + (retention if is_external else min(retention, HOUR_S))


def retained_batch_bytes(case: Case, retention: float) -> int:
    """Return the bytes of a defragmentation batch after `retention` s of writes.

    This uses the mean write rate since startup, because the load may have paused.
    """
    facts = case.facts
    old = min(_retained_puts(case, retention), BATCH_OPERATIONS)
    live = facts.live_batch_bytes(BATCH_OPERATIONS - old)
    pages = live + round(old * pair_bytes(facts.mean_put_bytes))
    quota = _quota_bytes(case)
    return min(pages, quota) if quota > 0 else pages


def growth_note(case: Case, findings: Sequence[Finding]) -> str:
    """Return a note on future history growth, which no advised limit covers."""
    facts, retention = case.facts, advised_retention_s(case, findings)
    if not (retention and facts.uptime_s):
        return ""
    # Only a put that replaces a value adds to the history.
    rewrites = max(
        facts.counts.put_total - facts.counts.key_count, facts.old_revision_count
    )
    share = min(1, rewrites / max(1, facts.counts.put_total))
    history = share * _retained_puts(case, retention) * pair_bytes(facts.mean_put_bytes)
    if history < 2 * facts.history_bytes + WASTE_BYTES_MIN:
        return ""
    period, quota = duration(kept_s(case, retention)), _quota_bytes(case)
    period += f" (the retention of {duration(retention)} plus one compaction interval)"
    start = "If writes continue at their mean rate since startup, history"
    if 0 < quota <= facts.live_data_bytes + history:
        return (
            f"{start} fills the quota of {size(quota)} within {period}. In that case, "
            "write less or compact sooner."
        )
    if facts.uptime_s >= kept_s(case, retention):
        return ""
    return (
        f"{start} grows to about {rough_size(history)} in {period}. A defragmentation "
        "then needs more memory, so diagnose again before one."
    )


def _retained_puts(case: Case, retention: float) -> float:
    uptime_s = case.facts.uptime_s
    periods = kept_s(case, retention) / uptime_s if uptime_s else 1
    return periods * case.facts.counts.put_total


def _quota_bytes(case: Case) -> int:
    return go_integer(case.facts.setting("quota-backend-bytes")) or QUOTA_BYTES
