"""Estimates each structure's memory in miniet, and predicts it for etcd."""

from typing import Final

from miniet.memory.capture import Capture
from miniet.memory.components import Component, GoComponent
from miniet.memory.estimate import estimated_bytes
from miniet.memory.inspection.model import Size, Structure
from miniet.memory.predict.captured import predict_capture

# Bytes per item for its slots in hash tables and sorted lists, which `estimated_bytes`
# leaves out.
_KEY_SLOT_BYTES: Final = 60
_LEASE_SLOT_BYTES: Final = 130
_ATTACHED_KEY_SLOT_BYTES: Final = 35
_FURTHER_KEY_SLOT_BYTES: Final = 65  # per key after the first, in a lease's set of keys


def sizes(capture: Capture, resident_bytes: int | None) -> dict[Structure, Size]:
    """Return the estimated memory of the five structures, in miniet and in etcd.

    Args:
        resident_bytes: size of the backend's resident pages. None assumes all pages in
            use, because startup reads them.
    """
    counts = capture.counts
    own = estimated_bytes(counts)
    prediction = predict_capture(capture)
    go = {name: band.likely for name, band in prediction.components.items()}
    pages = counts.backend_in_use_bytes if resident_bytes is None else resident_bytes
    unstable = counts.raft_unstable_payload_bytes
    lease_slots = (
        _LEASE_SLOT_BYTES * counts.lease_count
        + _ATTACHED_KEY_SLOT_BYTES * counts.attached_key_count
        + _FURTHER_KEY_SLOT_BYTES
        * (counts.attached_key_count - counts.keyed_lease_count)
    )
    both = {
        Structure.RAFT_LOG: (own[Component.RAFT] + unstable, go[GoComponent.RAFT]),
        Structure.INDEX: (
            own[Component.MVCC] + _KEY_SLOT_BYTES * counts.index_key_count,
            go[GoComponent.MVCC],
        ),
        Structure.BACKEND: (
            pages + counts.backend_uncommitted_bytes,
            prediction.mapped.likely,
        ),
        Structure.LEASES: (own[Component.LEASE] + lease_slots, go[GoComponent.LEASE]),
        Structure.WATCHERS: (own[Component.WATCH], go[GoComponent.WATCH]),
    }
    return {
        structure: Size(miniet_bytes=miniet_bytes, etcd_bytes=etcd_bytes)
        for structure, (miniet_bytes, etcd_bytes) in both.items()
    }
