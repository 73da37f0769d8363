"""Turns a server, its host and its files into facts about one member.

    evidence = collect("localhost:2379")
    evidence = collect("metrics.txt", "heap.pb.gz", "etcd.log")

Each source becomes a partial `Evidence` (see `model`). `members` decides which parts
belong together, `merge` combines them, and `derived` fills in the `Capture`.

    live    a running server: etcd_server, etcd_process, host, health, key_pages
    files   folders, archives and stdin; kinds are detected by content
              stored      data directories and snapshots
              documents   scrapes, heap_profiles, logs, manifests, status
    series  metrics over time: prometheus, query_range, recorder, recording

A real etcd does not count its own structures. `etcd_counts` derives the counts, exactly
where it can; `Capture.estimated` and `Capture.unseen` name the rest.

Collection only reads. Evidence holds key names and client addresses, but no values or
credentials. Only databases and WALs need Unix-only modules, which are imported on use.
"""

from miniet.evidence.capture import read_capture, set_tracing
from miniet.evidence.errors import EvidenceError
from miniet.evidence.model import Evidence
from miniet.evidence.prometheus import Prometheus
from miniet.evidence.sources import collect, collect_members

__all__ = [
    "Evidence",
    "EvidenceError",
    "Prometheus",
    "collect",
    "collect_members",
    "read_capture",
    "set_tracing",
]
