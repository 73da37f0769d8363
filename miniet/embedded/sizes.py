"""Builds the result of `Server.memory` from a capture."""

from miniet.engine import Engine
from miniet.memory.bookkeeping.measurable import why_unmeasurable
from miniet.memory.capture import Capture
from miniet.memory.estimate import whole_bytes
from miniet.memory.predict.captured import etcd_sizes
from miniet.memory.structures import REST_OF_SERVER, NodeSizes, named_sizes
from miniet.memory.tracing import TracingError


def sizes_of(capture: Capture, engine: Engine) -> NodeSizes:
    """Return a traced server's sizes, under the names that the toy node uses."""
    if capture.traced is None:
        raise TracingError("tracemalloc was stopped while memory() was measuring")
    why = why_unmeasurable(
        engine.raft_storage, engine.store, engine.lessor, engine.watch
    )
    heap = whole_bytes(capture.counts) if why else capture.traced.bytes_by_component
    sizes = named_sizes(heap)
    sizes[REST_OF_SERVER] = sum(heap.values()) - sum(sizes.values())
    sizes["backend"] = capture.counts.backend_size_bytes
    if capture.process and capture.process.mapped_bytes is not None:
        sizes["mapped backend"] = capture.process.mapped_bytes
    return NodeSizes(sizes, etcd_sizes(capture), why)
