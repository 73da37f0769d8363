"""Builds the result of `ToyNode.memory` from the node's counts and watch streams."""

import gc
from dataclasses import replace

from miniet.backend.backend import Backend
from miniet.common.steps import finish
from miniet.lease import Lessor
from miniet.memory.bookkeeping.measurable import why_unmeasurable
from miniet.memory.bookkeeping.unread_events import kept_steps, unread_batches
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.estimate import whole_bytes
from miniet.memory.predict.calibration import SEND_QUOTA_BYTES
from miniet.memory.predict.captured import etcd_sizes
from miniet.memory.process import read_mapped_bytes
from miniet.memory.structures import (
    NodeSizes,
    check_can_measure,
    named_sizes,
    traced_sizes,
)
from miniet.mvcc import Store
from miniet.raft import MemoryStorage
from miniet.watch import EventBatch, WatchableStore

_WINDOW_BYTES = 64 << 10
"""HTTP/2's initial window: what etcd can send on a stream that nobody reads."""


def sizes_of(
    counts: Counts,
    log: MemoryStorage,
    store: Store,
    lessor: Lessor,
    watchers: WatchableStore,
    backend: Backend,
) -> NodeSizes:
    """Measure a node, and estimate etcd's heap for the same contents."""
    check_can_measure()
    watchers.drop_lookups()  # reading the watchers must not change their size
    gc.collect()  # measure only what is still in use
    sizes = traced_sizes()  # first, because reading the structures allocates in them
    if why_estimated := why_unmeasurable(log, store, lessor, watchers):
        sizes = named_sizes(whole_bytes(counts))
    sizes["backend"] = backend.size_bytes
    if (mapped_bytes := read_mapped_bytes(backend.path)) is not None:  # only on Linux
        sizes["mapped backend"] = mapped_bytes

    encoded_bytes, queued = _unread(watchers)
    count, size_bytes = finish(kept_steps(watchers, queued))
    counts = replace(counts, held_event_count=count, held_event_bytes=size_bytes)
    release = store.release.name
    capture = Capture(label="", time_s=0, product="", profile=release, counts=counts)
    in_etcd = etcd_sizes(capture)
    in_etcd["watchers"] += encoded_bytes
    return NodeSizes(sizes, in_etcd, why_estimated)


def _unread(watchers: WatchableStore) -> tuple[int, list[EventBatch]]:
    """Work out what etcd would hold for the responses that no client has read.

    gRPC sends until the client's flow-control window is full, and then queues a little
    more. It also encodes one more response before it finds that the queue is full. etcd
    frees an event once every stream has encoded it.

    Returns:
        The bytes of the encoded responses, and the batches that stay in the queues.
    """
    encoded_bytes, queued = 0, []
    for batches in unread_batches(watchers):
        offset, is_blocked = 0, False
        for batch in batches:
            if not is_blocked and offset + batch.byte_count > _WINDOW_BYTES:
                encoded_bytes += batch.byte_count
            if is_blocked := offset >= _WINDOW_BYTES + SEND_QUOTA_BYTES:
                queued.append(batch)
            offset += batch.byte_count
    return encoded_bytes, queued
