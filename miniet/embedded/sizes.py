"""Builds the result of `Server.memory` from a capture."""

from miniet.memory.bookkeeping import member_count
from miniet.memory.capture import Capture
from miniet.memory.estimate import whole_bytes
from miniet.memory.predict.captured import etcd_sizes
from miniet.memory.structures import REST_OF_SERVER, NodeSizes, named_sizes
from miniet.memory.tracing import TracingError


def sizes_of(capture: Capture) -> NodeSizes:
    """Return a traced server's sizes, under the names that the toy node uses."""
    if capture.traced is None:
        raise TracingError("tracemalloc was stopped while memory() was measuring")
    is_shared = member_count() > 1  # tracemalloc cannot tell the members apart
    heap = (
        whole_bytes(capture.counts) if is_shared else capture.traced.bytes_by_component
    )
    sizes = named_sizes(heap)
    sizes[REST_OF_SERVER] = sum(heap.values()) - sum(sizes.values())
    sizes["backend"] = capture.counts.backend_size_bytes
    if capture.process and capture.process.mapped_bytes is not None:
        sizes["mapped backend"] = capture.process.mapped_bytes
    return NodeSizes(sizes, etcd_sizes(capture), is_shared)
