"""`History`: tracks how Go's containers grew, which counts alone do not show.

Go's memory depends on the number of items and on the order in which they were added and
removed: slices keep their capacity, and buffers keep old key-value pairs. Call
`History.see` with each set of counts of a process, in order. After a single call, it
assumes the simplest history that leads to the counts: one load and one compaction.

For example, `KeyArray` follows the Go slice that holds one key's revisions:

                    length   capacity   slots allocated
    5 puts               5          8         8
    compaction           1          4         8   only the slice's start moves
    3 more puts          4          4         8
    1 more put           5          8         8   a new array replaces the old one

After the compaction, the counts show one revision, but etcd still holds eight slots.
"""

from miniet.memory.counts import Counts
from miniet.memory.etcd_sizes import REVISION_BYTES
from miniet.memory.go_sizes import Go, grown_capacity
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.profiles import Profile


class KeyArray:
    """The revision slice of an average key, and the slots allocated for its array.

    Compaction moves the start of the slice. The slots before the start stay allocated,
    and the slice's capacity shrinks. When the slice grows, only its items are copied.
    """

    def __init__(self, go: Go) -> None:
        self._go = go
        self.length = 0
        self.capacity = 0
        self.slots = 0

    def grow(self, length: int) -> None:
        """Append until the slice holds `length` revisions."""
        if self.capacity < length:
            self.slots = grown_capacity(self.capacity, length, REVISION_BYTES, self._go)
            self.capacity = self.slots
        self.length = length

    def cut(self, count: int) -> None:
        """Remove `count` revisions from the front, as a compaction does."""
        count = min(count, self.length)
        self.length -= count
        self.capacity -= count


class History:
    """Tracks the sizes of etcd's slices, maps and buffers that depend on past load."""

    def __init__(self, profile: Profile) -> None:
        self._profile = profile
        self._arrays: tuple[KeyArray, KeyArray] | None = None
        self._compact_revision: int | None = None
        self._first_index = 0
        self._log_start = 0
        self._put_total = 0
        self._revision = 0
        self.log_slots = 0
        self.array_count = 0.0
        self.array_slots = 0.0
        self.channel_count_max = 0  # peak number of connections plus streams
        self.watcher_count_max = 0
        self.buffer_count = 0
        self.stale_count = 0
        self.stale_bytes = 0
        self.is_stale_gone = False

    def see(self, counts: Counts, *, is_restarted: bool, rested_s: float) -> None:
        """Update the container sizes with the process's next counts.

        Args:
            is_restarted: whether these are the first counts after startup on existing
                data.
            rested_s: seconds since the last write.
        """
        self._see_log(counts, is_restarted)
        is_compacted = self._see_index(counts, is_restarted)
        self._see_batches(counts, is_compacted, rested_s)
        self._put_total = counts.put_total
        channels = counts.connection_count + counts.stream_count
        self.channel_count_max = max(self.channel_count_max, channels)
        self.watcher_count_max = max(self.watcher_count_max, counts.watcher_count)

    def _see_log(self, counts: Counts, is_restarted: bool) -> None:
        """Update the capacity of the raft log's array.

        Truncation or startup allocates an array that fits exactly, and appends then
        grow it.
        """
        slots = counts.raft_entry_count + 1  # a dummy entry comes first
        if is_restarted and not counts.put_total:
            self._log_start = slots
        elif counts.raft_first_index != self._first_index:
            at_cut = counts.raft_snapshot_index - counts.raft_first_index + 2
            is_cut = counts.raft_snapshot_index and counts.raft_first_index > 1
            self._log_start = min(slots, max(1, at_cut)) if is_cut else 1
        self._first_index = counts.raft_first_index
        self.log_slots = grown_capacity(
            max(1, self._log_start),
            slots,
            self._profile.release.entry_slot_bytes,
            self._profile.go,
        )

    def _see_index(self, counts: Counts, is_restarted: bool) -> bool:
        """Update the average key's revision array; return True after a compaction."""
        is_compacted = counts.compact_revision > max(0, self._compact_revision or 0)
        self._compact_revision = counts.compact_revision
        empty = counts.index_key_count - counts.key_count
        self.array_count = max(0, counts.index_generation_count - empty)
        if not self.array_count:
            self._arrays, self.array_slots = None, 0.0
            return is_compacted
        mean = counts.index_revision_count / self.array_count
        if self._arrays is None:
            self._arrays = (KeyArray(self._profile.go), KeyArray(self._profile.go))
        if is_compacted and not is_restarted and counts.index_cut_revision_count:
            cut = round(counts.index_cut_revision_count / self.array_count)
            left = max(1, counts.index_compacted_revision_count / self.array_count)
            for array, kept in zip(self._arrays, _whole(left), strict=True):
                array.grow(kept + cut)
                array.cut(cut)
        for array, length in zip(self._arrays, _whole(mean), strict=True):
            array.grow(length)
        few, many = self._arrays
        self.array_slots = few.slots + (many.slots - few.slots) * (mean % 1)
        return is_compacted

    def _see_batches(self, counts: Counts, is_compacted: bool, rested_s: float) -> None:
        """Update the estimate of stale data in the backend's buffers.

        The buffers retain the key-value pairs of the largest batch so far. A commit
        without puts frees those pairs. `counts` does not show this, because it still
        describes the last commit that had puts. So once the pairs are freed, this
        method ignores `counts` until the next write.
        """
        is_written = counts.current_revision != self._revision
        self._revision = counts.current_revision
        if self.is_stale_gone and not is_written:
            return
        count = max(counts.backend_last_commit_count, counts.backend_uncommitted_count)
        size = max(counts.backend_last_commit_bytes, counts.backend_uncommitted_bytes)
        if counts.put_total == self._put_total and (
            is_compacted or rested_s > fitted.GIVEN_BACK_S
        ):
            self.is_stale_gone = True
            self.buffer_count = self.stale_count = self.stale_bytes = 0
            return
        if count:
            self.is_stale_gone = False
        self.buffer_count = max(count, self.buffer_count)
        if count >= self.stale_count:
            self.stale_count, self.stale_bytes = count, size
        elif counts.put_total != self._put_total:
            left = 1 - count / self.stale_count  # fraction of slots not overwritten
            self.stale_bytes = round(size + left * self.stale_bytes)


def _whole(mean: float) -> tuple[int, int]:
    below = int(mean)
    return below, below + (mean > below)
