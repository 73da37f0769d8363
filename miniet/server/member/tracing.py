"""Turn tracemalloc on and off, and read the process's baseline memory at startup.

The member's other memory code is in `member.memory`, which has many imports and so is
loaded on first use.
"""

import os
from collections.abc import Mapping
from importlib import import_module
from threading import Lock
from tracemalloc import is_tracing

from miniet.common.terminal import get_logger
from miniet.memory import tracing
from miniet.memory.components import Component
from miniet.memory.process import ProcessMemory, read_process

logger = get_logger(__name__)

LATE_IMPORTS = (
    "miniet.server.cluster",
    "miniet.server.member.inspector",
    "miniet.server.web",
)
"""Modules that a server imports on first use. They are imported before tracing starts,
or they would count as the server's growth and slow down each tracemalloc snapshot."""

_switching = Lock()
_users: set[TracingSwitch] = set()
"""The servers that need tracing; empty if tracing is off or miniet did not start it."""


class TracingSwitch:
    """Turns tracemalloc on and off for one server.

    Tracing covers the whole process. It stays on as long as any server or running
    memory trace needs it, unless it is explicitly switched off.

    baseline: memory of the process when this server switched tracing on. None if this
        server did not switch it on, for example because another server or Python's
        option `-X tracemalloc` did so first.
    untraced_bytes: see `Traced.untraced_bytes`.
    """

    def __init__(self) -> None:
        self.baseline: ProcessMemory | None = None
        # If tracing is already on when the server starts, tracemalloc sees all of the
        # server's memory.
        self.untraced_bytes: Mapping[Component, int] | None = (
            {} if is_tracing() else None
        )
        self._holders: set[object] = set()

    def set(
        self,
        on: bool,
        frame_count: int = 0,
        path: os.PathLike[str] | None = None,
        held_bytes: Mapping[Component, int] | None = None,
        holder: object = None,
    ) -> None:
        """Turn tracing on or off. This may take a second.

        Args:
            frame_count: stack frames to record per allocation; 0 means
                `tracing.FRAME_COUNT`.
            path: the backend's file, for the baseline.
            held_bytes: the bytes that each component holds now; None if the components
                do not exist yet.
            holder: the memory trace that needs tracing, or no longer needs it. None
                means an explicit request. An explicit `on=False` stops tracing even if
                memory traces still need it.
        Raises:
            CompiledError: miniet runs as compiled code, which cannot be traced.
        """
        with _switching:
            if not on:
                self._holders.discard(holder)
                if holder is None:
                    _stop()
                    self._forget()
                elif not self._holders:
                    self._leave()
                return
            if not is_tracing():
                # Clear stale state, in case the program has stopped tracemalloc
                # directly.
                _stop()
                for module in LATE_IMPORTS:
                    import_module(module)
                baseline = read_memory(path)
                tracing.start(frame_count)
                self.baseline, self.untraced_bytes = baseline, held_bytes or {}
                logger.info("memory tracing enabled; requests are much slower")
            elif not _users:
                return
            self._holders.add(holder)
            _users.add(self)

    def close(self) -> None:
        """Switch tracing off, unless another server or the program needs it."""
        with _switching:
            self._leave()

    def _leave(self) -> None:
        if _users == {self}:
            _stop()
        elif self in _users:
            _users.remove(self)
            self._forget()

    def _forget(self) -> None:
        self._holders.clear()
        self.baseline = self.untraced_bytes = None


def _stop() -> None:
    while _users:
        _users.pop()._forget()
    if is_tracing():
        tracing.stop()
        logger.info("memory tracing disabled")


def read_memory(path: os.PathLike[str] | None) -> ProcessMemory | None:
    """Read this process's memory usage; None if the OS does not report it.

    Args:
        path: the backend's file, whose resident pages are reported separately; None to
            skip that.
    """
    try:
        return read_process(mapped_path=path)
    except OSError:
        return None
