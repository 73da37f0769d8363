"""Evidence of made-up etcd members, read from a scrape as the doctor would."""

from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence import collect
from miniet.diagnosis.evidence.model import (
    History,
    LogDigest,
    LogEvent,
    ProcessFacts,
    Setting,
    WalFacts,
    WalWrites,
)
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.memory.predict.raft_log import CATCH_UP, SNAPSHOT_COUNT
from miniet.probe.flags import Form
from miniet.probe.heap_profile import HeapProfile, HeapStack
from miniet.releases import CATCHUP_ENTRIES, release_of
from miniet.report import text

MVCC = "etcd_debugging_mvcc_"
STARTED_S = 1_740_000_000
METRICS = {
    "keys": (f"{MVCC}keys_total", 1000),
    "puts": ("etcd_mvcc_put_total", 1000),
    "put_bytes": (f"{MVCC}total_put_size_in_bytes", MIB),
    "compacted": (f"{MVCC}compact_revision", 0),
    "compactions": (f"{MVCC}index_compaction_pause_duration_milliseconds_count", 0),
    "dropped": (f"{MVCC}db_compaction_keys_total", 0),
    "watchers": (f"{MVCC}watcher_total", 10),
    "streams": (f"{MVCC}watch_stream_total", 10),
    "slow": (f"{MVCC}slow_watcher_total", 0),
    "pending": (f"{MVCC}pending_events_total", 0),
    "events": (f"{MVCC}events_total", 0),
    "granted": ("etcd_debugging_lease_granted_total", 0),
    "revoked": ("etcd_debugging_lease_revoked_total", 0),
    "v2_writes": ('etcd_debugging_store_writes_total{action="set"}', 3),
    "snapshots": ("etcd_debugging_snap_save_total_duration_seconds_count", 0),
    "defrags": ("etcd_disk_backend_defrag_duration_seconds_count", 0),
    "wal": ("etcd_disk_wal_write_bytes_total", MIB),
    "received": ("etcd_network_client_grpc_received_bytes_total", MIB),
    "sent": ("etcd_network_client_grpc_sent_bytes_total", MIB),
    "ranges": ('grpc_server_started_total{grpc_method="Range"}', 100),
    "logins": ('grpc_server_started_total{grpc_method="Authenticate"}', 0),
    "watch_calls": ('grpc_server_started_total{grpc_method="Watch"}', 0),
    "handled": ('grpc_server_handled_total{grpc_method="Range"}', 100),
    "backups": ('grpc_server_started_total{grpc_method="Snapshot"}', 0),
    "txns": ('grpc_server_started_total{grpc_method="Txn"}', 0),
    "deletes": ('grpc_server_started_total{grpc_method="DeleteRange"}', 0),
    "sends": ('etcd_network_snapshot_send_success{To="ab"}', 0),
    "responses": ('grpc_server_msg_sent_total{grpc_method="Watch"}', 10),
    "files": ("process_open_fds", 30),
    "goroutines": ("go_goroutines", 200),
    "stacks": ("go_memstats_stack_inuse_bytes", MIB),
}
"""Each keyword of `scraped`: its series, and its value in a healthy member."""


def scraped(version="3.6.14", *, live=8, freed=0, released=0, db=2, rss=None, **values):
    """Return the evidence of one scrape. The named sizes are in MiB."""
    values.setdefault("handled", values.get("ranges", 100))
    series = {name: values.pop(key, usual) for key, (name, usual) in METRICS.items()}
    puts = series["etcd_mvcc_put_total"]
    revision = values.pop("revision", puts + 1)
    entries = values.pop("entries", revision - 1)
    if uptime_s := values.pop("uptime_s", 0):
        series["process_start_time_seconds"] = STARTED_S
        series["go_memstats_last_gc_time_seconds"] = STARTED_S + uptime_s
    for peer in range(values.pop("peers", 0)):
        series[f'etcd_network_active_peers{{Remote="{peer}"}}'] = 1
    more = values.pop("series", {})
    if version:
        series[f'etcd_server_version{{server_version="{version}"}}'] = 1
    assert not values
    heap = 1.5 * live
    stacks = series["go_memstats_stack_inuse_bytes"] / MIB
    sizes = {
        "process_resident_memory_bytes": rss
        or 27 + 1.04 * (heap + freed) + stacks + db,
        "go_memstats_heap_alloc_bytes": heap,
        "go_memstats_heap_inuse_bytes": heap,
        "go_memstats_heap_idle_bytes": freed + released,
        "go_memstats_heap_released_bytes": released,
        "go_memstats_next_gc_bytes": 2 * live + stacks,
        "etcd_mvcc_db_total_size_in_bytes": db,
        "etcd_mvcc_db_total_size_in_use_in_bytes": db,
    }
    series |= {name: round(mib * MIB) for name, mib in sizes.items()} | {
        "etcd_server_has_leader": 1,
        "etcd_server_proposals_applied_total": entries,
        "etcd_server_proposals_committed_total": entries,
        f"{MVCC}current_revision": revision,
    }
    series |= more
    return read("".join(f"{name} {value}\n" for name, value in series.items()))


def read(content):
    with TemporaryDirectory() as folder:
        path = Path(folder, "evidence.txt")
        path.write_text(content)
        return collect(str(path))


def on_host(evidence, **process):
    """Add what only the member's host shows: its process, and its WAL.

    The data is on a disk. Unless `evidence` has a WAL, it gets one with entries of the
    mean size since startup.
    """
    facts = Facts(evidence)
    count = min(facts.applied_count, facts.counts.raft_entry_count)
    share = count / max(1, facts.applied_count)
    writes = round(share * facts.write_count_min)
    each = facts.mean_write_bytes
    size = max(writes * each, min(count * facts.mean_entry_bytes, facts.written_bytes))
    wal = WalFacts(
        first_index=1,
        entry_count=count,
        size_bytes=size,
        entry_bytes_max=each,
        chunk_entry_count=max(1, count),
        chunk_bytes=[size],
        writes=WalWrites(
            count=writes, size_bytes=writes * each, conditional_count=0, recent_bytes=()
        ),
    )
    process = ProcessFacts(pid=1, **{"tmpfs_bytes": 0} | process)
    return replace(evidence, process=process, wal=evidence.wal or wal)


def recorded(evidence, idle_s=0, count=20):
    """Add earlier samples. After `idle_s`, the writes came at a steady rate."""
    last = evidence.metrics[-1]
    uptime_s = last.get("go_memstats_last_gc_time_seconds") - STARTED_S
    growing = [name for name in last.series if "_put_" in name or "_db_total" in name]
    samples = [
        replace(
            last,
            time_s=STARTED_S + idle_s + (uptime_s - idle_s) * n / count,
            series={
                **{name: v for name, v in last.series.items() if "alarm" not in name},
                **{name: last.series[name] * n / count for name in growing},
            },
        )
        for n in range(count)
    ]
    samples.append(replace(last, time_s=STARTED_S + uptime_s))
    return replace(evidence, metrics=tuple(samples), history=History())


def configured(evidence, flags):
    """Add flags, as a manifest would."""
    settings = {name: Setting(value, Form.FLAG) for name, value in flags.items()}
    configuration = replace(evidence.configuration, settings=settings)
    return replace(evidence, configuration=configuration)


def with_default_flags(evidence):
    """Add the raft log flags, as the startup log of an untuned member would."""
    flags = {
        SNAPSHOT_COUNT: str(release_of(evidence.capture.profile).snapshot_count),
        CATCH_UP: str(CATCHUP_ENTRIES),
    }
    return configured(evidence, flags)


def logged(evidence, *, requests=(), **times):
    """Add a log with groups of requests, and events at seconds since startup."""
    events = [LogEvent(kind=kind, time_s=STARTED_S + at) for kind, at in times.items()]
    return replace(evidence, log=LogDigest(requests=requests, events=events))


def page(evidence, **options):
    """Return the doctor's text report on one line."""
    diagnosis = miniet.diagnose(evidence)
    written = text.write(doctor_page(evidence.capture, diagnosis, **options))
    return " ".join(written.split())


def profiled(evidence, mib, *frames, count=1_000_000):
    """Add a heap profile with one stack."""
    stack = HeapStack(frames=frames, in_use_bytes=mib * MIB, in_use_count=count)
    return replace(evidence, heap=HeapProfile(stacks=[stack]))


def causes(evidence):
    return [(f.kind, f.confidence) for f in miniet.diagnose(evidence).findings]


def first(evidence):
    return miniet.diagnose(evidence).findings[0]
