"""`PlannedMember`: calculate the counts that a member would have after a load.

It models the raft log, the index, the backend file and the leases with arithmetic and
stores no data, so a million puts take only a few operations. Where a real member's
behavior is random, such as where a batch ends or which pages are free, it uses the
mean.
"""

from collections import deque
from dataclasses import replace
from math import ceil

from miniet.memory.counts import Counts
from miniet.memory.etcd_sizes import FILE_BYTES_MIN, PAGE_BYTES, RECORD_BYTES
from miniet.memory.predict.calibration import puts_per_batch
from miniet.memory.predict.profiles import Profile
from miniet.releases import CATCHUP_ENTRIES, LogPosition

type Bounds = dict[str, tuple[int, int]]

FILL_SHARE = 0.9
"""Fraction of a page that bbolt fills with revisions before it splits the page."""
REQUEST_BYTES = 20
"""Overhead of an encoded request: header, tags and lengths."""
OPERATION_BYTES = 8
"""Overhead of one operation in a transaction: tags and lengths."""
BOOT_ENTRIES = 4
"""Number of entries in a new member's raft log: its membership, an empty entry, its
name and the cluster version."""
BOOT_ENTRY_BYTES = 60
"""Mean size of the entries that a member writes at startup."""


class PlannedMember:
    """Calculates the counts that a real member would have, without storing data.

    Call a method for each operation, then read `counts()`. Puts write the keys
    round-robin. All sizes are in bytes.
    """

    def __init__(
        self,
        profile: Profile,
        *,
        snapshot_count: int | None = None,
        catch_up: int = CATCHUP_ENTRIES,
    ) -> None:
        """Start with an empty member.

        Args:
            snapshot_count: --snapshot-count; None for the release's default.
            catch_up: number of entries that stay in the raft log after a truncation.
        """
        self._rule = profile.release.truncation(snapshot_count or None, catch_up)
        self._keeps_deletes = profile.release.keeps_deletes_at_compaction
        # Groups of consecutive entries of equal size, as [entry count, bytes per
        # entry].
        self._log: deque[list[int]] = deque()
        # Entries after the last snapshot on disk that were truncated from memory,
        # grouped as in `_log`. A restart loads them again.
        self._on_disk: list[list[int]] = []
        self._first_index = 1
        self._last_index = 0
        self._snapshot_index = 0  # index of the last snapshot on disk
        self._truncated_at = 0  # index of the last snapshot, on disk or in memory
        self._snapshot_range = (0, 0)  # lowest and highest possible snapshot index
        self._in_flight = 1
        self._reload_bounds: Bounds = {}
        self._keys = self._dead_keys = 0
        self._deleted_last = 0  # number of keys that the latest revision deleted
        self._key_bytes = 0.0  # mean key length
        self._revisions = self._dead_revisions = 0
        self._revision, self._compact_revision = 1, -1
        self._stored = self._stored_live = 0.0
        self._file_bytes = FILE_BYTES_MIN
        self._leases = self._attached = 0
        self._start(BOOT_ENTRIES)

    def _start(self, entry_count: int) -> None:
        """Reset the state of the process, and append the entries of its startup."""
        self._opened_bytes = self._file_bytes
        self._read_bytes = self._put_total = self._put_bytes = 0
        self._cut_revisions = self._compacted_revisions = 0
        self._batch = (0, 0)
        self._leases_max, self._attached_max = self._leases, self._attached
        self._queued = self._leases
        self._connections = self._streams = 0
        self._watchers = self._range_watchers = self._watched_keys = 0
        self._watcher_key_bytes = 0
        self._response_max = self._range_max = 0
        self._append(entry_count, BOOT_ENTRY_BYTES)

    @property
    def is_cut_open(self) -> bool:
        """Whether a raft log truncation is due, but may not have happened yet.

        A member checks whether to truncate once per batch of applied entries. So a
        truncation can be up to `in_flight` entries late.
        """
        if self._last_index < self._snapshot_range[1]:
            return self._first_index > 1
        kept = self._rule.first_kept(self._last_index)
        drops = kept - 1 > self._first_index + self._in_flight
        return drops and self._is_snapshot_open()

    def log_bounds(self) -> Bounds:
        """Return the least and the most entries and bytes that the raft log can have.

        Concurrent writes can delay a raft snapshot, and so a truncation. The result is
        empty if no snapshot is in doubt, because `counts` is exact then.
        """
        if self.is_cut_open and not self._reload_bounds:
            return self._bounds(self._rule.catchup_entries, self._rule.longest)
        return self._reload_bounds

    def _is_snapshot_open(self) -> bool:
        """Return whether timing decides if the newest snapshot on disk was taken."""
        first, last = self._snapshot_range
        due, latest = self._rule.due_on_disk(first), self._rule.due_on_disk(last)
        is_due = due <= self._last_index < latest + self._in_flight - 1
        return is_due or self._last_index < last

    def _bounds(self, fewest: int, most: int) -> Bounds:
        sizes = [size for _, size in self._log]
        most = min(most + self._in_flight, self._last_index)
        fewest = max(min(fewest, most) - self._in_flight, 0)
        return {
            "raft_entry_count": (fewest, most),
            "raft_payload_bytes": (fewest * min(sizes), most * max(sizes)),
        }

    def put(
        self,
        count: int,
        *,
        keys: int,
        key_bytes: int,
        value_bytes: int,
        per_txn: int = 1,
        in_flight: int = 1,
        is_leased: bool = False,
    ) -> None:
        """Model `count` puts, round-robin over `keys` keys, new keys first.

        Args:
            per_txn: number of puts per transaction, and so per raft entry.
            in_flight: number of concurrent requests.
            is_leased: whether every key is attached to one of the leases.
        """
        self._in_flight = in_flight
        put_bytes = key_bytes + value_bytes
        new = max(0, min(count, keys - self._keys))
        if new:
            total = self._keys * self._key_bytes + new * key_bytes
            self._key_bytes = total / (self._keys + new)
        self._keys += new
        self._deleted_last = 0 if count else self._deleted_last
        self._revisions += count
        self._revision += ceil(count / per_txn)
        stored = pair_bytes(put_bytes)
        share = min(1.0, (count - new) / max(1, self._keys - new))
        self._stored_live *= 1 - share
        self._stored_live += stored * min(self._keys, count)
        self._stored += stored * count
        self._grow_file(churned=count * put_bytes)
        self._put_total += count
        self._put_bytes += count * put_bytes
        batch = min(count, round(puts_per_batch(put_bytes, per_txn)))
        self._batch = (batch, batch * put_bytes)
        if is_leased:
            self._attached += new
            self._attached_max = max(self._attached, self._attached_max)
        self._append(ceil(count / per_txn), request_bytes(put_bytes, per_txn))

    def delete(self, count: int, *, per_txn: int | None = None) -> None:
        """Delete `count` keys in one request, or in transactions of `per_txn` keys."""
        count = min(count, self._keys)
        if not count:
            return
        of_each = self._living_revisions() / self._keys
        share = count / self._keys
        self._dead_revisions += round(count * (of_each + 1))
        self._revisions += count
        self._stored_live *= 1 - share
        self._stored += count * pair_bytes(self._key_bytes)
        self._attached = round(self._attached * (1 - share))
        self._keys -= count
        self._dead_keys += count
        self._deleted_last = min(count, per_txn or count)
        self._grow_file(churned=0)
        batch = min(count, per_txn * 100) if per_txn else count
        self._batch = (batch, round(batch * self._key_bytes))
        entries = ceil(count / per_txn) if per_txn else 1
        self._revision += entries
        operation = self._key_bytes + OPERATION_BYTES
        size = round(operation * (per_txn or 1)) + REQUEST_BYTES
        self._append(entries, size)

    def compact(self) -> None:
        """Compact at the latest revision.

        Some releases keep the keys that the latest revision deleted. These keys stay in
        the index with their tombstones, and their revision arrays keep their size,
        because Go only re-slices them.
        """
        kept = self._deleted_last if self._keeps_deletes else 0
        of_kept = round(self._dead_revisions * kept / max(1, self._dead_keys))
        self._cut_revisions = (
            self._living_revisions() - self._keys + max(0, of_kept - kept)
        )
        self._compacted_revisions = self._revisions = self._keys + kept
        self._dead_keys = self._dead_revisions = kept
        self._stored = self._stored_live + kept * pair_bytes(self._key_bytes)
        self._compact_revision = self._revision
        self._append(1, REQUEST_BYTES)

    def defragment(self) -> None:
        """Copy the pages in use to a new file."""
        self._file_bytes = self._opened_bytes = self._in_use()
        self._read_bytes = 0

    def restart(self) -> None:
        """Model a restart, which loads the raft log from the last snapshot on disk.

        Entries after that snapshot that were truncated from memory are loaded again,
        and stay until the next truncation.
        """
        if self._is_snapshot_open():
            self._reload_bounds = self._bounds(0, self._rule.snapshot_count)
        self._log.extendleft(reversed(self._on_disk))
        self._first_index -= sum(count for count, _ in self._on_disk)
        self._on_disk.clear()
        self._drop(self._snapshot_index + 1 - self._first_index)
        self._truncated_at = self._last_index
        self._snapshot_range = (self._snapshot_index, self._snapshot_index)
        self._start(2)

    def range_at_once(self, count: int, response_bytes: int) -> None:
        """Model `count` concurrent range requests whose responses the clients read."""
        self._response_max = max(self._response_max, count * response_bytes)
        self._range_max = max(self._range_max, response_bytes)
        self._read_bytes += count * response_bytes

    def grant(self, count: int, *, in_flight: int = 1) -> None:
        """Grant `count` leases."""
        self._in_flight = in_flight
        self._leases += count
        self._queued += count
        self._leases_max = max(self._leases, self._leases_max)
        self._append(count, 28)

    def connect(
        self,
        *,
        connections: int,
        streams: int = 0,
        watchers: int = 0,
        range_watchers: int = 0,
        key_bytes: int = 16,
    ) -> None:
        """Set the numbers of connections, watch streams and watchers.

        Args:
            watchers: number of single-key watchers; each watches a different key.
        """
        self._connections, self._streams = connections, streams
        self._watchers = watchers + range_watchers
        self._range_watchers = range_watchers
        self._watched_keys = watchers
        self._watcher_key_bytes = (watchers + 2 * range_watchers) * key_bytes

    def counts(self) -> Counts:
        """Return the member's current counts."""
        key_count = self._keys + self._dead_keys
        batch_count, batch_bytes = self._batch
        return Counts(
            raft_entry_count=self._last_index - self._first_index + 1,
            raft_payload_bytes=sum(count * size for count, size in self._log),
            raft_first_index=self._first_index,
            raft_last_index=self._last_index,
            raft_snapshot_index=self._snapshot_index,
            key_count=self._keys,
            index_key_count=key_count,
            index_key_bytes=round(key_count * self._key_bytes),
            index_generation_count=key_count + self._dead_keys,
            index_revision_count=self._revisions,
            index_cut_revision_count=self._cut_revisions,
            index_compacted_revision_count=self._compacted_revisions,
            current_revision=self._revision,
            compact_revision=self._compact_revision,
            put_total=self._put_total,
            put_bytes_total=self._put_bytes,
            backend_size_bytes=self._file_bytes,
            backend_in_use_bytes=self._in_use(),
            backend_opened_bytes=self._opened_bytes,
            backend_read_bytes=self._read_bytes,
            backend_last_commit_count=batch_count,
            backend_last_commit_bytes=batch_bytes,
            lease_count=self._leases,
            lease_count_max=self._leases_max,
            keyed_lease_count=min(self._leases, self._attached),
            attached_key_count=self._attached,
            attached_key_count_max=self._attached_max,
            attached_key_bytes=round(self._attached * self._key_bytes),
            lease_heap_element_count=self._queued,
            connection_count=self._connections,
            stream_count=self._streams,
            watcher_count=self._watchers,
            range_watcher_count=self._range_watchers,
            watched_key_count=self._watched_keys,
            watcher_key_bytes=self._watcher_key_bytes,
            response_in_flight_bytes_max=self._response_max,
            range_response_bytes_max=self._range_max,
        )

    def _living_revisions(self) -> int:
        return self._revisions - self._dead_revisions

    def _in_use(self) -> int:
        return max(FILE_BYTES_MIN, round(self._stored))

    def _grow_file(self, churned: int) -> None:
        """Grow the file to hold the pages in use, plus some free pages.

        Large values leave free pages, because each commit rewrites the last leaf at a
        new position.
        """
        batches = churned / max(1.0, puts_per_batch(churned / max(1, self._put_total)))
        free = min(0.15 * self._in_use(), batches)
        self._file_bytes = max(self._file_bytes, round(self._in_use() + free))

    def _append(self, count: int, size: int) -> None:
        """Append `count` entries of `size` bytes; snapshot and truncate as needed.

        A member checks whether to snapshot once per batch of applied entries, so on
        average a snapshot on disk is half a batch late.
        """
        if count <= 0:
            return
        if self._log and self._log[-1][1] == size:
            self._log[-1][0] += count
        else:
            self._log.append([count, size])
        every = self._rule.snapshot_count
        late = replace(self._rule, snapshot_count=every + self._in_flight // 2)
        before = LogPosition(self._last_index, self._truncated_at, self._snapshot_index)
        self._last_index += count
        after = late.advance(before, self._last_index)
        if taken := (after.disk_index - before.disk_index) // late.due_on_disk(0):
            self._snapshot_index = after.disk_index
            self._on_disk.clear()
            first, last = self._snapshot_range
            self._snapshot_range = (
                first + taken * (every + 1),
                last + taken * (every + self._in_flight),
            )
        if after.snapshot_index > self._truncated_at:
            self._truncated_at = after.snapshot_index
            self._drop(late.first_kept(self._truncated_at) - self._first_index)

    def _drop(self, count: int) -> None:
        """Remove `count` entries from the front of the log."""
        while count > 0 and self._log:
            part = self._log[0]
            step = min(count, part[0])
            part[0] -= step
            count -= step
            self._first_index += step
            after_snapshot = min(step, self._first_index - 1 - self._snapshot_index)
            if after_snapshot > 0:
                self._on_disk.append([after_snapshot, part[1]])
            if not part[0]:
                self._log.popleft()


def request_bytes(put_bytes: int, per_txn: int) -> int:
    """Return the size of a request with `per_txn` puts in the raft log."""
    operations = OPERATION_BYTES * per_txn if per_txn > 1 else 0
    return put_bytes * per_txn + REQUEST_BYTES + operations


def pair_bytes(payload_bytes: float) -> float:
    """Return the file bytes per key-value pair, including unused page space.

    bbolt splits a leaf at 90 % of a page, but keeps at least two key-value pairs in
    each leaf. So two large values share a run of whole pages.
    """
    element = RECORD_BYTES + payload_bytes
    fitting = int((FILL_SHARE * PAGE_BYTES - 16) // element)
    pairs = max(2, fitting)
    return ceil((16 + pairs * element) / PAGE_BYTES) * PAGE_BYTES / pairs


def payload_bytes(stored_bytes: float) -> float:
    """Return the key plus value size of a pair that takes `stored_bytes` on disk.

    This is the inverse of `pair_bytes`: it finds the largest size that fits. It first
    adds 2 % to `stored_bytes`, which may be a mean that is slightly too small.
    """
    stored_bytes *= 1.02
    low, high = 0.0, stored_bytes
    while high - low > 1:
        middle = (low + high) / 2
        low, high = (
            (middle, high) if pair_bytes(middle) <= stored_bytes else (low, middle)
        )
    return low
