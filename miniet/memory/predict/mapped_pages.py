"""`MappedPages`: predict how much of the backend's mapped file is resident.

The whole file is resident when it is opened or defragmented, because bbolt asks the
kernel to read it in. Later, reads make pages resident. Writes do not use the mapping.
"""

from dataclasses import replace

from miniet.memory.counts import Counts
from miniet.memory.etcd_sizes import FILE_BYTES_MIN
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.live_heap import is_catching_up
from miniet.memory.predict.prediction import NOTHING, Band
from miniet.releases import BATCH_OPERATIONS


def defragmented_length(size: int, step_bytes: int) -> int:
    """Return the length of a new file to which one commit has written `size` bytes.

    bbolt doubles a small file, and grows a large one to `step_bytes` beyond its last
    page.
    """
    if size < step_bytes:
        return 1 << size.bit_length()
    return size + step_bytes


class MappedPages:
    """Tracks the resident size of the backend's file across a `GoModel`'s steps."""

    def __init__(self, step_bytes: int = 0) -> None:
        """Start with an empty file.

        Args:
            step_bytes: the increment by which the file grows; 0 if it has none.
        """
        self._step_bytes = step_bytes
        self._is_dense = False
        self.restart()

    def restart(self) -> None:
        """Reset for a new process, which has no resident pages of the file yet."""
        self._pages = self._file = NOTHING
        self._before = Counts()

    def page_out(self) -> None:
        """Model the kernel evicting all resident pages."""
        self._pages = self._file = NOTHING

    def step(
        self, counts: Counts, *, is_opened: bool, is_defragmented: bool = False
    ) -> Band:
        """Predict the resident bytes of the file.

        Args:
            is_opened: whether the file was opened since the last step.
            is_defragmented: whether the file was defragmented since the last step.
        """
        pages = self._pages
        read = counts.backend_read_bytes
        if is_opened or is_defragmented:
            opened = counts.backend_opened_bytes
            pages = Band(opened, opened, opened)
            self._is_dense = is_defragmented or self._is_dense
            self._file = self._whole_file(opened)
            is_one_commit = counts.index_revision_count <= BATCH_OPERATIONS
            if is_defragmented and is_one_commit:
                length = defragmented_length(opened, self._step_bytes)
                self._file = replace(self._file, likely=min(length, self._file.high))
        else:
            read = max(0, read - self._before.backend_read_bytes)
        if is_catching_up(counts):
            read = max(read, counts.backend_in_use_bytes)
        pages = pages + self._written(counts) + self._compacted(counts)
        size = counts.backend_size_bytes
        in_use = max(1, min(size, counts.backend_in_use_bytes))
        # Reading a value makes its pages resident. Scale the bytes read so that reading
        # all values makes the whole file resident.
        brought = round(read * size / in_use)
        self._pages = Band(
            min(size, max(pages.low, round(0.9 * min(brought, size)))),
            min(size, pages.likely + brought),
            min(size, pages.high + round(1.5 * brought)),
        )
        self._before = counts
        return self._pages + Band(
            max(0, self._file.low - size),
            max(0, self._file.likely - size),
            max(0, self._file.high - size),
        )

    def _whole_file(self, size: int) -> Band:
        """Estimate the file's length, given `size` bytes of pages.

        The file is longer than its pages, because it grows in increments of
        `step_bytes`. A file with less than one increment of pages has grown only once,
        at the first startup. If such a small file was defragmented, its length is a
        power of two instead.
        """
        step = self._step_bytes
        if size <= FILE_BYTES_MIN or not step:
            return Band(size, size, size)
        if size >= step:
            return Band(size, size + step // 2, size + step)
        if self._is_dense:
            return Band(size, size * 3 // 2, 2 * size)
        return Band(size, step, size + step)

    def _written(self, counts: Counts) -> Band:
        """Estimate the bytes that commits make resident.

        Each commit reads the last leaf again, and Linux maps the pages around it too.
        """
        puts = counts.put_total - self._before.put_total
        size = counts.put_bytes_total - self._before.put_bytes_total
        if puts <= 0:
            return NOTHING
        batch = fitted.MEAN_BATCH_SHARE * fitted.puts_per_batch(size / puts)
        touched = puts / max(1.0, batch) * (2 * size / puts + fitted.FAULT_BYTES)
        likely = min(touched, size)
        return Band(round(0.4 * likely), round(likely), round(2 * likely))

    def _compacted(self, counts: Counts) -> Band:
        """Estimate the bytes that a compaction makes resident: the leaves it edits."""
        before = self._before
        if counts.compact_revision <= max(0, before.compact_revision):
            return NOTHING
        dropped = max(before.backend_in_use_bytes, counts.backend_size_bytes)
        dropped -= counts.backend_in_use_bytes
        return Band(round(0.3 * dropped), round(0.8 * dropped), dropped)
