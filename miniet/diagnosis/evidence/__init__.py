"""Turns a server, its host and its files into facts about one member.

    evidence = collect("localhost:2379")
    evidence = collect("metrics.txt", "heap.pb.gz", "etcd.log")

Each source becomes a partial `Evidence` (see `model`). `members` decides which parts
belong together, `merge` combines them, and `derived` fills in the `Capture`.

    endpoint  a running server, read with `miniet.probe`
    node      its process and cgroup
    disk      files, folders, archives and data directories
    formats   saved scrapes, manifests and status tables
    logfiles  logs
    profiles  Go heap profiles
    history   metrics over time: Prometheus and recordings

Collection is read-only. Evidence holds key names and client addresses, but no values or
credentials. Only databases and WALs need Unix-only modules, which are imported on use.
"""

from miniet.diagnosis.evidence.errors import EvidenceError
from miniet.diagnosis.evidence.history.prometheus import Prometheus
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.evidence.sources import collect, collect_members
from miniet.probe.capture import read_capture, set_tracing

__all__ = [
    "Evidence",
    "EvidenceError",
    "Prometheus",
    "collect",
    "collect_members",
    "read_capture",
    "set_tracing",
]
