"""Runs one etcd under a memory limit, as a container runtime does. Needs root."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cgroup import new_cgroup

from .servers import Member


@contextmanager
def memory_limit(member: Member, size: int) -> Iterator[Callable[[], bool]]:
    """Make a stopped member start in a new cgroup; yield a check for an OOM kill.

    On exit, the member is killed if it still runs, and the cgroup is removed.
    """
    command, outer = member.command, member.cgroup
    with new_cgroup() as group:
        try:
            group.set_limit(size)
            evict(member.data_dir)
            # Enable fsync as in production: dirty pages count against the limit.
            member.command = [*command, "--unsafe-no-fsync=false"]
            member.cgroup = group
            yield group.is_oom_killed
        finally:
            member.command, member.cgroup = command, outer
            member.kill()


def tighten(member: Member, share: float) -> int:
    """Set and return a memory limit for a running member.

    The limit is the member's peak memory usage so far, divided by `share`.
    """
    cgroup = member.cgroup
    evict(member.data_dir)  # without fsync, dirty pages have piled up
    member.command.append("--unsafe-no-fsync=false")
    name = "memory.usage_in_bytes" if cgroup.is_v1 else "memory.current"
    cache = cgroup.stat("active_file") + cgroup.stat("inactive_file")
    now = int((cgroup.path / name).read_text()) - cache
    past = member.status_bytes("VmHWM") - member.status_bytes("VmRSS")
    limit = round((now + past) / share)
    cgroup.set_limit(limit)
    return limit


def remove_limit(member: Member) -> None:
    """Remove the memory limit of a running member."""
    cgroup = member.cgroup
    name, value = ("limit_in_bytes", "-1") if cgroup.is_v1 else ("max", "max")
    (cgroup.path / f"memory.{name}").write_text(value)


def evict(folder: Path) -> None:
    """Drop files from the page cache, so that their next reader is charged for them."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
