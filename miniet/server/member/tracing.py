"""The switch for tracing, and the memory that a member measures while it starts.

`memory` does the rest. It imports much, so it is imported when somebody first asks.
"""

import os
from collections.abc import Mapping
from tracemalloc import is_tracing

from miniet.memory import tracing
from miniet.memory.components import Component
from miniet.memory.process import ProcessMemory, read_process
from miniet.terminal import get_logger

logger = get_logger(__name__)


class TracingSwitch:
    """Switches tracemalloc for one server, and off again when that server stops.

    Tracing covers the whole process. If another server or Python's `-X tracemalloc` has
    already switched it on, this server uses it and has no baseline.

    baseline: memory of the process when this server switched tracing on, else None.
    untraced_bytes: see `Traced.untraced_bytes`.
    """

    def __init__(self) -> None:
        self.baseline: ProcessMemory | None = None
        # A server that starts under a trace has nothing that is older than the trace.
        self.untraced_bytes: Mapping[Component, int] | None = (
            {} if is_tracing() else None
        )
        self._is_ours = False

    def set(
        self,
        on: bool,
        frame_count: int = 0,
        path: os.PathLike[str] | None = None,
        held_bytes: Mapping[Component, int] | None = None,
    ) -> None:
        """Switch on or off; do nothing if it is already so. May take 200 ms.

        Args:
            frame_count: frames kept per block; 0: `tracing.FRAME_COUNT`.
            path: the backend's file, for the baseline.
            held_bytes: what the components hold now; None before they exist.
        Raises:
            CompiledError: miniet runs compiled, which cannot be traced.
        """
        if on == is_tracing():
            return
        if on:
            baseline = read_memory(path)
            tracing.start(frame_count or tracing.FRAME_COUNT)
            self.baseline, self.untraced_bytes = baseline, held_bytes or {}
            logger.info("memory tracing enabled; requests are several times slower")
        else:
            tracing.stop()
            self.baseline = self.untraced_bytes = None
            logger.info("memory tracing disabled")
        self._is_ours = on

    def close(self) -> None:
        """Switch tracing off if this server switched it on."""
        if self._is_ours:
            self.set(False)


def read_memory(path: os.PathLike[str] | None) -> ProcessMemory | None:
    """Read the memory of this process; None if the system does not tell.

    Args:
        path: the backend's file, whose pages count apart; None: they do not.
    """
    try:
        return read_process(None, path)
    except OSError:
        return None
