"""`EtcdEstimate`: the heap that etcd would need for the contents of a toy node."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of
from miniet.memory.predict.calibration import SEND_QUOTA_BYTES
from miniet.memory.predict.history import KeyArray
from miniet.memory.predict.live_heap import REVISION_BYTES
from miniet.memory.structures import EtcdSizes
from miniet.mvcc import TreeIndex, packed
from miniet.mvcc.key_index import KeyIndex
from miniet.node.requests import ENTRY_HEADER_BYTES
from miniet.releases import Release
from miniet.watch import WatchStream
from miniet.watch.event_batch import WatchEvent

_REVISIONS_PER_SAMPLE = 128
"""Minimum number of compacted revisions that one `_Sample` covers. This keeps the
samples small compared with what a compaction frees: 128 revisions take 2,176 bytes in
Python, and a `_Sample` takes at most 180 bytes."""
_WINDOW_BYTES = 64 << 10
"""HTTP/2's initial window: what etcd can send on a stream that nobody reads."""


@dataclass(frozen=True, slots=True)
class _Sample:
    """Array slots that etcd would keep unused after compacting a group of keys.

    etcd stores each key's revisions in an array, and a compaction does not shrink the
    array. To save memory, only the group's last key, `entry`, is tracked. All
    `slot_count` slots count as allocated until etcd would free that key's array. That
    happens when the key's generation is compacted away, or when the key's version
    exceeds `full_version`, so that the array must grow.
    """

    slot_count: int
    entry: KeyIndex
    created_main: int
    full_version: int

    @property
    def is_allocated(self) -> bool:
        return any(
            each.created_main == self.created_main and each.version <= self.full_version
            for each in (*(self.entry.closed or ()), self.entry)
        )


class EtcdEstimate:
    """Estimates etcd's heap for a node's contents, using `miniet.memory.predict`.

    The estimate covers the time since the node's last startup.

    This class also tracks the memory that compactions leave allocated in etcd. A
    compaction only re-slices a key's array of revisions. The array keeps its size until
    it is full, even through later compactions. The model's input, `Counts`, describes
    only the last compaction, so this class records a sample of the keys at every
    compaction. Recording every key would take more memory than the compaction frees.
    """

    def __init__(self, release: Release) -> None:
        self._profile = profile_of(release.name)
        self._samples: tuple[_Sample, ...] = ()  # a list would overallocate

    @contextmanager
    def compacting(self, index: TreeIndex, revision: int) -> Iterator[None]:
        """Wrap a compaction, to record the memory that etcd would not free."""
        samples = [*self._samples, *self._sample(index, revision)]
        yield
        self._samples = tuple(each for each in samples if each.is_allocated)

    def _sample(self, index: TreeIndex, revision: int) -> Iterator[_Sample]:
        dropped_total = slot_count = 0
        for entry in index.values():
            dropped = packed.count_up_to(entry.revisions, revision) - 1
            if dropped <= 0:
                continue
            length = packed.count(entry.revisions)
            capacity = self._capacity(length)
            # Count only the surplus slots. The heap model already counts an array large
            # enough for the remaining revisions.
            slot_count += capacity - self._capacity(length - dropped)
            dropped_total += dropped
            if dropped_total >= _REVISIONS_PER_SAMPLE:
                full_version = entry.version + capacity - length
                yield _Sample(slot_count, entry, entry.created_main, full_version)
                dropped_total = slot_count = 0

    def _capacity(self, length: int) -> int:
        array = KeyArray(self._profile)  # the cache of `grown_capacity` would be traced
        array.grow(length)
        return array.slots

    def sizes(self, counts: Counts, streams: Iterable[WatchStream]) -> EtcdSizes:
        """Estimate heap bytes for the raft log, keyIndex, lease heap and watchers."""
        encoded_bytes, passed_on = _encode_ahead(streams)
        headers = ENTRY_HEADER_BYTES * counts.raft_entry_count
        counts = replace(
            counts,
            raft_payload_bytes=counts.raft_payload_bytes + headers,
            held_event_count=counts.held_event_count - len(passed_on),
            held_event_bytes=counts.held_event_bytes
            - sum(len(event.encoded) for event in passed_on),
        )
        heap = self._heap(counts)
        # In etcd, compaction leaves unused slots in a key's revision array. `heap`
        # counts only the slots that the last compaction left. `sampled` also counts
        # older slots, but misses small compactions. Each can be too low, so the
        # keyIndex gets the larger of the two.
        uncut = self._heap(replace(counts, index_cut_revision_count=0))
        slots = sum(each.slot_count for each in self._samples if each.is_allocated)
        sampled = uncut[GoComponent.MVCC] + REVISION_BYTES * slots
        # The model attributes a watch's HTTP/2 stream to CONNECTIONS. The toy node has
        # no connections, so all CONNECTIONS bytes belong to the watchers.
        watchers = heap[GoComponent.WATCH] + heap[GoComponent.CONNECTIONS]
        sizes = {
            "raft log": heap[GoComponent.RAFT],
            "keyIndex": max(heap[GoComponent.MVCC], sampled),
            "lease heap": heap[GoComponent.LEASE],
            "watchers": watchers + encoded_bytes,
        }
        return EtcdSizes(sizes, self._profile.name)

    def _heap(self, counts: Counts) -> dict[str, int]:
        components = GoModel(self._profile).step(counts).components
        return {name: band.likely for name, band in components.items()}


def _encode_ahead(streams: Iterable[WatchStream]) -> tuple[int, set[WatchEvent]]:
    """Estimate the watch responses that etcd would encode before a client reads them.

    gRPC sends until the client's flow-control window is full, and then queues a little
    more. It also encodes one more response before it finds that the queue is full.

    Returns:
        (bytes of encoded responses that wait in etcd, events that etcd would have freed
        because every stream has already encoded them).
    """
    encoded_bytes = 0
    passed_on: set[WatchEvent] = set()
    waiting: set[WatchEvent] = set()
    for stream in streams:
        offset, is_blocked = 0, False
        for batch in (each[2] for each in stream.outbox if isinstance(each, tuple)):
            if not is_blocked and offset + batch.byte_count > _WINDOW_BYTES:
                encoded_bytes += batch.byte_count
            is_blocked = offset >= _WINDOW_BYTES + SEND_QUOTA_BYTES
            (waiting if is_blocked else passed_on).update(batch.events)
            offset += batch.byte_count
    return encoded_bytes, passed_on - waiting
