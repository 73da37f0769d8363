"""`LoggedWrites`: which keys' writes the raft log holds, as it is truncated.

It divides the writes into short runs, and keeps one name for each: that of a randomly
chosen byte. The number of runs grows with the logarithm of the log's size.
"""

from collections import deque
from random import Random

from miniet.raft import MemoryStorage
from miniet.trace.key_tally import Kind, Name

_RUN_SHARE = 1 / 128
"""A run ends when it has this share of the log's bytes or entries."""
_PEAK_STEP = 1.05


class LoggedWrites:
    """Follows the raft log of one member.

    at_peak: what `held` returned before the truncation of the largest log.
    """

    def __init__(self, log: MemoryStorage) -> None:
        self._log, self._random = log, Random(0)
        self._runs = deque[tuple[int, Name, int]]()  # last index, name, bytes
        self._held_bytes = self._peak_bytes = 0
        self.at_peak: list[tuple[Name, int]] = []
        # The entry that is being applied, and the run that is not yet complete.
        self._index = self._run_index = self._run_bytes = 0
        self._run_name: Name = b"", Kind.MERGED
        self._run_bytes_max = 0.0

    def begin_entry(self, index: int) -> None:
        """Prepare for the writes of an entry."""
        if index - self._run_index > _RUN_SHARE * (index - self._log.first_index()):
            self._end_run()
        self._drop_truncated()
        self._index, self._run_bytes_max = index, _RUN_SHARE * self._log.payload_bytes

    def add(self, name: Name, size_bytes: int) -> None:
        """Note a write of the current entry."""
        self._run_bytes += size_bytes
        if self._random.random() * self._run_bytes < size_bytes:
            self._run_name = name
        if self._run_bytes > self._run_bytes_max:
            self._end_run()

    def held(self) -> list[tuple[Name, int]]:
        """Return the bytes by name that are in the log now."""
        self._end_run()
        self._drop_truncated()
        return self._amounts()

    def _end_run(self) -> None:
        if self._run_bytes:
            self._runs.append((self._index, self._run_name, self._run_bytes))
            self._held_bytes += self._run_bytes
        self._run_index, self._run_bytes = self._index, 0

    def _drop_truncated(self) -> None:
        first_index = self._log.first_index()
        while self._runs and self._runs[0][0] < first_index:
            if self._held_bytes > _PEAK_STEP * self._peak_bytes:
                self._peak_bytes, self.at_peak = self._held_bytes, self._amounts()
            self._held_bytes -= self._runs.popleft()[2]

    def _amounts(self) -> list[tuple[Name, int]]:
        return [(name, size_bytes) for _, name, size_bytes in self._runs]
