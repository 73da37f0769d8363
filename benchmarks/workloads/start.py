"""The time from startup to the first acknowledged put.

For a separate process, timing begins when the server is launched on an empty data
directory. The client is already running, and tries to connect every millisecond.

For the embedded server, timing begins at `miniet.Server()`. All modules are already
imported, and nothing is stored on disk.
"""

import time
from pathlib import Path

from workloads.servers import first_put, running

import miniet

TARGETS = ("miniet", "etcd")


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    started_s = time.perf_counter()
    with running(target, directory) as server:
        first_put(server.endpoint)
        figures = {
            "process_to_first_put_ms": (time.perf_counter() - started_s) * 1000,
            "cpu_ms": server.cpu_s() * 1000,
            "resident_mib": server.resident_bytes() / 2**20,
        }
    if target == "miniet":
        started_s = time.perf_counter()
        with miniet.Server() as member:
            first_put(member.endpoint)
            figures["in_process_to_first_put_ms"] = (
                time.perf_counter() - started_s
            ) * 1000
    return figures
