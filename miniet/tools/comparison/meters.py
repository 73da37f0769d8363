"""Measures each stage of an experiment, on the toy node or on a real etcd.

A meter is created for an empty member. `begin` and `end` then surround each stage.
"""

import json
import tracemalloc
from contextlib import suppress
from pathlib import Path
from typing import Any

from miniet.embedded.processes.process import pause
from miniet.errors import MinietError
from miniet.memory.go_sizes import Go
from miniet.memory.process import ProcessMemory, read_process, reset_peak
from miniet.memory.structures import ON_HEAP, NodeSizes, Sizes, traced_sizes
from miniet.node.toy_node import ToyNode
from miniet.probe.health import parse_alarms
from miniet.tools.comparison.etcd_calls import COMMIT_WAIT_S, EtcdCalls
from miniet.tools.comparison.heap import LiveHeap, read_live_heap
from miniet.tools.comparison.mirrored_calls import MirroredCalls
from miniet.tools.comparison.result import (
    GARBAGE,
    MAPPED,
    OTHER,
    PEAK,
    EtcdReading,
    NodeReading,
)
from miniet.tools.comparison.revisions import count_revisions


class NodeMeter:
    """Measures a node as its user would, with `memory()` and tracemalloc."""

    def __init__(self, node: ToyNode) -> None:
        self._node = node
        # The baseline is not zero if the caller was already tracing other nodes.
        self._empty = self._memory()

    def _memory(self) -> NodeSizes:
        """Return the node's traced sizes, never estimated ones.

        `ToyNode.memory` estimates while other nodes are alive. Here their memory does
        no harm, because each reading subtracts the baseline, which includes it.
        """
        sizes = self._node.memory()
        return (
            NodeSizes(sizes | traced_sizes(), sizes.etcd)
            if sizes.is_estimate
            else sizes
        )

    def begin(self) -> None:
        self._requests_before = self._request_counts()
        tracemalloc.reset_peak()
        self._start_bytes, _ = tracemalloc.get_traced_memory()

    def end(self) -> NodeReading:
        end_bytes, peak_bytes = tracemalloc.get_traced_memory()
        measured = self._memory()
        heap = {name: max(0, measured[name] - self._empty[name]) for name in ON_HEAP}
        return NodeReading(
            heap_bytes=sum(heap.values()),
            estimate_bytes=sum(measured.etcd.values()),
            traced_peak_bytes=max(0, peak_bytes - self._start_bytes),
            file_bytes=measured["backend"],
            resident_bytes=measured.get(MAPPED),
            sizes=NodeSizes(measured | heap, measured.etcd),
            temporary_bytes=max(0, peak_bytes - max(self._start_bytes, end_bytes)),
            in_use_bytes=self._node.backend.size_in_use_bytes,
            key_count=self._node.key_index.live_count,
            lease_count=len(self._node.lessor),
            watcher_count=len(self._node.watchers),
            revision_count=self._node.key_index.revision_count,
        )

    def has_new_requests(self) -> bool:
        """Return whether the node has served a request since `begin`."""
        counts = zip(self._request_counts(), self._requests_before, strict=True)
        return any(now > before for now, before in counts)

    def _request_counts(self) -> tuple[int, ...]:
        node = self._node
        return (
            node.raft_log.last_index(),
            node.store.range_total,
            node.backend.defragment_count,
            len(node.watchers),
        )


class EtcdMeter:
    """Measures the first etcd from outside, and the live heap on the second.

    empty: the sizes before the experiment.
    has_collected_first: whether a heap was measured on the first etcd.

    Args:
        may_collect_first: once the second etcd has failed, measure the heap on the
            first, although that changes its RSS in later stages.
    """

    def __init__(
        self, calls: MirroredCalls, go: Go, *, may_collect_first: bool
    ) -> None:
        self._calls, self._first, self._go = calls, calls.member, go
        self._may_collect_first, self.has_collected_first = may_collect_first, False
        self._empty_heap: LiveHeap | None = None
        calls.before_restart = self._read_peak  # the restart ends this process
        self.begin()
        self.empty = self.end().sizes

    @property
    def failure(self) -> str:
        """Why the second etcd no longer matches the first; empty while it does."""
        return self._calls.mirror.failure

    def begin(self) -> None:
        self._requests_before = self._calls.request_count
        self._pid_before = self._first.pid
        self._allocated_before = _memstats(self._calls)["TotalAlloc"]
        self._has_peak = reset_peak(self._first.pid)
        process = self._process()
        self._start_bytes = process.resident_bytes if process else None
        self._peak_bytes = self._start_bytes or 0

    def has_new_requests(self) -> bool:
        """Return whether the experiment has sent a request since `begin`."""
        return self._calls.request_count > self._requests_before

    def end(self) -> EtcdReading:
        self._calls.reconnect()
        self._calls.mirror.wait()
        pause(COMMIT_WAIT_S)
        self._calls.revision()  # a read waits for a running commit
        process = self._read_peak()
        memstats = _memstats(self._calls)
        allocated_bytes = memstats["TotalAlloc"] - self._allocated_before
        has_restarted = self._first.pid != self._pid_before
        peak_bytes = self._peak_bytes if self._has_peak else None
        mapped_bytes = process.mapped_bytes if process else None
        status = self._calls.status()
        # Count on the first etcd, because the second compacts on its own timer.
        revision_count = count_revisions(self._calls)
        sizes: dict[str, int | None] = {}
        heap_bytes = None
        if heap := self._measure_heap():
            empty = self._empty_heap = self._empty_heap or heap
            heap_bytes = max(0, heap.total_bytes - empty.total_bytes)
        if heap and heap.structures:
            own = {k: max(0, heap.structures[k] - empty.structures[k]) for k in ON_HEAP}
            if not heap.has_watch_streams:  # what remains are buffers of connections
                own["watchers"] = 0
            sizes |= own | {OTHER: max(0, heap.total_bytes - sum(own.values()))}
            if process:
                rest = process.resident_bytes - (mapped_bytes or 0) - heap.total_bytes
                sizes[GARBAGE] = max(0, rest)
        sizes |= {
            MAPPED: mapped_bytes,
            "RSS": process.resident_bytes if process else None,
            PEAK: peak_bytes,
            "backend": status.dbSize,
            "WAL": _directory_bytes(self._first.data_dir / "member/wal"),
        }
        return EtcdReading(
            heap_bytes=heap_bytes,
            start_rss_bytes=self._start_bytes,
            peak_rss_bytes=peak_bytes,
            allocated_bytes=None if has_restarted else allocated_bytes,
            file_bytes=status.dbSize,
            resident_bytes=mapped_bytes,
            sizes=Sizes({k: size for k, size in sizes.items() if size is not None}),
            is_coarse=bool(heap and heap.is_coarse),
            stack_bytes=memstats["StackInuse"],
            in_use_bytes=status.dbSizeInUse,
            key_count=self._count_keys(heap, status.header.revision),
            lease_count=heap.lease_count if heap else None,
            watcher_count=heap.watcher_count if heap else None,
            revision_count=revision_count,
            alarms=tuple(sorted({each.kind for each in parse_alarms(status.errors)})),
        )

    def _count_keys(self, heap: LiveHeap | None, revision: int) -> int:
        """Return the number of live keys in the etcd that runs the experiment.

        A request for that etcd's /metrics would add about 0.5 MiB to the RSS being
        measured. So use the count in `heap`, from the mirror etcd, if both are at the
        same revision. They are not if a put was stored despite a quota error.

        Args:
            revision: the current revision of the experiment's etcd.
        """
        if heap and heap.revision == revision:
            return heap.key_count
        return self._calls.read_gauges("keys")[0]

    def _read_peak(self) -> ProcessMemory | None:
        process = self._process()
        if process and process.peak_resident_bytes:
            self._peak_bytes = max(self._peak_bytes, process.peak_resident_bytes)
        else:
            self._has_peak = False
        return process

    def _process(self) -> ProcessMemory | None:
        try:
            return read_process(self._first.pid, mapped_path=self._calls.backend_path)
        except OSError:  # there is neither /proc nor `ps`
            return None

    def _measure_heap(self) -> LiveHeap | None:
        self._calls.mirror.check()
        heap = self._calls.mirror.run(self._live_heap)
        if heap is None and self._may_collect_first:
            self.has_collected_first = True
            with suppress(MinietError, OSError):
                return self._live_heap(self._calls)
        return heap

    def _live_heap(self, etcd: EtcdCalls) -> LiveHeap:
        mirror = self._calls.mirror
        return read_live_heap(
            etcd, mirror.key_lengths, has_all_keys=not mirror.failure, go=self._go
        )


def _memstats(etcd: EtcdCalls) -> Any:
    """Return Go's `runtime.MemStats` as a dict; reading it forces no collection."""
    return json.loads(etcd.read_page("/debug/vars"))["memstats"]


def _directory_bytes(directory: Path) -> int:
    total = 0
    for path in directory.iterdir():
        with suppress(FileNotFoundError):  # etcd deletes old WAL files
            total += path.stat().st_size
    return total
