"""Estimate how much history etcd keeps, and choose a retention that fits its quota."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import ceil, inf

from miniet.common.units import MIB, duration, parse_seconds, rough_size, size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Finding, How, Step
from miniet.diagnosis.doctor.rates import BURST_FACTOR
from miniet.diagnosis.doctor.thresholds import (
    JUST_RESTARTED_S,
    QUOTA_SHARE,
    ROOMY_SHARE,
    WASTE_BYTES_MIN,
)
from miniet.diagnosis.evidence.etcd_flags import parse_flag
from miniet.diagnosis.evidence.metrics import STARTED
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict.calibration import BATCH_OPERATIONS, FORCED_COLLECTION_S
from miniet.memory.predict.planned_member import pair_bytes
from miniet.releases import QUOTA_BYTES
from miniet.server.settings.durations import NS_PER_S

HOUR_S = 3600
APISERVER_INTERVAL_S = 300
SHORTEST_S = APISERVER_INTERVAL_S
"""The shortest retention to advise. A scrape does not show whether Kubernetes uses the
member, and with less history its paged lists can fail."""
_REVISIONS_S = 300  # the time between two compactions in revision mode
QUOTA_BYTES_MAX = 8 << 30
"""The largest quota that etcd's documentation recommends."""
_RETENTIONS_S = (HOUR_S, 1800, 900, 600, SHORTEST_S)
_MEASURED_SHARE = 0.1
"""Even a few writes show the write rate, if they take this share of the quota."""
_SERVED_SHARE = 0.25
"""A member that got this share of its writes from clients was not just catching up."""
_SETTING = re.compile(r"compaction.?retention\W+(\d[\w.]*)", re.IGNORECASE)
"""Matches the retention in a flag, an environment variable or a config file."""
_AT_MEAN_RATE = "If writes continue at their mean rate since startup"
_IF_OVERWRITING = "If clients keep overwriting keys at the mean rate since startup"
_NO_FORECAST = "History may keep growing"
_SETTINGS = re.compile(r"the quota of (\S+ \w+).* etcd keeps history for (.*), so ")
"""Captures the quota and the retention from a note that history may fill the quota."""


@dataclass(frozen=True, slots=True)
class Retention:
    """The retention to advise."""

    seconds: float
    forecast: str = ""
    """A sentence on how much history fits, if the usual or chosen retention is too
    long. It is empty unless the evidence shows that history is what grows."""
    warning: Step | None = None
    """What else to do, if even `seconds` may be too long."""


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
    return next(filter(None, map(_retention_in, findings)), retention_s(case))


def warns_of_quota(finding: Finding) -> bool:
    """Return whether a finding warns that history may fill the quota."""
    texts = (*finding.evidence, *(step.precondition for step in finding.steps))
    return any(_AT_MEAN_RATE in text or _IF_OVERWRITING in text for text in texts)


def common_note(note: str, notes: Sequence[str], found: Sequence[Finding]) -> str:
    """Return what a cluster report prints for a member's note; "" to omit it.

    A forecast is omitted if a finding already warns of the quota. Members with the same
    quota and retention share one forecast, because they apply the same writes.
    """
    is_warned = any(map(warns_of_quota, found))
    if is_warned and note.startswith((_AT_MEAN_RATE, _NO_FORECAST)):
        return ""
    settings = _SETTINGS.findall(note)
    alike = (each for each in notes if settings and _SETTINGS.findall(each) == settings)
    return next((each for each in alike if "(measured over" in each), note)


def retention_rank(finding: Finding) -> tuple[bool, float]:
    """Return a sort key that puts quota warnings first, shortest retention first."""
    return not warns_of_quota(finding), _retention_in(finding) or HOUR_S


def _retention_in(finding: Finding) -> float | None:
    found = _SETTING.search(finding.command)
    with suppress(ValueError):
        return parse_seconds(found[1], HOUR_S) if found else None
    return None


def fitting_retention(
    case: Case, quota_bytes: int, *, may_be_live: bool = False
) -> Retention:
    """Return the longest retention whose history fits into the quota.

    It is at most the present retention, or an hour if there is none. If the write rate
    is unknown, the result is that maximum. A scrape does not show each key's size, so
    new large keys beside small overwrites can make the result shorter than necessary.
    In revision mode, only the five minutes between two compactions are checked.

    Args:
        quota_bytes: not positive if the quota is unknown or disabled.
        may_be_live: whether live keys may be what fills the backend. The steps then
            advise a larger quota of their own, so the warning does not name one.
    """
    facts, rate = case.facts, _history_bytes_per_s(case)
    is_kubernetes = case.evidence.context.kubernetes
    present_s = APISERVER_INTERVAL_S if is_kubernetes else chosen_retention_s(case)
    longest = present_s or HOUR_S

    def history_bytes(retention: float) -> float:
        # Allow for bursts only in a retention that the doctor chooses.
        factor = 1 if retention == present_s else BURST_FACTOR
        return factor * rate * kept_s(case, retention)

    # The steps raise the quota if the live keys take more than `ROOMY_SHARE` of it.
    live_bytes = min(facts.live_data_bytes, ROOMY_SHARE * quota_bytes)
    room_bytes = QUOTA_SHARE * quota_bytes - live_bytes
    kept_bytes = rate * _REVISIONS_S if revision_count(case) else history_bytes(longest)
    if kept_bytes <= room_bytes or not _knows_rate(case, quota_bytes):
        return Retention(longest)
    is_shown = _shows_growth(case) and not may_be_live
    forecast = _forecast(case, quota_bytes) if is_shown else ""
    for seconds in _RETENTIONS_S:
        if seconds < longest and history_bytes(seconds) <= room_bytes:
            return Retention(seconds, forecast)
    shortest = min(longest, SHORTEST_S)
    needed_bytes = (facts.live_data_bytes + history_bytes(shortest)) / QUOTA_SHARE
    remedy = "write less, or raise the quota, which needs more memory"
    if is_shown and needed_bytes > QUOTA_BYTES_MAX:
        remedy += ". Even the largest recommended quota may be too small"
    elif is_shown:
        mib = ceil(needed_bytes / MIB)
        setting = f"quota-backend-bytes of at least {mib * MIB} ({mib} MiB)"
        remedy += f". To raise it, restart each member with {setting}"
        remedy += ". That can be far too little: time without writes lowers the mean"
    quota = "the raised quota" if quota_bytes > _quota_bytes(case) > 0 else "the quota"
    risk = (
        "History outlasts its retention by up to one compaction interval, and needs "
        f"room for bursts. {_IF_OVERWRITING}, even a retention of {duration(shortest)} "
        f"may not fit {quota}."
    )
    warning = Step(How.BY_HAND, f"In that case, {remedy}.", precondition=risk)
    return Retention(shortest, forecast, warning)


def _shows_growth(case: Case) -> bool:
    """Return whether the evidence shows how many written bytes became history.

    The number of overwrites is not enough: they may be tiny, and the new keys large.
    """
    facts, counts = case.facts, case.facts.counts
    if facts.has_key_sizes and not facts.is_restarted:
        return True
    # Bytes that were put, and cannot be live, have become history.
    live_bytes_max = counts.backend_in_use_bytes
    if facts.has_key_sizes:
        live_bytes_max = facts.live_data_bytes
    elif facts.knows("key_count"):
        live_bytes_max = min(live_bytes_max, counts.key_count * facts.request_bytes_max)
    return facts.put_bytes >= 2 * live_bytes_max


def _knows_rate(case: Case, quota_bytes: int) -> bool:
    """Return whether the mean write rate is reliable enough to advise a retention."""
    facts, counts = case.facts, case.facts.counts
    if quota_bytes <= 0 or not _history_bytes_per_s(case) or _may_be_catching_up(case):
        return False
    # Only puts that overwrite a key add history. After a restart, we cannot count them:
    # we do not know which keys and old revisions existed before. But if the puts are at
    # least twice the live keys, in number or in size, half of them must be overwrites.
    exceeds_live = counts.put_total >= 2 * counts.key_count or (
        facts.has_key_sizes and facts.put_bytes >= 2 * facts.live_data_bytes
    )
    if facts.is_restarted and not exceeds_live:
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
    periods = kept_s(case, retention) / facts.uptime_s if facts.uptime_s else 1
    old = min(periods * facts.counts.put_total, BATCH_OPERATIONS)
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
    is_filling = 0 < quota <= facts.live_data_bytes + history
    if is_filling and any(map(warns_of_quota, findings)):
        return ""
    if is_filling:
        fitting, advice = fitting_retention(case, quota), "write less or compact sooner"
        if _may_be_catching_up(case):
            advice = "run `miniet doctor --cluster` for a retention that fits"
        elif any(finding.kind in ("no-space", "quota") for finding in findings):
            return ""  # live keys fill the backend, or its steps cover the history
        elif retention <= SHORTEST_S:
            advice = "write less or raise the quota"
        elif fitting.forecast and fitting.seconds < retention:
            fits = "may still be too long" if fitting.warning else "fits"
            advice += f": a retention of {duration(fitting.seconds)} {fits}"
        unsure = f"{_NO_FORECAST}, and may not fit the quota of {size(quota)}."
        keeps = f"etcd keeps history for {period}, so {advice}."
        return f"{fitting.forecast or unsure} {keeps}"
    if facts.uptime_s >= kept_s(case, retention):
        return ""
    grows = f"{_AT_MEAN_RATE}, history grows to about {rough_size(history)} in {period}"
    advice = "A defragmentation then needs more memory, so diagnose again before one."
    return f"{grows if _shows_growth(case) else _NO_FORECAST}. {advice}"


def _forecast(case: Case, quota_bytes: int) -> str:
    """Return the sentence on how much history the quota holds."""
    counts, rate = case.facts.counts, _history_bytes_per_s(case)
    whole_s = (quota_bytes - case.facts.live_data_bytes) / rate
    text = (
        f"{_AT_MEAN_RATE} (measured over {duration(_measured_s(case))}), the quota of "
        f"{size(quota_bytes)} has room for {duration(max(1, whole_s))} of history"
    )
    # Without any compaction, the present history stays, so less time is left.
    left_s = (quota_bytes - counts.backend_in_use_bytes) / rate
    is_growing = counts.compact_revision <= 0 and not _is_full(case)
    if is_growing and left_s < QUOTA_SHARE * whole_s:
        text += f", with {duration(max(1, left_s))} left"
    return f"{text}."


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


def _quota_bytes(case: Case) -> int:
    return go_integer(case.facts.setting("quota-backend-bytes")) or QUOTA_BYTES
