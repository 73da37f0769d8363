"""Runs a process in its own memory cgroup, as a container does. Needs root."""

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path

_OWN = Path("/proc/self/cgroup")
_ROOT = Path("/sys/fs/cgroup")
_NUMBERS = count()


@dataclass(frozen=True)
class Cgroup:
    """A cgroup of version 1 or 2."""

    path: Path
    is_v1: bool

    @property
    def enter(self) -> list[str]:
        """The command prefix that runs a program in this cgroup."""
        script = 'echo $$ >"$0/cgroup.procs" && exec "$@"'
        return ["/bin/sh", "-c", script, str(self.path)]

    def wrap(self, program: str, script: Path) -> str:
        """Write a script that runs `program` in this cgroup, and return its path."""
        script.write_text(
            f'#!/bin/sh\nexec {shlex.join([*self.enter, program])} "$@"\n'
        )
        script.chmod(0o755)
        return str(script)

    def set_limit(self, size: int) -> None:
        """Limit the memory, without swap."""
        limit, swap = (
            ("limit_in_bytes", "swappiness") if self.is_v1 else ("max", "swap.max")
        )
        (self.path / f"memory.{limit}").write_text(str(size))
        if (file := self.path / f"memory.{swap}").exists():
            file.write_text("0")

    def reclaim(self) -> None:
        """Free all clean page cache, as memory pressure on the node would."""
        name = "memory.force_empty" if self.is_v1 else "memory.reclaim"
        with suppress(BlockingIOError):  # version 2 freed less than was asked for
            (self.path / name).write_text(str(1 << 40))

    def is_oom_killed(self) -> bool:
        """Return whether the kernel has killed a process of this cgroup."""
        events = "memory.oom_control" if self.is_v1 else "memory.events"
        return "\noom_kill 0\n" not in (self.path / events).read_text()

    def stat(self, name: str) -> int:
        """Return a value from `memory.stat`. `name` must exist in cgroup v1 and v2."""
        text = (self.path / "memory.stat").read_text()
        return sum(map(int, re.findall(rf"(?m)^{name} (\d+)", text)))


def _parent() -> Cgroup:
    if own := re.search(r":memory:/(.*)", _OWN.read_text()):
        return Cgroup(_ROOT / "memory" / own[1], is_v1=True)
    # Use the root: in v2, a cgroup with processes cannot have children with limits.
    return Cgroup(_ROOT, is_v1=False)


def can_create_cgroups() -> bool:
    """Return whether `new_cgroup` is permitted here."""
    return _OWN.exists() and _ROOT.exists() and os.access(_parent().path, os.W_OK)


@contextmanager
def new_cgroup() -> Iterator[Cgroup]:
    """Create a cgroup without a limit. Its processes must end within the block."""
    parent = _parent()
    group = Cgroup(parent.path / f"miniet-{os.getpid()}-{next(_NUMBERS)}", parent.is_v1)
    group.path.mkdir()
    try:
        yield group
    finally:
        group.path.rmdir()
