"""Captures a real etcd from outside: Status, status pages, process and files.

Only the Status RPC is required. If another source is missing, the capture names the
counts that are unknown.
"""

import time

from miniet.client.etcd import EtcdClient
from miniet.diagnosis.evidence.endpoint.etcd_counts import count
from miniet.diagnosis.evidence.endpoint.etcd_server import EtcdServer
from miniet.diagnosis.evidence.endpoint.go_heap import read_heap
from miniet.diagnosis.evidence.endpoint.health import read_health
from miniet.memory.capture import Capture
from miniet.memory.go_memory import GoMemory
from miniet.memory.process import ProcessMemory, read_process, reset_peak


def read_etcd(
    client: EtcdClient,
    *,
    pid: int | None,
    label: str,
    collect: bool,
    new_peak: bool,
    samples: bool,
) -> Capture:
    """Capture a real etcd; arguments and errors as for `read_capture`."""
    server = EtcdServer.open(client, pid)
    go = read_heap(server, collect=collect)
    capture = capture_etcd(server, go, label=label, samples=samples)
    if new_peak and server.process is not None:
        reset_peak(server.process.pid)
    return capture


def capture_etcd(
    server: EtcdServer,
    go: GoMemory | None,
    *,
    label: str = "",
    samples: bool = True,
    is_bounded: bool = False,
) -> Capture:
    """Capture a server, given its heap statistics `go`.

    Read `go` immediately before this call. Reading it can force a GC, which frees pages
    and so changes the RSS that is measured here.
    """
    memory = _memory(server)
    health = read_health(server.client, server.status, server.metrics.sample)
    peer_count = max(len(health.members) - 1, 0)
    seen = count(
        server, go, peer_count=peer_count, samples=samples, is_bounded=is_bounded
    )
    return Capture(
        label=label,
        time_s=time.time(),
        product=f"etcd {server.status.version}",
        profile=server.release.name,
        flags=server.flags,
        counts=seen.counts,
        unseen=seen.unseen,
        estimated=seen.estimated,
        process=memory,
        go=go,
        health=health,
    )


def _memory(server: EtcdServer) -> ProcessMemory | None:
    if server.process is not None:
        try:
            return read_process(server.process.pid, server.process.backend_path)
        except OSError:
            pass  # the process has ended, or this system does not show its memory
    resident = server.metrics.get("process_resident_memory_bytes")
    return None if resident is None else ProcessMemory(resident_bytes=resident)
