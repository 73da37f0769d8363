"""`Simulation`: simulates the RSS of an etcd member, one request at a time.

Each request allocates memory, and some of it stays live for a while. `Collector`
decides when garbage is freed, and `BoltFile` decides which backend pages are resident.
Nothing else changes RSS: a compaction frees no heap, and a small put may start a large
collection.

Sizes are bytes. Fitted constants come from random histories on etcd 3.6, with one
client that waits for each response; `make lessons` scores them on other histories.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from math import ceil

from miniet.common.units import KIB, MIB
from miniet.memory.go_sizes import size_class
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.bolt_file import BoltFile
from miniet.memory.predict.collector import Collector
from miniet.memory.predict.live_heap import empty_heap
from miniet.memory.predict.planned_member import REQUEST_BYTES
from miniet.memory.predict.profiles import Profile
from miniet.releases import (
    BATCH_OPERATIONS,
    BATCH_S,
    WAL_SEGMENT_BYTES,
    LogPosition,
    Truncation,
)

CLIENT_COPIES = 2
"""The measured number of copies that etcd makes of a value to serve the client's put.
They are part of `PUT_COPIES`. A follower that only replicates the put skips them."""
HELD_COPIES = 6
"""Number of copies of a put's value that survive a garbage collection during that put.
They are still in use, are in gRPC's buffer pool, or were made while the collector ran.
Fitted to measurements."""
ROUND_TRIP_S = 0.005
"""The fitted time that a put waits for its WAL sync. In a cluster, the put also waits
for the followers' syncs."""
SNAPSHOT_BYTES = 190 * KIB
"""The fitted garbage from one raft snapshot, its forced commit and its log lines."""
STARTUP_BYTES = 6 * MIB
"""The garbage that a startup produces, fitted to measurements."""
WAL_COPIES = 4
"""Copies of each value at a restart: etcd reads the WAL twice, and each pass allocates
a record and an entry."""
WAL_HELD_BYTES = 16 * MIB
"""The most bytes of WAL records that survive a collection during a restart, not
counting the decoded entries. Fitted to measurements."""
PIECES = 4
"""Each simulated allocation is split into this many pieces. It usually stands for many
objects, so a collection can start partway through it."""
SAMPLES_MAX = 600

LIVE_PARTS = ("raft_log", "index", "buffers", "leases", "watchers", "server", "fixed")
"""The parts of the live heap. `buffers` is the backend's buffers; `server` is requests
and responses in flight; `fixed` is the heap of an empty etcd."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The process at one instant."""

    number: int
    allocated: float
    """The total bytes allocated so far; used as the time axis."""
    parts: dict[str, int]
    """RSS in bytes, by category. The keys are those of `LIVE_PARTS`, plus `garbage`,
    `freed` (freed heap that is still resident), `backend` (mapped pages) and `idle`
    (the executable and Go's runtime)."""
    goal: int
    """Go's heap goal plus the executable's size, in bytes. The executable is included
    because the memory graph stacks the heap on top of it."""
    is_collection: bool
    """Whether a garbage collection begins at this sample."""


def write_seconds(size: float, peer_count: int = 0) -> float:
    """Return the seconds that a client waits for a put of `size` bytes."""
    return ROUND_TRIP_S * (2 if peer_count else 1) + size / fitted.WRITE_BYTES_PER_S


class Simulation:
    """Simulates one member from its first startup. Call a method for each request."""

    def __init__(
        self, profile: Profile, rule: Truncation, peer_count: int = 0, gogc: int = 100
    ) -> None:
        self.samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        """The most recent samples, taken at turning points of memory use such as
        collections; oldest first."""
        self.file = BoltFile(profile.release)
        self.position = LogPosition()
        self.is_leader = True
        self.is_log_held = False
        """Whether raft log truncation is suspended, as on a leader that has recently
        sent a snapshot."""
        self._profile, self._rule, self._peer_count = profile, rule, peer_count
        self._gogc = gogc
        self._forced_count = 0  # collections in a row without an allocation
        # (raft index, heap bytes) of each entry.
        self._log: deque[tuple[int, float]] = deque()
        # Entries truncated from memory since the last snapshot on disk. A restart loads
        # them again.
        self._dropped: list[tuple[int, float]] = []
        self._allocated = self._wal_bytes = self._idle_s = 0.0
        self._start()

    def entry_bytes(self, size: float) -> float:
        """Return the heap bytes of a raft entry with a value of `size` bytes."""
        return size_class(size + REQUEST_BYTES, self._profile.go)

    # ---- requests

    def write(self, size: float, watcher_count: float = 0) -> None:
        """Append an entry with a value of `size`, apply it, and send its events."""
        copies, held = fitted.PUT_COPIES - CLIENT_COPIES, HELD_COPIES
        if self.is_leader:  # it also holds a message for each follower
            copies, held = fitted.PUT_COPIES, held + self._peer_count
        index = self.position.applied_index + 1
        entry = self.entry_bytes(size)
        self._log.append((index, entry))
        self._live["raft_log"] += entry
        self._wal_bytes += size
        if size:
            # The backend's buffers keep the values of earlier batches until new values
            # overwrite them.
            slot = len(self._batch)
            self._live["buffers"] += size - self._slots.get(slot, 0)
            self._slots[slot] = size
            self._batch.append(size)
        self._in_flight = held * size
        self._allocate(fitted.CALL_BYTES + (copies + watcher_count) * size)

        self._batch_s += write_seconds(size, self._peer_count)
        if index >= self._rule.next_snapshot(self.position):
            self._snapshot(index)
        elif self._batch_s >= BATCH_S:
            self._commit()
        self.position = self._rule.advance(self.position, index)
        self._in_flight = 0

    def pause(self) -> None:
        """End a series of writes by committing the backend's batch.

        The next write is assumed to arrive halfway between two periodic commits.
        """
        self._commit()
        self._batch_s = BATCH_S / 2

    def read(self, size: float, stored: float, count: int = 1) -> None:
        """Simulate a range request, or a watcher that catches up.

        Each reader decodes the values, encodes its response, and then drops the decoded
        values.

        Args:
            size: bytes that each reader reads.
            stored: total bytes in the backend.
            count: number of concurrent readers.
        """
        self.file.read(count * size / stored)
        self._allocate(count * size, held=count * size)
        for _ in range(count):
            self._allocate(size, held=size, pieces=1)
            self._in_flight -= size
        self._in_flight = 0

    def compact(self, stored: float, read_share: float = 1) -> None:
        """Delete all but `stored` bytes from the backend. This frees no heap.

        Args:
            read_share: the fraction of records at or below the compaction's revision.
        """
        self._commit()
        self._empty_buffers()
        self.file.compact(stored, read_share)

    def defragment(self, stored: float, record_count: int) -> None:
        """Copy the records to a new file, in batches whose pages are on the heap.

        Whenever that file doubles, bbolt maps it again, and must first copy the whole
        batch to the heap (`dereference`).
        """
        self._commit()
        self._empty_buffers()
        batch = stored * min(1, BATCH_OPERATIONS / max(1, record_count))
        written, mapped = 0.0, max(self.file.leaf, 32 * KIB)
        while written < stored:
            self._allocate(batch, held=batch)
            self._in_flight = batch + min(written, batch)
            pages = min(mapped, stored) - written
            self._allocate(pages, held=min(pages, batch))
            written, mapped = written + pages, 2 * mapped
        self._in_flight = 0
        self.sample()
        self.file.replace(stored, is_defragmented=True)

    def receive_snapshot(self, size: float, stored: float) -> None:
        """Replace the backend with the leader's, and rebuild the index from it."""
        self._truncate(self.position.applied_index + 1)
        self.file.replace(size, is_defragmented=False)
        self._allocate(stored)

    def restart(self, stored: float, log_bytes: float | None = None) -> None:
        """Start a new process, which reads its WAL and every record of its backend.

        Args:
            log_bytes: the size of the raft log to load. By default, that of the entries
                since the last snapshot on disk.
        """
        self._log.extendleft(reversed(self._dropped))
        self._live["raft_log"] += sum(size for _, size in self._dropped)
        self._truncate(self.position.disk_index + 1)
        self._dropped.clear()
        if log_bytes is None:
            log_bytes = self._live["raft_log"]
        self.file.open()
        self._start()
        pieces = max(PIECES, ceil(PIECES * log_bytes / WAL_HELD_BYTES))
        held = min(log_bytes, WAL_HELD_BYTES) / pieces
        for _ in range(pieces):
            self._live["raft_log"] += log_bytes / pieces
            self._allocate(WAL_COPIES * log_bytes / pieces, held=held, pieces=1)
        self._in_flight = 0
        self._allocate(stored)

    def idle(self, seconds: float) -> None:
        """Let time pass. Go collects every two minutes, even without allocations.

        The first forced collection returns little memory to the OS, because the
        scavenger skips pages that were in use during the last cycle.
        """
        due, left_s = divmod(self._idle_s + seconds, fitted.FORCED_COLLECTION_S)
        forced_count = self._forced_count + int(due)
        for _ in range(min(2, int(due))):  # further collections would free nothing
            self._collect()
        self._idle_s, self._forced_count = left_s, forced_count
        if forced_count != 1:
            self._heap.scavenge(share=1)

    def hold(self, sizes: Mapping[str, float]) -> None:
        """Set the sizes of some `LIVE_PARTS`, such as the backlog of slow watchers."""
        self._live |= sizes
        self._allocate(max(0, sum(self._live.values()) - self._heap.size))

    def sample(self, *, is_collection: bool = False) -> Sample:
        """Append a sample of the current state to `samples`, and return it."""
        heap, live = self._heap, self._live
        # Compute the RSS outside the heap. Subtract half of the peers' channel memory,
        # which is counted in the heap but never becomes resident.
        outside: float = self._profile.release.program_bytes
        outside -= self._peer_count * fitted.PEER_BYTES / 2
        parts = live | {
            "server": live["server"] + self._in_flight,
            "garbage": heap.size - self._live_bytes,
            "freed": heap.resident - heap.size,
            "backend": self.file.resident,
            "idle": outside,
        }
        sample = Sample(
            self.samples[-1].number + 1 if self.samples else 0,
            self._allocated,
            {name: round(size) for name, size in parts.items()},
            round(heap.goal + outside),
            is_collection,
        )
        self.samples.append(sample)
        return sample

    # ---- inside the process

    @property
    def _live_bytes(self) -> float:
        return min(self._heap.size, sum(self._live.values()) + self._in_flight)

    def _start(self) -> None:
        self._heap = Collector(self._gogc)
        self._live = dict.fromkeys(LIVE_PARTS, 0.0)
        self._in_flight = self._batch_s = self._idle_s = 0.0
        self._forced_count = 0
        self._batch: list[float] = []
        self._slots: dict[int, float] = {}
        for _ in range(ceil(min(self._wal_bytes, WAL_SEGMENT_BYTES) / MIB)):
            self._allocate(WAL_COPIES * MIB)
        empty = empty_heap(self._profile, self._peer_count)
        for _ in range(PIECES):
            self._live["fixed"] += empty / PIECES
            self._allocate((empty + STARTUP_BYTES) / PIECES)

    def _allocate(self, size: float, *, held: float = 0, pieces: int = PIECES) -> None:
        """Allocate `size` bytes; `held` of them stay live until the request ends."""
        for _ in range(pieces):
            self._allocated += size / pieces
            self._in_flight += held / pieces
            self._heap.allocate(size / pieces)
            if self._heap.is_due:
                self._collect()

    def _collect(self) -> None:
        self.sample(is_collection=True)
        self._heap.collect(self._live_bytes)
        self._idle_s, self._forced_count = 0.0, 0
        self.sample()

    def _commit(self) -> None:
        """Commit the backend's batch, whose pages bbolt builds on the heap."""
        if self._batch:
            pages = self.file.leaf + sum(self._batch)
            self._allocate(pages, held=pages)
            self._in_flight -= pages
            self.file.commit(self._batch)
            self._heap.scavenge()
        self._batch, self._batch_s = [], 0.0

    def _snapshot(self, index: int) -> None:
        self._commit()
        self._allocate(SNAPSHOT_BYTES)
        if not self.is_log_held:
            self.sample()
            self._dropped += self._truncate(self._rule.first_kept(index))
            self.sample()
        if index >= self._rule.due_on_disk(self.position.disk_index):
            self._dropped.clear()

    def _truncate(self, first_kept: int) -> list[tuple[int, float]]:
        """Drop and return the raft entries before `first_kept`.

        They become garbage, so RSS does not change.
        """
        dropped = []
        while self._log and self._log[0][0] < first_kept:
            dropped.append(self._log.popleft())
            self._live["raft_log"] = max(0, self._live["raft_log"] - dropped[-1][1])
        return dropped

    def _empty_buffers(self) -> None:
        """Drop the backend's buffers, as a commit without puts does."""
        self._slots, self._live["buffers"] = {}, 0
