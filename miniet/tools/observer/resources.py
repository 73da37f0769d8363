"""Estimates and checks the disk space and memory that an observer needs.

The observer often shares a host with an etcd member, so it leaves a reserve unused.
"""

import shutil

from miniet.common.units import MIB, size
from miniet.memory.available import available_memory_bytes
from miniet.tools.observer.entry import parent_directory
from miniet.tools.observer.errors import ObserveError

DISK_RESERVE_BYTES = 512 * MIB
MEMORY_RESERVE_BYTES = 128 * MIB

_WAL_BYTES = 128 * MIB
"""The WAL's two preallocated segments."""
_BASE_MEMORY_BYTES = 128 * MIB
_KEY_BYTES = 400
"""Memory per index entry, with a Kubernetes-sized key and a few revisions."""


def disk_needed(database_bytes: int, in_use_bytes: int) -> int:
    """Estimate the peak: the leader's bbolt file and its conversion to LMDB.

    LMDB stores a value of half a page in a whole page, so the data can double.
    """
    return database_bytes + 2 * (in_use_bytes or database_bytes) + _WAL_BYTES


def memory_needed(key_count: int) -> int:
    """Estimate the memory without the raft log, whose size the API does not report."""
    return _BASE_MEMORY_BYTES + _KEY_BYTES * key_count


def check_resources(disk_bytes: int = 0, memory_bytes: int = 0) -> None:
    """Check that these amounts are available in addition to the reserves.

    Raises:
        ObserveError: there is not enough disk space or memory.
    """
    directory = parent_directory()
    free = shutil.disk_usage(directory).free
    if free < (needed := disk_bytes + DISK_RESERVE_BYTES):
        raise ObserveError(
            f"not enough disk space: {directory} has {size(free)} free and the "
            f"observer needs {size(needed)}, including a reserve; set TMPDIR to a "
            "larger disk, or use miniet doctor, which copies nothing"
        )
    available = available_memory_bytes()
    needed = memory_bytes + MEMORY_RESERVE_BYTES
    if available is not None and available < needed:
        raise ObserveError(
            f"not enough memory: {size(available)} is available and the observer needs "
            f"{size(needed)}, including a reserve; run it on a larger machine, or use "
            "miniet doctor, which copies nothing"
        )
