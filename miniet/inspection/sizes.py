"""Estimates each structure's memory in miniet, and predicts it for etcd."""

from dataclasses import replace
from typing import Final

from miniet.inspection.holders import Amount
from miniet.inspection.model import Size, Structure
from miniet.memory.capture import Capture
from miniet.memory.components import Component, GoComponent
from miniet.memory.estimate import estimated_bytes
from miniet.predict.captured import model_of, predict_capture, step_capture

# What `estimated_bytes` leaves out: an item's slots in hash tables and sorted lists.
_KEY_SLOT_BYTES: Final = 60
_LEASE_SLOT_BYTES: Final = 130
_ATTACHED_KEY_SLOT_BYTES: Final = 35
_FURTHER_KEY_SLOT_BYTES: Final = 65  # in the set of a lease with several keys


def sizes(
    capture: Capture,
    resident_bytes: int | None,
    backlog: Amount,
    *,
    is_defragmented: bool,
) -> dict[Structure, Size]:
    """Return the sizes of the five structures.

    Args:
        resident_bytes: resident pages of the backend; None: all pages in use, which a
            startup reads.
        backlog: waiting events that only etcd would have in memory.
        is_defragmented: whether the backend was defragmented since the startup.
    """
    counts = capture.counts
    own = estimated_bytes(counts)
    in_etcd = replace(
        counts,
        held_event_count=counts.held_event_count + backlog.count,
        held_event_bytes=counts.held_event_bytes + backlog.size_bytes,
    )
    components = predict_capture(replace(capture, counts=in_etcd)).components
    go = {name: band.likely for name, band in components.items()}
    pages = counts.backend_in_use_bytes if resident_bytes is None else resident_bytes
    unstable = counts.raft_unstable_payload_bytes
    lease_slots = (
        _LEASE_SLOT_BYTES * counts.lease_count
        + _ATTACHED_KEY_SLOT_BYTES * counts.attached_key_count
        + _FURTHER_KEY_SLOT_BYTES
        * (counts.attached_key_count - counts.keyed_lease_count)
    )
    both = {
        Structure.RAFT_LOG: (
            own[Component.RAFT] + unstable,
            go[GoComponent.RAFT] + unstable,
        ),
        Structure.INDEX: (
            own[Component.MVCC] + _KEY_SLOT_BYTES * counts.index_key_count,
            go[GoComponent.MVCC],
        ),
        Structure.BACKEND: (
            pages + counts.backend_uncommitted_bytes,
            _mapped_in_etcd(capture, is_defragmented) + go[GoComponent.BACKEND],
        ),
        Structure.LEASES: (own[Component.LEASE] + lease_slots, go[GoComponent.LEASE]),
        Structure.WATCHERS: (own[Component.WATCH], go[GoComponent.WATCH]),
    }
    return {
        structure: Size(miniet_bytes=miniet_bytes, etcd_bytes=etcd_bytes)
        for structure, (miniet_bytes, etcd_bytes) in both.items()
    }


def _mapped_in_etcd(capture: Capture, is_defragmented: bool) -> int:
    """Predict the resident pages of etcd's backend."""
    if capture.files is not None and capture.files.store == "bbolt":
        return capture.files.disk_bytes  # a startup maps the whole file
    model, counts = model_of(capture), capture.counts
    if is_defragmented:  # the model detects that by a change of the opened size
        before = replace(counts, backend_opened_bytes=counts.backend_opened_bytes + 1)
        step_capture(model, replace(capture, counts=before))
    return step_capture(model, capture).mapped.likely
