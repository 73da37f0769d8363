"""Runs one etcd under a memory limit, as a container runtime does. Needs root."""

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from .servers import Member

_ROOT = Path("/sys/fs/cgroup")


@contextmanager
def memory_limit(member: Member, size: int) -> Iterator[Callable[[], bool]]:
    """Make a stopped member start in a new cgroup; yield a check for an OOM kill.

    On exit, the member is killed if it still runs, and the cgroup is removed.
    """
    if own := re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text()):
        parent, events = _ROOT / "memory" / own[1], "memory.oom_control"
        limit, swap = "memory.limit_in_bytes", "memory.swappiness"
    else:  # in cgroup v2, a group with processes cannot have limited children
        parent, events = _ROOT, "memory.events"
        limit, swap = "memory.max", "memory.swap.max"
    group = parent / f"miniet-incident-{os.getpid()}"
    command = member.command
    group.mkdir()
    try:
        (group / limit).write_text(str(size))
        if (group / swap).exists():
            (group / swap).write_text("0")
        _evict(member.data_dir)
        enter = ["/bin/sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(group)]
        # With fsync, as in production: dirty pages count against the limit.
        member.command = [*enter, *command, "--unsafe-no-fsync=false"]
        yield lambda: "\noom_kill 0\n" not in (group / events).read_text()
    finally:
        member.command = command
        member.kill()
        group.rmdir()


def _evict(folder: Path) -> None:
    """Drop files from the page cache, so that their next reader is charged for them."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
