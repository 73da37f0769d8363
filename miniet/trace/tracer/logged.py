"""`LoggedWrites`: track which keys' writes are still in the raft log.

It divides the writes into short runs. Each run is attributed to one key, chosen at
random in proportion to the size of its write. The number of runs grows with the
logarithm of the log's size.

For example, if the log holds 128,000 bytes, a run ends once it exceeds 1,000 bytes:

    entry  write           run
    10001  /a    600 B  ┐
    10002  /b    200 B  ├  1,100 B of /a (probability 9/11) or of /b (2/11)
    10003  /a    300 B  ┘
    10004  /c  1,200 B  ─  1,200 B of /c

Once the log is truncated past entry 10003, `held` returns only the run of /c.
"""

from collections import deque
from random import Random

from miniet.raft import MemoryStorage
from miniet.trace.keys.key_tally import Kind, Name

_RUN_SHARE = 1 / 128
"""A run of consecutive writes, which is attributed to one key, ends when it reaches
this fraction of the log's bytes or entries."""
_PEAK_STEP = 1.05


class LoggedWrites:
    """Tracks which keys' writes are in one member's raft log.

    at_peak: (key or prefix, bytes) for the writes in the log when it was largest, just
        before a truncation.
    """

    def __init__(self, log: MemoryStorage) -> None:
        self._log, self._random = log, Random(0)
        self._runs = deque[tuple[int, Name, int]]()  # (last raft index, name, bytes)
        self._held_bytes = self._peak_bytes = 0
        self.at_peak: list[tuple[Name, int]] = []
        # `_index` is the raft index of the entry being applied. The `_run_` fields
        # describe the current group of consecutive writes: the raft index where it
        # began, its bytes, and the key to which it is attributed.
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
        """Record a write of the current entry."""
        self._run_bytes += size_bytes
        if self._random.random() * self._run_bytes < size_bytes:
            self._run_name = name
        if self._run_bytes > self._run_bytes_max:
            self._end_run()

    def held(self) -> list[tuple[Name, int]]:
        """Return (key or prefix, bytes) for the writes still in the raft log."""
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
