"""Write rates, from a member's totals and from its samples."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise

from miniet.diagnosis.doctor.thresholds import QUOTA_SHARE
from miniet.diagnosis.evidence.series import ALARM, DATABASE, has_restarted, time_of
from miniet.memory.predict.planned_member import pair_bytes
from miniet.memory.predict.raft_log import RESTART_S, WriteRate
from miniet.probe.metrics import MetricSample
from miniet.probe.traffic import PUT_TOTAL

BURST_FACTOR = 2
"""The write rate to expect, as a multiple of the mean rate since startup. That mean is
too low because it includes quiet periods."""
_RECENT_S = 300
_RECENT_S_MIN = 2
"""The shortest period over which a rate is computed. Reading a server once takes two
scrapes, but they are too close together to show its usual rate."""
_APPLIED = "etcd_server_proposals_applied_total"
_PEAK_S_MIN, _PEAK_S_MAX = 1, 300
"""The shortest and longest window in which a peak is measured. A longer one, such as a
gap between samples, gives only a mean."""
_JITTER = 1.25
"""Under a steady load, the rates of two windows may differ by this factor."""
_SEEN_SHARE = 0.5
"""Samples between which less than this share of the backend was written may have
missed the load that filled it."""
_IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"
_BYTES = "etcd_debugging_mvcc_total_put_size_in_bytes"


def highest_rate(
    samples: Sequence[MetricSample],
    entry_count: int,
    written_bytes: int,
    uptime_s: float,
) -> WriteRate | None:
    """Return the highest rate to expect while a follower restarts; None if unknown.

    Args:
        entry_count, written_bytes: the totals since startup.
    """
    found = []
    if uptime_s > 0:
        share = BURST_FACTOR / max(1, uptime_s)
        found.append(WriteRate(share * entry_count, share * written_bytes))
    mean_bytes = written_bytes / max(1, entry_count)
    for old, new in _windows(samples):
        entries = _rate(old, new, _APPLIED)
        if entries is not None:
            size = _rate(old, new, _BYTES)
            found.append(WriteRate(entries, size or entries * mean_bytes))
    if not found:
        return None
    return WriteRate(
        max(rate.entries_per_s for rate in found),
        max(rate.bytes_per_s for rate in found),
    )


def recent_rate(samples: Sequence[MetricSample], *names: str) -> float | None:
    """Return a counter's rate in the last minutes; None if no samples show it."""
    timed = [sample for sample in samples if sample.time_s]
    for old in timed:
        elapsed_s = time_of(timed[-1]) - time_of(old)
        if _RECENT_S_MIN <= elapsed_s <= _RECENT_S and old.is_same_process(timed[-1]):
            return _rate(old, timed[-1], *names)
    return None


def peak_growth(
    samples: Sequence[MetricSample], in_use_bytes: int, request_bytes_max: int
) -> float:
    """Return the most backend bytes per second that puts took; 0 if it is unknown.

    Some windows show only a lower bound: a long one, one that ends with a full backend,
    and the one before that, in which the load may have begun. If such a window is far
    above all others, the samples have missed the peak.
    """
    ends = list(samples[:1])
    for before, sample in pairwise(samples):
        # Prometheus repeats a scrape at each step of a query until the next scrape. The
        # container's series, which miniet adds, are scraped at other times.
        changed = sample.series.items() - before.series.items()
        is_new = any(not name.startswith("miniet_") for name, _ in changed)
        if is_new and time_of(sample) - time_of(ends[-1]) >= _PEAK_S_MIN:
            ends.append(sample)
    is_full = [_is_full(sample, request_bytes_max) for sample in ends]
    measured = highest = written = 0.0
    for n, (old, new) in enumerate(pairwise(ends)):
        rate, elapsed_s = _growth(old, new), time_of(new) - time_of(old)
        highest, written = max(highest, rate), written + rate * elapsed_s
        if elapsed_s <= _PEAK_S_MAX and not any(is_full[n : n + 3]):
            measured = max(measured, rate)
    is_seen = written >= _SEEN_SHARE * in_use_bytes and highest <= _JITTER * measured
    return highest if is_seen else 0


def _growth(old: MetricSample, new: MetricSample) -> float:
    """Return the backend bytes per second that the puts between two samples took."""
    if not (puts := _rate(old, new, *PUT_TOTAL)):
        return 0
    # A compaction hides growth from the backend's size, and the mean size of a put
    # hides some of the unused space in pages.
    pages = puts * pair_bytes((_rate(old, new, _BYTES) or 0) / puts)
    return max(pages, _rate(old, new, _IN_USE) or 0)


def _is_full(sample: MetricSample, request_bytes_max: int) -> bool:
    """Return whether etcd may have been rejecting puts with NOSPACE."""
    if any("NOSPACE" in alarm for alarm in sample.by_label(ALARM, "alarm")):
        return True
    quota = sample.get("etcd_server_quota_backend_bytes") or 0
    margin = min(request_bytes_max, (1 - QUOTA_SHARE) * quota)
    return 0 < quota <= (sample.get(*DATABASE) or 0) + margin


def _windows(
    samples: Sequence[MetricSample],
) -> Iterator[tuple[MetricSample, MetricSample]]:
    """Yield the first and last sample of consecutive windows of about `RESTART_S`.

    The last window may be shorter.
    """
    timed = [sample for sample in samples if sample.time_s]
    start = 0
    while start < len(timed) - 1:
        end_s = time_of(timed[start]) + RESTART_S
        end = min(bisect_right(timed, end_s, key=time_of), len(timed) - 1)
        yield timed[start], timed[end]
        start = end


def _rate(old: MetricSample, new: MetricSample, *names: str) -> float | None:
    elapsed_s = time_of(new) - time_of(old)
    for name in names:
        if name in old.series and name in new.series and elapsed_s > 0:
            grown = new.series[name] - old.series[name]
            return None if grown < 0 or has_restarted(old, new) else grown / elapsed_s
    return None
