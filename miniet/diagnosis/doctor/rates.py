"""Write rates, from a member's totals and from its samples."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence

from miniet.diagnosis.evidence.metrics import MetricSample
from miniet.diagnosis.evidence.series import has_restarted, time_of
from miniet.memory.predict.raft_log import RESTART_S, WriteRate

BURST_FACTOR = 2
"""The write rate to expect, as a multiple of the mean rate since startup. That mean is
too low because it includes quiet periods."""
_RECENT_S = 300
_RECENT_S_MIN = 2
"""The shortest period over which a rate is computed. Reading a server once takes two
scrapes, but they are too close together to show its usual rate."""
_APPLIED = "etcd_server_proposals_applied_total"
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
