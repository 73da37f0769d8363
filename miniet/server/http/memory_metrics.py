"""Memory gauges by component for `/metrics`; etcd does not have them.

They are named `miniet_memory_*`, and their labels use the same component names as
captures. The counts are exact at each scrape. The tracemalloc bytes come from the last
capture, because attributing them takes seconds. They are shown only while tracing is
on.

Cost: 15 ms on a thread, to query the OS about the process and its connections.
"""

from collections.abc import Iterator

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from miniet.memory.components import Component
from miniet.memory.traced import Traced
from miniet.server.member.memory import MemoryGauges

ITEMS: tuple[tuple[Component, str, str], ...] = (
    (Component.RAFT, "entries", "raft_entry_count"),
    (Component.RAFT, "unstable_entries", "raft_unstable_count"),
    (Component.RAFT, "inflight_messages", "raft_inflight_count"),
    (Component.MVCC, "keys", "index_key_count"),
    (Component.MVCC, "generations", "index_generation_count"),
    (Component.MVCC, "revisions", "index_revision_count"),
    (Component.MVCC, "compaction_survivors", "compaction_keep_count"),
    (Component.BACKEND, "uncommitted_operations", "backend_uncommitted_count"),
    (Component.LEASE, "leases", "lease_count"),
    (Component.LEASE, "attached_keys", "attached_key_count"),
    (Component.LEASE, "heap_elements", "lease_heap_element_count"),
    (Component.WATCH, "streams", "stream_count"),
    (Component.WATCH, "watchers", "watcher_count"),
    (Component.WATCH, "held_events", "held_event_count"),
    (Component.SERVER, "connections", "connection_count"),
    (Component.SERVER, "calls", "calls_in_flight"),
    (Component.SERVER, "queued_messages", "peer_queued_count"),
    (Component.SERVER, "snapshots", "peer_snapshot_count"),
)
"""(component, kind of item, field of `Counts` with the number of items)."""


class MemoryCollector(Collector):
    """Builds metrics from the gauges that the server read before the scrape."""

    def __init__(self, gauges: MemoryGauges) -> None:
        self._gauges = gauges

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics with their current values."""
        gauges = self._gauges
        counts = gauges.counts
        payload = GaugeMetricFamily(
            "miniet_memory_payload_bytes",
            "Bytes of client data that a component holds on the heap, excluding "
            "overhead.",
            labels=("component",),
        )
        for component in Component:
            payload.add_metric((component,), counts.payload_bytes(component))
        yield payload
        items = GaugeMetricFamily(
            "miniet_memory_items",
            "Number of items that a component holds, by kind.",
            labels=("component", "kind"),
        )
        for component, kind, field in ITEMS:
            items.add_metric((component, kind), getattr(counts, field))
        yield items
        if gauges.mapped_bytes is not None:
            yield GaugeMetricFamily(
                "miniet_memory_mapped_bytes",
                "Resident pages of the backend, which the kernel can reclaim.",
                value=gauges.mapped_bytes,
            )
        yield GaugeMetricFamily(
            "miniet_memory_tracing",
            "1 if tracemalloc is on, which makes requests much slower.",
            value=gauges.is_tracing,
        )
        if gauges.traced is not None:
            yield from _booked(gauges.traced, gauges.traced_time_s)


def _booked(traced: Traced, time_s: float) -> Iterator[Metric]:
    booked = GaugeMetricFamily(
        "miniet_memory_booked_bytes",
        "Python heap attributed to a component in the last traced capture.",
        labels=("component",),
    )
    for component, size in traced.bytes_by_component.items():
        booked.add_metric((component,), size)
    booked.add_metric(("other",), traced.other_bytes)
    yield booked
    yield GaugeMetricFamily(
        "miniet_memory_booked_timestamp_seconds",
        "Unix time of the last traced capture.",
        value=time_s,
    )
