"""Reports the progress of reading large files."""

from collections.abc import Callable
from typing import Final

OnProgress = Callable[[int, int], None]
"""Called with the bytes read so far, and the bytes in total."""

_STEPS: Final = 200


class Progress:
    """Counts the bytes read, and reports them about 200 times.

    Parts that are never read, such as free pages, count as read at the end of their
    file.
    """

    def __init__(self, total: int, on_progress: OnProgress | None) -> None:
        self._total = total
        self._on_progress = on_progress
        self._done = 0
        self._told = 0

    def add(self, size: int) -> None:
        """Add `size` bytes to the bytes read."""
        self._done += size
        if self._done - self._told > self._total // _STEPS:
            self._tell()

    def reach(self, done: int) -> None:
        """Set the bytes read to `done`."""
        self._done = done
        self._tell()

    def _tell(self) -> None:
        self._told = self._done
        if self._on_progress is not None:
            self._on_progress(min(self._done, self._total), self._total)
