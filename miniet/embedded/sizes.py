"""Builds the result of `Server.memory` from a capture."""

from dataclasses import replace

from miniet.memory.capture import Capture
from miniet.memory.predict import predict_capture
from miniet.memory.structures import (
    ON_HEAP,
    REST_OF_SERVER,
    EtcdSizes,
    NodeSizes,
    go_heap_sizes,
)
from miniet.memory.tracing import TracingError


def sizes_of(capture: Capture) -> NodeSizes:
    """Return a traced server's sizes, under the names that the toy node uses."""
    if capture.traced is None:
        raise TracingError("tracemalloc was stopped while memory() was measuring")
    heap = dict(capture.traced.bytes_by_component)
    sizes = {name: heap.pop(component) for name, component in ON_HEAP.items()}
    sizes[REST_OF_SERVER] = sum(heap.values())
    sizes["backend"] = capture.counts.backend_size_bytes
    if capture.process and capture.process.mapped_bytes is not None:
        sizes["mapped backend"] = capture.process.mapped_bytes

    counts = replace(capture.counts, connection_count=0)
    prediction = predict_capture(replace(capture, counts=counts), peer_count=0)
    likely = {name: band.likely for name, band in prediction.components.items()}
    return NodeSizes(sizes, EtcdSizes(go_heap_sizes(likely), prediction.profile))
