"""`EtcdEstimate`: the heap that etcd would need for the contents of a toy node."""

from collections.abc import Iterable
from dataclasses import replace

from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of
from miniet.memory.predict.calibration import SEND_QUOTA_BYTES
from miniet.memory.predict.live_heap import entry_data_bytes
from miniet.memory.structures import EtcdSizes, go_heap_sizes
from miniet.mvcc import TreeIndex
from miniet.node.key_arrays import KeyArrays
from miniet.node.requests import ENTRY_HEADER_BYTES
from miniet.raft import Entry
from miniet.releases import Release
from miniet.watch import WatchStream
from miniet.watch.event_batch import WatchEvent

_WINDOW_BYTES = 64 << 10
"""HTTP/2's initial window: what etcd can send on a stream that nobody reads."""


class EtcdEstimate:
    """Estimates etcd's heap for a node's contents, using `miniet.memory.predict`.

    The estimate covers the time since the node's last startup.

    key_arrays: part of the keyIndex; the node reports compactions and restarts to it.
    """

    def __init__(self, release: Release) -> None:
        self._profile = profile_of(release.name)
        self.key_arrays = KeyArrays(self._profile.go)

    def sizes(
        self,
        counts: Counts,
        log: Iterable[Entry],
        index: TreeIndex,
        streams: Iterable[WatchStream],
    ) -> EtcdSizes:
        """Estimate heap bytes for the raft log, keyIndex, lease heap and watchers."""
        encoded_bytes, passed_on = _encode_ahead(streams)
        counts = replace(
            counts,
            held_event_count=counts.held_event_count - len(passed_on),
            held_event_bytes=counts.held_event_bytes
            - sum(len(event.encoded) for event in passed_on),
            # `GoModel` would size an average entry, and the arrays of an average key.
            # With 0 it omits them, and the exact sizes are added below.
            raft_payload_bytes=0,
            index_generation_count=0,
        )
        components = GoModel(self._profile).step(counts).components
        sizes = go_heap_sizes({name: band.likely for name, band in components.items()})
        lengths = (len(entry.data) for entry in log)
        sizes["raft log"] += entry_data_bytes(
            lengths, self._profile.go, ENTRY_HEADER_BYTES
        )
        sizes["keyIndex"] += self.key_arrays.size_bytes(index)
        sizes["watchers"] += encoded_bytes
        return EtcdSizes(sizes, self._profile.name)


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
