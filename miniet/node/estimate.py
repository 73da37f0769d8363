"""`EtcdEstimate`: the heap that etcd would need for the contents of a toy node."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of
from miniet.memory.predict.history import KeyArray
from miniet.memory.predict.live_heap import REVISION_BYTES
from miniet.memory.structures import EtcdSizes
from miniet.mvcc import TreeIndex
from miniet.mvcc.key_index import KeyIndex
from miniet.node.requests import ENTRY_HEADER_BYTES
from miniet.releases import Release

# Tracking a shorter array would take more memory than its compaction frees in Python.
_FOLLOWED_REVISIONS_MIN = 8


class EtcdEstimate:
    """Applies the model of `miniet.memory.predict` to a node, from its last startup on.

    etcd's compaction only re-slices a key's array of revisions. The array keeps its
    size until it is full, even through later compactions. The model's counts describe
    only the last compaction, so this class follows the long arrays through all of them.
    """

    def __init__(self, release: Release) -> None:
        self._profile = profile_of(release.name)
        self._arrays: dict[KeyIndex, KeyArray] = {}

    @contextmanager
    def compacting(self, index: TreeIndex) -> Iterator[None]:
        """Surround a compaction, to see how many revisions it drops from each key."""
        arrays = self._arrays
        for entry in index.values():
            if len(entry) >= _FOLLOWED_REVISIONS_MIN and entry not in arrays:
                arrays[entry] = KeyArray(self._profile)  # only for memory().etcd
        self._grow_arrays()
        yield
        for entry, array in arrays.items():
            array.cut(array.length - len(entry))
        self._arrays = {each: arrays[each] for each in arrays if not each.is_empty}

    def sizes(self, counts: Counts) -> EtcdSizes:
        """Return the bytes of the four structures on the heap."""
        headers = ENTRY_HEADER_BYTES * counts.raft_entry_count
        counts = replace(counts, raft_payload_bytes=counts.raft_payload_bytes + headers)
        heap = self._heap(counts)
        # `heap` misses the earlier compactions, and `followed` the short arrays.
        uncut = self._heap(replace(counts, index_cut_revision_count=0))
        followed = uncut[GoComponent.MVCC] + self._unused_array_bytes()
        # The counts have no connection, so that component has only the HTTP/2 streams.
        watchers = heap[GoComponent.WATCH] + heap[GoComponent.CONNECTIONS]
        if counts.pending_response_count >= self._profile.release.watch_channel_slots:
            watchers += heap[GoComponent.REQUESTS]  # encoded ahead of a full queue
        sizes = {
            "raft log": heap[GoComponent.RAFT],
            "keyIndex": max(heap[GoComponent.MVCC], followed),
            "lease heap": heap[GoComponent.LEASE],
            "watchers": watchers,
        }
        return EtcdSizes(sizes, self._profile.name)

    def _heap(self, counts: Counts) -> dict[str, int]:
        components = GoModel(self._profile).step(counts).components
        return {name: band.likely for name, band in components.items()}

    def _unused_array_bytes(self) -> int:
        self._grow_arrays()
        slots = sum(array.slots - array.length for array in self._arrays.values())
        return REVISION_BYTES * slots

    def _grow_arrays(self) -> None:
        for entry, array in self._arrays.items():
            array.grow(len(entry))
