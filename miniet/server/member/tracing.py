"""The switch for tracing, and the memory that a member measures while it starts.

`memory` does the rest. It imports much, so it is imported when somebody first asks.
"""

import os
from tracemalloc import is_tracing

from miniet.memory import tracing
from miniet.memory.process import ProcessMemory, read_process
from miniet.terminal import get_logger

logger = get_logger(__name__)

_SMALL_FILE_BYTES = 1 << 18


class TracingSwitch:
    """Switches tracemalloc for one server, and off again when that server stops.

    Tracing covers the whole process. If another server or Python's `-X tracemalloc` has
    already switched it on, this server uses it and has no baseline.

    baseline: memory of the process when this server switched tracing on, else None.
    """

    def __init__(self) -> None:
        self.baseline: ProcessMemory | None = None
        self._is_ours = False

    def set(
        self, on: bool, frame_count: int = 0, path: os.PathLike[str] | None = None
    ) -> None:
        """Switch on or off; do nothing if it is already so. May take 200 ms.

        Args:
            frame_count: frames kept per block; 0: `tracing.FRAME_COUNT`.
            path: the backend's file, for the baseline.
        Raises:
            CompiledError: miniet runs compiled, which cannot be traced.
        """
        if on == is_tracing():
            return
        if on:
            baseline = read_memory(path)
            tracing.start(frame_count or tracing.FRAME_COUNT)
            self.baseline = baseline
            logger.info("memory tracing enabled; requests are several times slower")
        else:
            tracing.stop()
            self.baseline = None
            logger.info("memory tracing disabled")
        self._is_ours = on

    def close(self) -> None:
        """Switch tracing off if this server switched it on."""
        if self._is_ours:
            self.set(False)


def read_baseline(path: os.PathLike[str], size_bytes: int) -> ProcessMemory | None:
    """Read the memory of this process before its first request.

    Args:
        path, size_bytes: the backend's file. The pages of a small file are not counted
            apart, because the count varies by more than that.
    """
    return read_memory(path if size_bytes >= _SMALL_FILE_BYTES else None)


def read_memory(path: os.PathLike[str] | None) -> ProcessMemory | None:
    """Read the memory of this process; None if the system does not tell.

    Args:
        path: the backend's file, whose pages count apart; None: they do not.
    """
    try:
        return read_process(None, path)
    except OSError:
        return None
