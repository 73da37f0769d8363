"""The history that periodic compaction retains."""

from contextlib import suppress

from miniet.doctor.case import Case
from miniet.memory.go_numbers import go_integer
from miniet.predict.calibration import BATCH_OPERATIONS
from miniet.predict.planned_member import pair_bytes
from miniet.quantities import parse_seconds
from miniet.releases import QUOTA_BYTES

HOUR_S = 3600
APISERVER_INTERVAL_S = 300


def retention_s(case: Case) -> float | None:
    """Return the member's retention; None without periodic compaction."""
    if case.evidence.context.has_apiserver_compaction:
        return APISERVER_INTERVAL_S
    if case.facts.setting("auto-compaction-mode") != "revision":
        with suppress(ValueError):
            text = case.facts.setting("auto-compaction-retention")
            return parse_seconds(text, HOUR_S) or None
    return None


def kept_s(case: Case, retention: float) -> float:
    """Return the age of the oldest revision right before a compaction."""
    # Compaction runs once per retention period; etcd's runs at least hourly.
    is_external = case.evidence.context.has_apiserver_compaction
    return retention + (retention if is_external else min(retention, HOUR_S))


def retained_batch_bytes(case: Case, retention: float) -> int:
    """Return the pages of a defragmentation's batch, with a full retained history.

    This takes the mean rate since startup, because the load may have paused.
    """
    facts = case.facts
    periods = kept_s(case, retention) / facts.uptime_s if facts.uptime_s else 1
    old = min(periods * facts.counts.put_total, BATCH_OPERATIONS)
    live = facts.live_batch_bytes(BATCH_OPERATIONS - old)
    pages = live + round(old * pair_bytes(facts.mean_put_bytes))
    quota = go_integer(facts.setting("quota-backend-bytes")) or QUOTA_BYTES
    return min(pages, quota) if quota > 0 else pages
