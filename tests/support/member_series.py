"""Simulated metrics of an etcd 3.5 member, for periods too long to run."""

import random
from dataclasses import dataclass

from miniet.common.units import MIB
from miniet.probe.metrics import MetricSample

START_S = 1_741_000_000
HOUR, DAY = 3600, 86400
WATCHER_BYTES = 500
_SNAPSHOT_COUNT, _CATCH_UP = 100_000, 5000
_DRIFT = 37_000
"""An index offset: on an old cluster, snapshots are not at multiples of the count."""
_RANGE = '{grpc_method="Range"}'


@dataclass
class Load:
    """The load on the member during one sampling interval."""

    writes_per_s: int = 20
    value_bytes: int = 1200
    watchers: int = 300
    listed_bytes: int = 0
    hidden_bytes: int = 0
    """Live heap that no metric explains."""
    database_bytes: int = 80 * MIB
    defragments: bool = False
    restarts: bool = False
    is_scraped: bool = True


def list_burst(at_s, step_s, *, restarts=True):
    """Return a load function whose Range responses grow for 3 steps, up to `at_s`."""

    def load(now_s):
        steps = (now_s - at_s) // step_s
        listed = (steps + 3) * 200 * MIB if -3 < steps <= 0 else 0
        return Load(listed_bytes=listed, restarts=restarts and steps == 1)

    return load


def simulate(duration_s, step_s, load_at=lambda _: Load(), member=1):
    """Yield samples; `load_at` receives the seconds since `START_S`."""
    rng = random.Random(member)
    index, log, started_s = 5 * _SNAPSHOT_COUNT, 0, START_S - step_s
    puts = written = sent = calls = snapshots = defrags = mapped = 0
    for now_s in range(0, duration_s + 1, step_s):
        load = load_at(now_s)
        if load.restarts:
            started_s = START_S + now_s - step_s // 2
            puts = written = sent = calls = snapshots = defrags = mapped = 0
        count = round(load.writes_per_s * step_s * rng.uniform(0.7, 1.3))
        index, puts, calls = index + count, puts + count, calls + count
        defrags += load.defragments
        written += count * load.value_bytes
        sent += count * 3000 + load.listed_bytes
        log += count * (load.value_bytes + 100)
        if index % _SNAPSHOT_COUNT < count:
            log = (_CATCH_UP + index % _SNAPSHOT_COUNT) * (load.value_bytes + 100)
            snapshots += 1
        live = 15 * MIB + log + WATCHER_BYTES * load.watchers + load.hidden_bytes
        live += load.listed_bytes
        used, held = (round(live * rng.uniform(*r)) for r in ((1, 1.8), (1.8, 2.1)))
        mapped = max(mapped, held)
        series = {
            "process_resident_memory_bytes": held + 25 * MIB + load.database_bytes,
            "process_start_time_seconds": started_s,
            "process_open_fds": 120,
            'go_info{version="go1.22.9"}': 1,
            "go_memstats_heap_alloc_bytes": used,
            "go_memstats_heap_inuse_bytes": used,
            "go_memstats_heap_idle_bytes": mapped - used,
            "go_memstats_heap_released_bytes": mapped - held,
            "go_memstats_stack_inuse_bytes": 2 * MIB,
            "go_memstats_next_gc_bytes": 2 * live,
            "go_memstats_last_gc_time_seconds": START_S + now_s,
            f'etcd_server_id{{server_id="{member:x}"}}': 1,
            'etcd_server_version{server_version="3.5.21"}': 1,
            "etcd_server_has_leader": 1,
            "etcd_server_quota_backend_bytes": 2048 * MIB,
            "etcd_server_proposals_applied_total": index + _DRIFT,
            "etcd_mvcc_put_total": puts,
            "etcd_mvcc_db_total_size_in_bytes": load.database_bytes,
            "etcd_mvcc_db_total_size_in_use_in_bytes": load.database_bytes - 9 * MIB,
            "etcd_debugging_mvcc_total_put_size_in_bytes": written,
            "etcd_debugging_mvcc_keys_total": 20_000,
            "etcd_debugging_mvcc_current_revision": index,
            "etcd_debugging_mvcc_compact_revision": index - index % 6000,
            "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds_count": (
                puts // 6000
            ),
            "etcd_debugging_mvcc_watcher_total": load.watchers,
            "etcd_debugging_mvcc_watch_stream_total": 100,
            "etcd_debugging_snap_save_total_duration_seconds_count": snapshots,
            "etcd_disk_backend_defrag_duration_seconds_count": defrags,
            "etcd_network_client_grpc_sent_bytes_total": sent,
            f"grpc_server_started_total{_RANGE}": calls,
            f"grpc_server_handled_total{_RANGE}": calls,
        }
        if load.is_scraped:
            yield MetricSample(series=series, time_s=START_S + now_s)
