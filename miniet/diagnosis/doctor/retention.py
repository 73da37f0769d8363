"""Estimate how much history etcd keeps, and choose a retention that fits its quota."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import ceil, inf

from miniet.common.units import MIB, duration, parse_seconds, rough_size, size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Finding
from miniet.diagnosis.doctor.rates import BURST_FACTOR
from miniet.diagnosis.doctor.thresholds import (
    JUST_RESTARTED_S,
    QUOTA_SHARE,
    ROOMY_SHARE,
    WASTE_BYTES_MIN,
)
from miniet.diagnosis.evidence.metrics import STARTED
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict.calibration import BATCH_OPERATIONS, FORCED_COLLECTION_S
from miniet.memory.predict.planned_member import pair_bytes
from miniet.releases import QUOTA_BYTES

HOUR_S = 3600
APISERVER_INTERVAL_S = 300
_REVISION_MODE_INTERVAL_S = 300
QUOTA_BYTES_MAX = 8 << 30
"""The largest quota that etcd's documentation recommends."""
_RETENTIONS_S = (HOUR_S, 1800, 900, 600, 300, 120, 60)
"""The retentions to advise. With less than a minute, a watcher could not resume after
an ordinary restart."""
_MEASURED_SHARE = 0.1
"""Even a few writes show the write rate, if they take this share of the quota."""
_SERVED_SHARE = 0.25
"""A member that got this share of its writes from clients was not just catching up."""
_SETTING = re.compile(r"compaction.?retention\W+(\d[\w.]*)", re.IGNORECASE)
"""Matches the retention in a flag, an environment variable or a config file."""
_AT_MEAN_RATE = "If writes continue at their mean rate since startup"
_AFTER_NOSPACE = " The real rate can be higher, because NOSPACE stops writes."
_FORECAST = re.compile(rf"{_AT_MEAN_RATE}.* the quota of (\S+ \w+).* keeps (.*), so ")
"""Matches the note that history may fill the quota. It captures the quota's size, and
how long etcd keeps history."""


@dataclass(frozen=True, slots=True)
class Retention:
    """The retention to advise."""

    seconds: float
    reason: str = ""
    """Sentences on the write rate, if the usual or chosen retention is too long."""
    fits: bool = True
    """False if even `seconds`, the shortest retention to advise, is too long."""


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
    if case.facts.setting("auto-compaction-mode") == "revision" and text.isdecimal():
        return 0
    with suppress(ValueError):
        return parse_seconds(text, HOUR_S)
    return 0


def advised_retention_s(case: Case, findings: Sequence[Finding]) -> float | None:
    """Return the retention once the findings' steps are done."""
    return next(filter(None, map(_retention_in, findings)), retention_s(case))


def warns_of_quota(finding: Finding) -> bool:
    """Return whether a finding states how soon history fills the quota."""
    return any(_AT_MEAN_RATE in text for text in finding.evidence)


def is_growth_note(note: str) -> bool:
    """Return whether a note forecasts the growth of the history."""
    return note.startswith(_AT_MEAN_RATE)


def best_forecast(note: str, cluster_notes: Sequence[str]) -> str:
    """Replace a note that history may fill the quota with the cluster's best such note.

    All members apply the same writes, so one note is enough for those with the same
    quota and retention. The best note is one that states how soon the quota fills. Any
    other kind of note is returned unchanged.
    """

    def settings(text: str) -> tuple[str, ...]:
        return found.groups() if (found := _FORECAST.match(text)) else ()

    if not settings(note):
        return note
    alike = [each for each in cluster_notes if settings(each) == settings(note)]
    return next((each for each in alike if "(measured over" in each), alike[0])


def retention_rank(finding: Finding) -> tuple[bool, float]:
    """Return a sort key that puts quota warnings first, shortest retention first."""
    warns = warns_of_quota(finding)
    return (False, _retention_in(finding) or inf) if warns else (True, inf)


def _retention_in(finding: Finding) -> float | None:
    found = _SETTING.search(finding.command)
    with suppress(ValueError):
        return parse_seconds(found[1], HOUR_S) if found else None
    return None


def fitting_retention(case: Case, quota_bytes: int) -> Retention:
    """Return the longest retention whose history fits into the quota.

    It is at most the retention that the user has set, or an hour if there is none. If
    the write rate is unknown, the result is that maximum.

    Args:
        quota_bytes: not positive if the quota is unknown or disabled.
    """
    facts, rate = case.facts, _history_bytes_per_s(case)
    chosen_s = chosen_retention_s(case)
    longest = chosen_s or HOUR_S
    candidates = [longest, *(each for each in _RETENTIONS_S if each < longest)]
    room_bytes = _room_bytes(case, quota_bytes)

    def history_bytes(retention: float) -> float:
        # Allow for bursts only in a retention that the doctor chooses.
        factor = 1 if retention == chosen_s else BURST_FACTOR
        return factor * rate * kept_s(case, retention)

    if not _knows_rate(case, quota_bytes) or history_bytes(longest) <= room_bytes:
        return Retention(longest)
    reason = f"{_filling(case, quota_bytes)}."
    caveat = _AFTER_NOSPACE if _is_full(case) else ""
    for seconds in candidates:
        if history_bytes(seconds) <= room_bytes:
            return Retention(seconds, reason + caveat)
    shortest, remedy = candidates[-1], "write less"
    used_bytes = facts.live_data_bytes + history_bytes(shortest)
    needed = ceil(used_bytes / QUOTA_SHARE / MIB) * MIB
    if needed <= QUOTA_BYTES_MAX:
        remedy += (
            f", or set quota-backend-bytes to at least {needed} ({needed // MIB} MiB), "
            "which needs more memory"
        )
    is_sure = facts.live_data_bytes + rate * kept_s(case, shortest) > quota_bytes
    reason += (
        f" At that rate, even a retention of {duration(shortest)} is not safe: "
        f"NOSPACE {'will' if is_sure else 'can'} follow unless you also {remedy}."
    )
    return Retention(shortest, reason + caveat, fits=False)


def outgrows_revision_mode(case: Case, quota_bytes: int) -> bool:
    """Return whether five minutes of writes take too much of the quota.

    With --auto-compaction-mode=revision, etcd compacts only every five minutes. So no
    number of retained revisions is then safe.
    """
    history = _history_bytes_per_s(case) * _REVISION_MODE_INTERVAL_S
    return _knows_rate(case, quota_bytes) and history > _room_bytes(case, quota_bytes)


def _room_bytes(case: Case, quota_bytes: int) -> float:
    """Return how much history the backend can safely hold."""
    # The steps raise the quota if the live keys take more than `ROOMY_SHARE` of it.
    live_bytes = min(case.facts.live_data_bytes, ROOMY_SHARE * quota_bytes)
    return QUOTA_SHARE * quota_bytes - live_bytes


def _knows_rate(case: Case, quota_bytes: int) -> bool:
    """Return whether the mean write rate is reliable enough to advise a retention."""
    facts, counts = case.facts, case.facts.counts
    if quota_bytes <= 0 or not _history_bytes_per_s(case):
        return False
    # Only puts that overwrite a key add history. After a restart, we cannot count them:
    # we do not know which keys and old revisions existed before. But if the puts are at
    # least twice the live keys, in number or in size, half of them must be overwrites.
    exceeds_live = counts.put_total >= 2 * counts.key_count or (
        facts.has_key_sizes and facts.put_bytes >= 2 * facts.live_data_bytes
    )
    if facts.is_restarted and not exceeds_live:
        return False
    if _may_be_catching_up(case):
        return False
    return facts.knows_mean_write or facts.put_bytes >= _MEASURED_SHARE * quota_bytes


def _may_be_catching_up(case: Case) -> bool:
    """Return whether the member may have applied many missed writes in a short time.

    A member does so after it was added or restarted, which inflates its write rate.
    """
    facts = case.facts
    if not facts.has_peers or facts.uptime_s >= JUST_RESTARTED_S:
        return False
    if facts.total("etcd_server_is_leader") and not facts.is_restarted:
        return False
    applied = min(facts.counts.put_total, facts.applies("Put", "Txn") or inf)
    return facts.write_call_count < _SERVED_SHARE * applied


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
    history = _history_bytes_per_s(case) * kept_s(case, retention)
    if history < 2 * facts.history_bytes + WASTE_BYTES_MIN:
        return ""
    period, quota = duration(kept_s(case, retention)), _quota_bytes(case)
    period += f" (the retention of {duration(retention)} plus one compaction interval)"
    if 0 < quota <= facts.live_data_bytes + history:
        if any(map(warns_of_quota, findings)):
            return ""
        filling = f"{_AT_MEAN_RATE}, history may fill the quota of {size(quota)}"
        advice = "write less or compact sooner"
        if _knows_rate(case, quota):
            filling, fitting = _filling(case, quota), fitting_retention(case, quota)
            if fitting.fits and fitting.seconds < retention:
                advice += f": a retention of {duration(fitting.seconds)} fits"
        elif _may_be_catching_up(case):
            advice = "run `miniet doctor --cluster` for a retention that fits"
        return f"{filling}. etcd keeps history for {period}, so {advice}."
    if facts.uptime_s >= kept_s(case, retention):
        return ""
    return (
        f"{_AT_MEAN_RATE}, history grows to about {rough_size(history)} in {period}. "
        "A defragmentation then needs more memory, so diagnose again before one."
    )


def _filling(case: Case, quota_bytes: int) -> str:
    """Return the clause on how soon history fills the quota."""
    facts, counts, rate = case.facts, case.facts.counts, _history_bytes_per_s(case)
    whole_s = (quota_bytes - facts.live_data_bytes) / rate
    present_bytes = _quota_bytes(case)
    name = "the raised quota" if quota_bytes > present_bytes > 0 else "the quota"
    text = (
        f"{_AT_MEAN_RATE} (measured over {duration(_measured_s(case))}), history "
        f"fills {name} of {size(quota_bytes)} within {duration(max(1, whole_s))} of a "
        "full compaction"
    )
    # Without any compaction, the present history stays, so less time is left.
    left_s = (quota_bytes - counts.backend_in_use_bytes) / rate
    is_growing = counts.compact_revision <= 0 and quota_bytes == present_bytes
    if is_growing and not _is_full(case) and left_s < QUOTA_SHARE * whole_s:
        text += f", and {duration(max(1, left_s))} from now without one"
    return text


def _is_full(case: Case) -> bool:
    """Return whether the backend is so full that etcd may reject puts with NOSPACE."""
    quota = _quota_bytes(case)
    margin = min(case.facts.request_bytes_max, (1 - QUOTA_SHARE) * quota)
    return 0 < quota <= case.facts.counts.backend_size_bytes + margin


def _history_bytes_per_s(case: Case) -> float:
    """Return the mean growth of the history's pages since startup; 0 if unknown."""
    facts, counts = case.facts, case.facts.counts
    if not facts.uptime_s:
        return 0
    # Only a put that replaces a value adds to the history.
    old = facts.old_revision_count
    rewrites = max(counts.put_total - counts.key_count, old)
    each = pair_bytes(facts.mean_put_bytes)
    # The rewritten values may be far larger than the mean, as the stored history shows.
    history = max(rewrites * each, facts.history_bytes)
    # The rewritten values may also be far smaller, such as status updates after an
    # import. Their size is known in two cases. Without a compaction, the backend still
    # has them. Without a restart, it is the bytes that were put, minus the live bytes.
    is_known = not (facts.compaction_count and facts.is_restarted)
    if facts.has_key_sizes and rewrites and is_known:
        replaced = max(0, facts.put_bytes - facts.read_live_bytes)
        history = max(
            rewrites * facts.history_bytes / max(1, old),
            rewrites * pair_bytes(replaced // rewrites),
        )
    return min(history, counts.put_total * each) / _measured_s(case)


def _measured_s(case: Case) -> float:
    """Return the time from startup to the scrape, over which the writes are counted.

    `uptime_s` ends at Go's last garbage collection, so add the idle time since then.
    Do not add it if the backend is full, because etcd was rejecting puts meanwhile.
    """
    facts = case.facts
    if _is_full(case):
        return facts.uptime_s
    elapsed_s = (facts.sample.time_s or 0) - facts.total(STARTED)
    if facts.gogc is not None:
        # Any longer time comes from a difference between the clocks of two hosts.
        elapsed_s = min(elapsed_s, facts.uptime_s + FORCED_COLLECTION_S)
    return max(elapsed_s, facts.uptime_s)


def _retained_puts(case: Case, retention: float) -> float:
    uptime_s = case.facts.uptime_s
    periods = kept_s(case, retention) / uptime_s if uptime_s else 1
    return periods * case.facts.counts.put_total


def _quota_bytes(case: Case) -> int:
    return go_integer(case.facts.setting("quota-backend-bytes")) or QUOTA_BYTES
