"""`BoltFile`: simulates the size and the resident part of bbolt's file, per commit.

bbolt writes with system calls, and reads through a memory map. So a page counts toward
RSS only once it has been read.

Source: bbolt 1.3 and 1.4, node.go (split, spill) and db.go (allocate, grow).
"""

from collections import deque
from collections.abc import Sequence

from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.mapped_pages import defragmented_length
from miniet.releases import Release

LEAF_VALUES = 3
"""Mean number of values in the B+ tree's last leaf. It has two to four, however large
they are, because bbolt splits it at five."""
REUSED_SHARE = 0.6
"""The share of a freed leaf that is reused, fitted to measurements. It is below 1
because a leaf needs adjacent pages."""
GROWTH_MARGIN = 0.25
"""etcd's backend file may grow by this fraction more than the simulation predicts,
because the timing of commits decides which free pages bbolt can reuse. With values of
512 KiB, it grew at most 14% more (etcd 3.6, 57 runs, up to 50 ms added per sync)."""
TOUCHED_SHARE = 1.3
"""Bytes that become resident per byte read, fitted to measurements. Linux maps whole
runs of cached pages, not only the page that was read."""


class BoltFile:
    """Simulates the bbolt file of a member that starts empty. Sizes are in bytes."""

    def __init__(self, release: Release) -> None:
        self.size = 0.0
        """The size of all pages that were ever written: etcd's DbSize."""
        self.resident = 0.0
        self.length = float(release.file_step_bytes)
        """The file size that `ls` shows, including the unused space at the end."""
        self._step = release.file_step_bytes
        self._remembers_length = release.remembers_file_length
        self._known_length = self.length
        self._opened = self._opened_max = self._free = self._leaf_max = 0.0
        self._grown = 0.0  # bytes that commits have added to this file
        self._leaf: deque[float] = deque(maxlen=LEAF_VALUES)

    @property
    def leaf(self) -> float:
        """Bytes in the B+ tree's last leaf, which receives each new revision."""
        return sum(self._leaf)

    @property
    def resident_range(self) -> tuple[int, int]:
        """The lower and upper bounds of `resident`, which depends on commit timing."""
        margin = max(2 * min(self._leaf_max, self.size), GROWTH_MARGIN * self._grown)
        most = max(self.size + margin, self._opened_max)
        least = min(self._opened, self.size - self._free)
        return round(least), round(most + fitted.FAULT_BYTES)

    def commit(self, values: Sequence[float]) -> None:
        """Model a commit, which rewrites the last leaf with `values` appended.

        bbolt reads the leaf, and writes the new version to other pages.
        """
        written = self.leaf + sum(values)
        reused = min(self._free, written)
        self.size += written - reused
        self._grown += written - reused
        self._free += REUSED_SHARE * self.leaf - reused
        if written > reused and self.size > self._known_length:
            self.length = self._known_length = self.size + self._step
        self._touch(TOUCHED_SHARE * (self.leaf + fitted.FAULT_BYTES))
        self._leaf.extend(values)
        self._leaf_max = max(self._leaf_max, self.leaf)

    def read(self, share: float) -> None:
        """Simulate reading a fraction of the records, which makes them resident."""
        self._touch(min(1, share) * max(0, self.size - self.resident))

    def compact(self, in_use: float, read_share: float = 1) -> None:
        """Model a compaction, which reads records and frees the old ones' pages.

        Args:
            in_use: bytes that remain in use afterwards.
            read_share: the fraction of records at or below the compaction's revision.
        """
        self.read(read_share)
        self._free = max(self._free, self.size - in_use)
        while self.leaf > in_use:
            self._leaf.popleft()

    def replace(self, size: float, *, is_defragmented: bool) -> None:
        """Replace the file with a defragmented copy or the leader's snapshot."""
        if is_defragmented:
            self.size, self._free = size, 0
            self.length = defragmented_length(round(size), self._step)
        else:  # the leader's file also has a stale copy of the last leaf
            self._free = self.leaf
            self.size = self.length = size + self.leaf
        self._opened = self._grown = 0
        self.open()

    def open(self) -> None:
        """Map the whole file, even its unused end (`MAP_POPULATE`)."""
        self._opened_max = self.length
        if self._opened and not self._remembers_length:
            # The file's true length is uncertain, because any commit since it was last
            # opened may have extended it. For the upper bound, assume that the latest
            # commit did.
            self._opened_max = max(self.length, self.size + self._step)
        self.resident = self._opened = self.length
        self._known_length = self.length if self._remembers_length else 0

    def _touch(self, size: float) -> None:
        self.resident = min(self.resident + size, max(self.size, self._opened))
