"""Metrics over time: which ones are kept, restarts, gaps, thinning and joining."""

import math
import re
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median_low

from miniet.diagnosis.evidence.model import Evidence, Gap, History, Identity, Kind
from miniet.probe.metrics import START_JITTER_S, STARTED, MetricSample, series_name

RESIDENT = "process_resident_memory_bytes"
DATABASE = {
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_debugging_mvcc_db_total_size_in_bytes",
}
HANDLED = "grpc_server_handled_total"
"""This metric has a series for each gRPC method and error code. Nearly all are zero, so
only the nonzero ones are read."""
TIME_S_MAX = 1e10
ALARMS = "etcd_debugging_server_alarms"
"""The alarm metric, from etcd 3.6 on. etcd sets it only when it applies an alarm's raft
entry, so after a restart the metric may miss an alarm that is still active."""
# etcd does not export the following series. miniet derives them from etcd's container,
# or from etcd's Status response.
LIMIT = "miniet_memory_limit_bytes"
OOM_KILLS = "miniet_oom_kills_total"
AFTER_OOM_KILL = "miniet_after_oom_kill"
ALARM = "miniet_alarm"
"""Has one series for each active alarm, or a single 0 if the Status listed none."""
WORKING_SET = "miniet_container_working_set_bytes"
USAGE = "miniet_container_usage_bytes"
CONTAINER_RSS = "miniet_container_rss_bytes"


def _family(prefix: str, names: str) -> list[str]:
    return [f"{prefix}_{name}" for name in names.split()]


METRICS = (
    RESIDENT,
    STARTED,
    ALARMS,
    *_family("process", "open_fds cpu_seconds_total"),
    *_family(
        "go",
        "info goroutines gc_gogc_percent gc_gomemlimit_bytes gc_duration_seconds_count",
    ),
    *_family(
        "go_memstats",
        "heap_alloc_bytes heap_inuse_bytes heap_idle_bytes heap_released_bytes "
        "stack_inuse_bytes next_gc_bytes last_gc_time_seconds alloc_bytes_total "
        "gc_sys_bytes mspan_sys_bytes buck_hash_sys_bytes other_sys_bytes heap_objects",
    ),
    *_family(
        "etcd_server",
        "id version has_leader is_leader is_learner quota_backend_bytes "
        "proposals_applied_total proposals_committed_total proposals_pending "
        "apply_duration_seconds_count leader_changes_seen_total",
    ),
    *_family(
        "etcd_mvcc",
        "put_total delete_total range_total txn_total db_total_size_in_bytes "
        "db_total_size_in_use_in_bytes",
    ),
    *_family(
        "etcd_debugging_mvcc",
        "put_total delete_total db_total_size_in_bytes total_put_size_in_bytes "
        "keys_total current_revision compact_revision db_compaction_keys_total "
        "watcher_total watch_stream_total slow_watcher_total events_total "
        "pending_events_total index_compaction_pause_duration_milliseconds_count "
        "db_compaction_last",
    ),
    *_family(
        "etcd_debugging",
        "lease_granted_total lease_revoked_total store_writes_total "
        "snap_save_total_duration_seconds_count",
    ),
    *_family(
        "etcd_disk",
        "wal_write_bytes_total backend_commit_duration_seconds_count "
        "backend_defrag_duration_seconds_count defrag_inflight "
        "wal_fsync_duration_seconds_count",
    ),
    *_family(
        "etcd_network",
        "client_grpc_received_bytes_total client_grpc_sent_bytes_total active_peers "
        "peer_received_bytes_total peer_sent_bytes_total disconnected_peers_total "
        "snapshot_send_inflights_total snapshot_send_success",
    ),
    "etcd_snap_db_fsync_duration_seconds_count",
    "kubernetes_build_info",
)
"""The metrics that the doctor reads. It also reads the gRPC metrics in `CALL_METRICS`,
but only for the gRPC methods in `METHODS`."""
CALL_METRICS = _family(
    "grpc_server", "started_total handled_total msg_sent_total msg_received_total"
)
METHODS = (
    "Range", "RangeStream", "Put", "Txn", "Watch", "Snapshot", "Authenticate",
    "LeaseKeepAlive", "DeleteRange", "Lock", "Campaign", "Observe",
)  # fmt: skip
KEPT = frozenset((*METRICS, *CALL_METRICS))
_KEPT_LABELS = {
    "grpc_method", "grpc_code", "server_id", "server_version", "op", "success", "To",
    "alarm_type",
}  # fmt: skip
_COUNTERS = (
    "process_cpu_seconds_total",
    "go_memstats_alloc_bytes_total",
    "etcd_mvcc_put_total",
    "etcd_network_client_grpc_sent_bytes_total",
)
GAP_STEPS = 2.5
"""Samples more than this many sampling intervals apart have a gap between them."""


def kept_name(name: str, labels: Mapping[str, str]) -> str | None:
    """Return the series name under which a value is stored; None to drop the value.

    The name omits the labels that the doctor does not use. Callers add up the values
    that get the same name.
    """
    if name not in KEPT or labels.get("grpc_method", METHODS[0]) not in METHODS:
        return None
    kept = {"version"} if name == "go_info" else _KEPT_LABELS
    return series_name(name, {key: labels[key] for key in kept & labels.keys()})


def time_of(sample: MetricSample) -> float:
    """Return a sample's Unix time in seconds; 0 if it has none."""
    return sample.time_s or 0.0


def has_restarted(old: MetricSample, new: MetricSample) -> bool:
    """Detect a restart by the start time or, without it, by a counter reset."""
    a, b = old.series, new.series
    if STARTED in a and STARTED in b:
        if a[STARTED] == b[STARTED]:
            return False
        # A clock adjustment also moves the reported start time. So count a later start
        # time as a restart only if it falls after `old` was scraped.
        has_moved = b[STARTED] - a[STARTED] > START_JITTER_S
        if has_moved and b[STARTED] > time_of(old) - START_JITTER_S:
            return True
    return any(after < before for before, after in _counters(old, new))


def _counters(old: MetricSample, new: MetricSample) -> list[tuple[float, float]]:
    a, b = old.series, new.series
    return [(a[name], b[name]) for name in _COUNTERS if name in a and name in b]


def _is_same_process(one: MetricSample, other: MetricSample) -> bool:
    """Return whether two samples that are close in time are from the same process.

    The process start times must match. If a sample has no start time, each counter must
    instead differ by at most a factor of 2 between the samples.
    """
    a, b = one.series, other.series
    if STARTED in a and STARTED in b:
        return abs(a[STARTED] - b[STARTED]) <= START_JITTER_S
    return all(max(pair) <= 2 * min(pair) for pair in _counters(one, other))


def step_of(samples: Sequence[MetricSample]) -> float:
    """Return the median interval between samples in seconds; 0 for a single sample."""
    return median_low([b - a for a, b in pairwise(map(time_of, samples))] or [0])


def gaps_in(samples: Sequence[MetricSample], most_s: float = 0) -> tuple[Gap, ...]:
    """Find gaps longer than `most_s` seconds; by default, `GAP_STEPS` intervals."""
    most_s = most_s or GAP_STEPS * step_of(samples)
    times = pairwise(map(time_of, samples))
    return tuple(Gap(a, b) for a, b in times if b - a > most_s)


def gaps_between(sources: Sequence[Sequence[MetricSample]]) -> list[Gap]:
    """Find the periods between the end of one source and the start of the next."""
    most_s, gaps, end_s = GAP_STEPS * max(map(step_of, sources), default=0), [], 0.0
    for first_s, last_s in sorted((time_of(s[0]), time_of(s[-1])) for s in sources):
        if end_s and first_s - end_s > most_s:
            gaps.append(Gap(end_s, first_s))
        end_s = max(end_s, last_s)
    return gaps


def thin(times: Sequence[float], sizes: Sequence[float], count: int) -> set[int]:
    """Choose the indexes of at most `count` samples to keep.

    The time span is split into equal periods. The first and last samples are kept, and
    those with the lowest and highest size in each period.
    """
    if len(times) <= count:
        return set(range(len(times)))
    chosen, periods = {0, len(times) - 1}, max(1, count // 2 - 1)
    width = (times[-1] - times[0]) / periods
    starts = [bisect_left(times, times[0] + n * width) for n in range(periods)]
    for start, end in pairwise([*starts, len(times)]):
        if inside := range(start, end):
            chosen |= {pick(inside, key=sizes.__getitem__) for pick in (min, max)}
    return chosen


def join(exports: Sequence[Sequence[MetricSample]]) -> list[MetricSample]:
    """Merge one member's exports, which may cover different periods or metrics."""
    ranked = sorted(exports, key=lambda samples: RESIDENT not in samples[-1].series)
    if len(ranked) < 2:
        return sorted((each for samples in ranked for each in samples), key=time_of)
    timed = [samples for samples in ranked if RESIDENT in samples[-1].series]
    joined = _interleaved(timed or ranked[:1])
    for samples in ranked:
        step_s = step_of(samples)
        joined = [_filled(each, samples, step_s) for each in joined]
    return joined


def _interleaved(sources: Sequence[Sequence[MetricSample]]) -> list[MetricSample]:
    """Merge sources by timestamp, dropping samples whose data is out of order.

    A timestamp can be later than its data, because Prometheus' `query_range` repeats
    the latest scrape at each step. Such a sample can sort after a fresher sample from
    another source.
    """
    by_time: dict[float, tuple[int, MetricSample]] = {}
    for source, samples in enumerate(sources):
        for sample in samples:
            by_time.setdefault(time_of(sample), (source, sample))
    kept: list[MetricSample] = []
    last_source = 0
    for source, sample in (by_time[time_s] for time_s in sorted(by_time)):
        if not kept or source == last_source or not _is_older(sample, kept[-1]):
            kept.append(sample)
            last_source = source
    return kept


def _is_older(sample: MetricSample, other: MetricSample) -> bool:
    """Return whether `sample` was scraped before `other`, ignoring their timestamps.

    It compares their counters or, across a restart, their process start times.
    """
    if _is_same_process(sample, other):
        return any(own < theirs for own, theirs in _counters(sample, other))
    return sample.series.get(STARTED, math.inf) < other.series.get(STARTED, 0)


def _filled(
    sample: MetricSample, others: Sequence[MetricSample], step_s: float
) -> MetricSample:
    """Fill in the metrics that `sample` lacks from the nearest sample in `others`."""
    now = time_of(sample)
    index = bisect_left(others, now, key=time_of)
    around = others[max(0, index - 1) : index + 1]
    near = min(around, key=lambda each: abs(time_of(each) - now))
    is_near = abs(time_of(near) - now) <= step_s / 2
    if near is not sample and is_near and _is_same_process(near, sample):
        return replace(sample, series={**near.series, **sample.series})
    return sample


def is_of_member(sample: MetricSample) -> bool:
    """Return False for a non-member that links etcd's server code, such as a proxy.

    Such a program exports the same metrics, but has no member ID and no database.
    """
    return bool(sample.get("etcd_server_id")) or sample.get(*DATABASE) != 0


def member_id_of(label: str) -> int | None:
    """Parse the label `server_id`; None if it is invalid."""
    return int(label, 16) if re.fullmatch("[0-9a-f]{1,16}", label) else None


def identity_of(sample: MetricSample, instance: str = "") -> Identity:
    """Return the member that a sample describes."""
    return Identity(
        member_id=member_id_of(sample.label("etcd_server_id", "server_id")),
        version=sample.label("etcd_server_version", "server_version"),
        instance=instance,
    )


def series_part(
    name: str, samples: Sequence[MetricSample], history: History, instance: str = ""
) -> Evidence:
    """Wrap one member's metric samples as `Evidence`; there must be at least one."""
    part = Evidence.part(Kind.METRICS, name, samples[-1].time_s)
    limit = int(samples[-1].series.get(LIMIT, 0)) or None
    configuration = part.configuration
    for detail in history.details[-1:]:
        part = replace(part, context=detail.context)
        configuration = detail.configuration
    return replace(
        part,
        identity=identity_of(samples[-1], instance),
        metrics=tuple(samples),
        history=history,
        configuration=replace(configuration, memory_limit_bytes=limit),
    )
