"""Builds the result of `Server.memory` from a capture and the engine."""

from dataclasses import replace

from miniet.engine import Engine
from miniet.memory.capture import Capture
from miniet.memory.predict import predict_capture, profile_of
from miniet.memory.predict.live_heap import entry_data_bytes
from miniet.memory.structures import (
    ON_HEAP,
    REST_OF_SERVER,
    EtcdSizes,
    NodeSizes,
    go_heap_sizes,
)
from miniet.memory.tracing import TracingError

_AFTER_COMPACTIONS = (
    "After several compactions, the estimate for etcd's keyIndex can be far too low.\n"
    "For the right estimate, send the same requests to a miniet.ToyNode."
)


def sizes_of(capture: Capture, engine: Engine) -> NodeSizes:
    """Return a traced server's sizes, under the names that the toy node uses."""
    if capture.traced is None:
        raise TracingError("tracemalloc was stopped while memory() was measuring")
    heap = dict(capture.traced.bytes_by_component)
    sizes = {name: heap.pop(component) for name, component in ON_HEAP.items()}
    sizes[REST_OF_SERVER] = sum(heap.values())
    sizes["backend"] = capture.counts.backend_size_bytes
    if capture.process and capture.process.mapped_bytes is not None:
        sizes["mapped backend"] = capture.process.mapped_bytes

    counts = replace(capture.counts, connection_count=0, raft_payload_bytes=0)
    prediction = predict_capture(replace(capture, counts=counts), peer_count=0)
    likely = {name: band.likely for name, band in prediction.components.items()}
    in_etcd = go_heap_sizes(likely)
    lengths = (len(entry.data) for entry in engine.raft_storage)
    in_etcd["raft log"] += entry_data_bytes(lengths, profile_of(capture.profile).go)
    # The counts describe only the last compaction, but etcd keeps what each one cut.
    note = _AFTER_COMPACTIONS if engine.store.index.compaction_count > 1 else ""
    return NodeSizes(sizes, EtcdSizes(in_etcd, prediction.profile, note))
