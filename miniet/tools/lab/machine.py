"""Describe the machine, and check that an experiment has enough memory and disk."""

import os
import platform
import shutil
import tempfile
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from miniet.memory.available import available_memory_bytes, meminfo_bytes
from miniet.memory.predict.planned_member import pair_bytes
from miniet.tools.lab.errors import LabError

GIB = 1 << 30
_KEY_BYTES_MAX = 256
_COPY_FACTOR, _SPARE_BYTES = 1.5, 16 << 20
"""Room for the pages that commits copy, and for the smallest workload of a scenario."""
_CPUINFO = Path("/proc/cpuinfo")


@dataclass(frozen=True, slots=True)
class Need:
    """The memory and disk that a scenario needs at its peak, for server and lab."""

    memory_bytes: int
    """Resident memory without the backend's pages, which the kernel can reclaim."""
    disk_bytes: int
    """WAL and backend, with the second copy that a defragmentation makes."""
    backend_bytes: int = 0
    """The most that the workload adds to the backend of a running server."""

    def times(self, members: int) -> Need:
        """Return the total need of `members` members, which all hold the same data."""
        return replace(
            self,
            memory_bytes=members * self.memory_bytes,
            disk_bytes=members * self.disk_bytes,
        )

    def check(self) -> None:
        """Check that this machine has enough memory and disk.

        Raises:
            LabError: too little memory is available, or too little disk is free.
        """
        available = available_memory_bytes()
        if available is not None and available < self.memory_bytes:
            raise LabError(
                f"the experiment needs {_gib(self.memory_bytes)} of memory and "
                f"{_gib(available)} is available; pass a smaller --scale"
            )
        folder = tempfile.gettempdir()
        free = shutil.disk_usage(folder).free
        if free < self.disk_bytes:
            raise LabError(
                f"the experiment needs {_gib(self.disk_bytes)} of disk and {folder} "
                f"has {_gib(free)} free; pass a smaller --scale or set TMPDIR to a "
                "larger disk"
            )

    def __str__(self) -> str:
        return f"{_gib(self.memory_bytes)} of memory, {_gib(self.disk_bytes)} of disk"


def stored_bytes(revisions: float, value_bytes: int) -> int:
    """Return an upper bound on the backend's growth from that many revisions."""
    pages = revisions * pair_bytes(_KEY_BYTES_MAX + value_bytes)
    return round(_COPY_FACTOR * pages) + _SPARE_BYTES


def describe() -> str:
    """Return a line with system, processor, memory and Python version."""
    parts = [platform.system(), platform.release(), _processor()]
    if count := os.cpu_count():
        parts.append(f"{count} CPUs")
    with suppress(OSError, KeyError):
        parts.append(f"{meminfo_bytes('MemTotal') / GIB:.0f} GiB")
    parts.append(f"{platform.python_implementation()} {platform.python_version()}")
    return ", ".join(part for part in parts if part)


def _processor() -> str:
    try:
        lines = _CPUINFO.read_text().splitlines()
    except OSError:
        return platform.machine()
    names = (line.partition(":")[2] for line in lines if line.startswith("model name"))
    return next(names, platform.machine()).strip()


def _gib(size: int) -> str:
    return f"{size / GIB:.1f} GiB"
