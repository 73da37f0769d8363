"""Measures each stage of an experiment, on the toy node or on a real etcd.

A meter is created for an empty member. `begin` and `end` then surround each stage.
"""

import json
import tracemalloc
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import Message

from miniet.common.units import KIB, MIB
from miniet.embedded.hosting.process import pause
from miniet.errors import MinietError
from miniet.memory.predict.go_sizes import Go
from miniet.memory.process import ProcessMemory, read_process, reset_peak
from miniet.memory.structures import ON_HEAP, NodeSizes, Sizes
from miniet.node import ToyNode
from miniet.pb import rpc_pb2 as pb
from miniet.tools.comparison.etcd_calls import EtcdCalls
from miniet.tools.comparison.explanations import Activity, Cause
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

_COMMIT_WAIT_S = 0.3  # etcd commits every 100 ms
_LARGE_VALUE_BYTES = 64 * KIB
# Roughly what etcd allocates for each key of a range delete, and for each byte that a
# defragmentation copies.
_DELETE_BYTES_PER_KEY, _DEFRAGMENTATION_FACTOR = 1500, 4


class NodeMeter:
    """Measures a node as its user would, with `memory()` and tracemalloc."""

    def __init__(self, node: ToyNode) -> None:
        self._node = node
        # The baseline is not zero if the caller was already tracing other nodes.
        self._empty = node.memory()

    def begin(self) -> None:
        self._requests_before = self._request_counts()
        self._ranges_before = self._node.store.range_total
        self._read_before = self._node.backend.batch_tx.read_bytes
        tracemalloc.reset_peak()
        self._start_bytes, _ = tracemalloc.get_traced_memory()

    def end(self) -> tuple[NodeReading, Activity]:
        end_bytes, peak_bytes = tracemalloc.get_traced_memory()
        measured = self._node.memory()
        heap = {name: max(0, measured[name] - self._empty[name]) for name in ON_HEAP}
        reading = NodeReading(
            heap_bytes=sum(heap.values()),
            estimate_bytes=sum(measured.etcd.values()),
            traced_peak_bytes=max(0, peak_bytes - self._start_bytes),
            file_bytes=measured["backend"],
            resident_bytes=measured.get(MAPPED),
            sizes=NodeSizes(measured | heap, measured.etcd),
            temporary_bytes=max(0, peak_bytes - max(self._start_bytes, end_bytes)),
        )
        # The peak may also be a raft log that was truncated, or the function's objects.
        has_ranges = self._node.store.range_total > self._ranges_before
        read_bytes = self._node.backend.batch_tx.read_bytes - self._read_before
        is_from_ranges = has_ranges and 10 * read_bytes >= reading.temporary_bytes
        return reading, Activity("ranges" if is_from_ranges else "")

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


@dataclass(slots=True)
class _Responses:
    """What a stage's responses show about requests that can leave much garbage."""

    has_large_range: bool = False
    has_defragmentation: bool = False
    most_deleted_count: int = 0

    def add(self, response: Message) -> None:
        match response:
            case pb.RangeResponse():
                if response.count > 1 or response.ByteSize() >= _LARGE_VALUE_BYTES:
                    self.has_large_range = True
            case pb.DeleteRangeResponse():
                self.most_deleted_count = max(self.most_deleted_count, response.deleted)
            case pb.DefragmentResponse():
                self.has_defragmentation = True
            case pb.TxnResponse():
                for each in response.responses:
                    self.add(
                        getattr(each, each.WhichOneof("response") or "response_put")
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
        calls.after_restart = self._after_restart
        calls.on_response = lambda response: self._seen.add(response)
        self._empty_startup_bytes = _allocated_bytes(calls)
        self.begin()
        self.empty = self.end()[0].sizes

    def begin(self) -> None:
        self._requests_before = self._calls.request_count
        self._unread_before = self._calls.unread_range_count
        self._seen = _Responses()
        self._second_allocated_before = self._calls.mirror.run(_allocated_bytes) or 0
        self._allocated_before = _allocated_bytes(self._calls)
        self._startup_bytes = 0  # allocated by a restart in this stage
        self._has_peak = reset_peak(self._first.pid)
        process = self._process()
        self._start_bytes = process.resident_bytes if process else None
        self._peak_bytes = self._start_bytes or 0

    def _after_restart(self) -> None:
        self._allocated_before = self._second_allocated_before = 0
        self._seen = _Responses()
        self._startup_bytes = _allocated_bytes(self._calls)

    def has_new_requests(self) -> bool:
        """Return whether the experiment has sent a request since `begin`."""
        return self._calls.request_count > self._requests_before

    def end(self) -> tuple[EtcdReading, Activity]:
        self._calls.mirror.wait()
        pause(_COMMIT_WAIT_S)
        self._calls.revision()  # a read waits for a running commit
        process = self._read_peak()
        allocated_bytes = _allocated_bytes(self._calls) - self._allocated_before
        peak_bytes = self._peak_bytes if self._has_peak else None
        mapped_bytes = process.mapped_bytes if process else None
        status = self._calls.status()
        file_bytes, activity = status.dbSize, self._activity(status, allocated_bytes)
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
            "backend": file_bytes,
            "WAL": _directory_bytes(self._first.data_dir / "member/wal"),
        }
        reading = EtcdReading(
            heap_bytes=heap_bytes,
            start_rss_bytes=self._start_bytes,
            peak_rss_bytes=peak_bytes,
            allocated_bytes=None if activity.has_restart else allocated_bytes,
            file_bytes=file_bytes,
            resident_bytes=mapped_bytes,
            sizes=Sizes({k: size for k, size in sizes.items() if size is not None}),
            is_coarse=bool(heap and heap.is_coarse),
        )
        return reading, activity

    def _read_peak(self) -> ProcessMemory | None:
        process = self._process()
        if process and process.peak_resident_bytes:
            self._peak_bytes = max(self._peak_bytes, process.peak_resident_bytes)
        else:
            self._has_peak = False
        return process

    def _process(self) -> ProcessMemory | None:
        try:
            path = self._first.data_dir / "member/snap/db"
            return read_process(self._first.pid, mapped_path=path)
        except OSError:  # there is neither /proc nor `ps`
            return None

    def _activity(self, status: pb.StatusResponse, allocated_bytes: int) -> Activity:
        """Find the kind of request that made at least a third of the allocations."""
        on_second = self._calls.mirror.run(_allocated_bytes) or 0
        # The second etcd allocates the same as the first, except for reads.
        read_bytes = allocated_bytes - (on_second - self._second_allocated_before)
        has_unread_range = self._calls.unread_range_count > self._unread_before
        copied_bytes = status.dbSize * self._seen.has_defragmentation
        # A startup allocates at least twice the size of the entries that it reloads.
        reloaded_bytes = max(0, self._startup_bytes - self._empty_startup_bytes) // 2
        shares: dict[Cause, int] = {
            "": max(allocated_bytes // 3, 4 * MIB),
            "restart": 2 * reloaded_bytes,
            "ranges": read_bytes * (self._seen.has_large_range or has_unread_range),
            "delete": _DELETE_BYTES_PER_KEY * self._seen.most_deleted_count,
            "defragment": _DEFRAGMENTATION_FACTOR * copied_bytes,
        }
        return Activity(
            cause=max(shares, key=shares.__getitem__),
            has_restart=self._startup_bytes > 0,
            reloaded_bytes=reloaded_bytes,
            raft_index=status.raftIndex,
            free_bytes=status.dbSize - status.dbSizeInUse,
        )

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


def _allocated_bytes(etcd: EtcdCalls) -> int:
    return int(json.loads(etcd.read_page("/debug/vars"))["memstats"]["TotalAlloc"])


def _directory_bytes(directory: Path) -> int:
    total = 0
    for path in directory.iterdir():
        with suppress(FileNotFoundError):  # etcd deletes old WAL files
            total += path.stat().st_size
    return total
