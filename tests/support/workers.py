"""The number of pytest workers that this process has CPUs and memory for."""

import math
import os
from contextlib import suppress
from pathlib import Path, PurePosixPath

from miniet.memory.available import available_memory_bytes

WORKER_BYTES = 512 * 2**20
"""A worker takes over 300 MiB, and starts servers."""
MYPY_BYTES = 500 * 2**20
"""`make test` runs mypy beside the workers."""


def worker_count(root=Path("/")):
    if hasattr(os, "sched_getaffinity"):
        cpus = len(os.sched_getaffinity(0))
    else:
        cpus = os.cpu_count() or 1
    # One more than CPUs, because many tests wait for a server.
    count = min([cpus, *_cpu_quotas(root)]) + 1
    if (memory_bytes := available_memory_bytes(root)) is not None:
        count = min(count, (memory_bytes - MYPY_BYTES) // WORKER_BYTES)
    return max(1, count)


def _cpu_quotas(root):
    """Yield the CPU quota of this process's cgroup and of each ancestor."""
    groups = root / "proc/self/cgroup"
    for line in groups.read_text().splitlines() if groups.exists() else ():
        _, controllers, path = line.split(":", 2)
        names = (
            ["cpu.cfs_quota_us", "cpu.cfs_period_us"] if controllers else ["cpu.max"]
        )
        own = PurePosixPath(path.lstrip("/"))
        for group in (own, *own.parents):
            folder = root / "sys/fs/cgroup" / controllers / group
            # Not the CPU controller, or no quota (`max`).
            with suppress(OSError, ValueError):
                text = " ".join((folder / name).read_text() for name in names)
                quota, period = map(int, text.split())
                if quota > 0:
                    yield math.ceil(quota / period)
