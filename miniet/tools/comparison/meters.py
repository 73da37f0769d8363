"""Measures each stage of an experiment, on the toy node or on a real etcd.

A meter is created for an empty member. `begin` and `end` then surround each stage.
"""

import json
import re
import tracemalloc
from urllib.request import ProxyHandler, build_opener

from miniet.client import EtcdClient
from miniet.embedded.cluster.member import Member
from miniet.embedded.hosting.process import pause
from miniet.memory.process import ProcessMemory, read_process, reset_peak
from miniet.memory.structures import NodeSizes
from miniet.node import ToyNode
from miniet.tools.comparison.result import EtcdReading, NodeReading

_COMMIT_WAIT_S = 0.3  # etcd commits every 100 ms
_PAGE_TIMEOUT_S = 300


class NodeMeter:
    """Measures a node as its user would, with `memory()` and tracemalloc."""

    def __init__(self, node: ToyNode) -> None:
        self._node = node
        # The baseline is not zero if the caller was already tracing other nodes.
        self._empty_heap_bytes = _measured_heap_bytes(node.memory())

    def begin(self) -> None:
        tracemalloc.reset_peak()
        self._start_bytes, _ = tracemalloc.get_traced_memory()

    def end(self) -> NodeReading:
        _, peak_bytes = tracemalloc.get_traced_memory()
        sizes = self._node.memory()
        return NodeReading(
            heap_bytes=max(0, _measured_heap_bytes(sizes) - self._empty_heap_bytes),
            estimate_bytes=sum(sizes.etcd.values()),
            traced_peak_bytes=max(0, peak_bytes - self._start_bytes),
            file_bytes=sizes["backend"],
            resident_bytes=sizes.get("mapped backend"),
        )


def _measured_heap_bytes(sizes: NodeSizes) -> int:
    return sum(sizes[name] for name in sizes.etcd)


class EtcdMeter:
    """Measures a real etcd, with Go's statistics and /proc."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._wait_for_commit(member.client())
        self._empty_heap_bytes = self._live_heap_bytes()

    def begin(self) -> None:
        self._allocated_before: int | None = self._allocated_bytes()
        self._has_peak = reset_peak(self._member.pid)
        process = self._process()
        self._start_bytes = process.resident_bytes if process else None
        self._peak_bytes = self._start_bytes or 0

    def before_restart(self) -> None:
        """Record the peak RSS of the process before a restart ends it."""
        self._read_peak()
        self._allocated_before = None

    def end(self) -> EtcdReading:
        client = self._member.client()
        self._wait_for_commit(client)
        process, before = self._read_peak(), self._allocated_before
        return EtcdReading(
            start_rss_bytes=self._start_bytes,
            peak_rss_bytes=self._peak_bytes if self._has_peak else None,
            resident_bytes=process.mapped_bytes if process else None,
            allocated_bytes=before and self._allocated_bytes() - before,
            file_bytes=client.status().dbSize,
            # Measure the heap last, because that forces garbage collections. An idle
            # heap varies by about 0.2 MiB.
            heap_bytes=max(0, self._live_heap_bytes() - self._empty_heap_bytes),
        )

    def _wait_for_commit(self, client: EtcdClient) -> None:
        pause(_COMMIT_WAIT_S)
        client.revision()  # a read waits for a running commit

    def _read_peak(self) -> ProcessMemory | None:
        process = self._process()
        if process and process.peak_resident_bytes:
            self._peak_bytes = max(self._peak_bytes, process.peak_resident_bytes)
        else:
            self._has_peak = False
        return process

    def _process(self) -> ProcessMemory | None:
        try:
            path = self._member.data_dir / "member/snap/db"
            return read_process(self._member.pid, mapped_path=path)
        except OSError:  # there is neither /proc nor `ps`
            return None

    def _allocated_bytes(self) -> int:
        return int(json.loads(self._page("/debug/vars"))["memstats"]["TotalAlloc"])

    def _live_heap_bytes(self) -> int:
        for _ in range(3):  # the second collection empties gRPC's buffer pools
            page = self._page("/debug/pprof/heap?gc=1&debug=1")
        return int(re.findall(r"# HeapAlloc = (\d+)", page)[0])

    def _page(self, path: str) -> str:
        opener = build_opener(ProxyHandler({}))
        with opener.open(self._member.url + path, timeout=_PAGE_TIMEOUT_S) as page:
            return str(page.read().decode())
