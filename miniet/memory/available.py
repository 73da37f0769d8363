"""How much more memory this process can allocate without an OOM kill."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

_CGROUP_FILES = {
    "": ("memory.max", "memory.current", ""),
    "memory": ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
}
"""For each cgroup controller ("" in cgroup v2): the file with the memory limit, the
file with the usage, and the prefix of the field names in `memory.stat`."""


def available_memory_bytes(root: Path = Path("/")) -> int | None:
    """Return the bytes that this process can still allocate; None if unknown.

    This is the smallest headroom among the host and the cgroups of the process.

    Args:
        root: the directory that contains `proc` and `sys`.
    """
    found = []
    with suppress(OSError, KeyError, ValueError):
        found.append(meminfo_bytes("MemAvailable", root))
        found += _cgroup_headroom(root)
    return min(found, default=None)


def meminfo_bytes(name: str, root: Path = Path("/")) -> int:
    """Return a size from `/proc/meminfo`, or raise `OSError` or `KeyError`."""
    return _table(root / "proc/meminfo")[f"{name}:"] * 1024


def _cgroup_headroom(root: Path) -> Iterator[int]:
    for line in (root / "proc/self/cgroup").read_text().splitlines():
        _, controller, path = line.split(":", 2)
        if controller not in _CGROUP_FILES:
            continue
        *names, prefix = _CGROUP_FILES[controller]
        own = PurePosixPath(path.lstrip("/"))
        for group in (own, *own.parents):
            folder = root / "sys/fs/cgroup" / controller / group
            # Skip a cgroup whose limit cannot be read. In a container, ancestor cgroups
            # may not be mounted, and the value `max` means no limit.
            with suppress(OSError, KeyError, ValueError):
                limit, usage = (int((folder / name).read_text()) for name in names)
                stat = _table(folder / "memory.stat")
                cache = stat[f"{prefix}active_file"] + stat[f"{prefix}inactive_file"]
                yield max(0, limit - usage + cache)


def _table(path: Path) -> dict[str, int]:
    rows = map(str.split, path.read_text().splitlines())
    return {name: int(value) for name, value, *_ in rows}
