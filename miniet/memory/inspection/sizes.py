"""Estimates each structure's memory in miniet, and predicts it for etcd."""

from miniet.memory.capture import Capture
from miniet.memory.estimate import whole_bytes
from miniet.memory.inspection.model import Size, Structure
from miniet.memory.predict.captured import etcd_sizes, predict_capture, ranges_of
from miniet.memory.structures import ON_HEAP


def sizes(capture: Capture, resident_bytes: int | None) -> dict[Structure, Size]:
    """Return the estimated memory of the five structures, in miniet and in etcd.

    Args:
        resident_bytes: size of the backend's resident pages. None assumes all pages in
            use, because startup reads them.
    """
    counts = capture.counts
    own, in_etcd = whole_bytes(counts), etcd_sizes(capture)
    ranges = ranges_of(capture)
    found = {}
    for each in Structure:
        if component := ON_HEAP.get(each.label):
            band = ranges.get(component)
            found[each] = Size(
                miniet_bytes=own[component],
                etcd_bytes=in_etcd[each.label],
                etcd_bytes_min=band.low if band else None,
                etcd_bytes_max=band.high if band else None,
            )
    pages = counts.backend_in_use_bytes if resident_bytes is None else resident_bytes
    found[Structure.BACKEND] = Size(
        miniet_bytes=pages + counts.backend_uncommitted_bytes,
        etcd_bytes=predict_capture(capture).mapped.likely,
    )
    return found
