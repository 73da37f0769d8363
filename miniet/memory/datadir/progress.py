"""Reports the progress of reading large files."""

from collections.abc import Callable
from typing import Final

OnProgress = Callable[[int, int], None]
"""Progress callback, called with the bytes read so far and the total bytes."""

_STEPS: Final = 200


class Progress:
    """Counts the bytes read, and reports progress about 200 times in total.

    Parts that are never read, such as free pages, are counted as read when their file
    is finished.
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
