"""Runs the same experiments on a `ToyNode` and a real etcd, and compares the memory.

    python benchmarks/memory_beside_etcd.py ETCD [EXPERIMENT...]

ETCD is the path of an etcd binary; the node emulates its release. A full run takes a
few minutes, and needs Linux, 4 GiB of memory and 3 GiB of disk.

To add an experiment, write a function with the `@experiment()` decorator. Its argument
`etcd` is a new, empty member that has the built-in client's methods and `restart`. Each
call to a method of its argument `measure` adds a row to the table.
"""

import json
import re
import sys
import time
import tracemalloc
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from urllib.request import ProxyHandler, build_opener

from miniet import Cluster, MinietError, ToyNode
from miniet.client import SlowClient
from miniet.common.directories import TemporaryDirectory
from miniet.common.units import KIB, MIB, size
from miniet.embedded.cluster.real_etcd import etcd_flags, release_of_binary
from miniet.memory.process import read_process

EXPERIMENTS = {}


def experiment(**settings):
    """Register an experiment. `settings` go to `ToyNode`, and to etcd as flags."""

    def register(function):
        EXPERIMENTS[function.__name__] = function, settings
        return function

    return register


@experiment()
def article(etcd, measure, count=1000):
    for _ in range(count):
        revision = etcd.put("key", bytes(MIB))
    measure.file(f"{count:,} puts of 1 MiB to one key")
    etcd.compact(revision)
    measure.file("... compacted")
    measure.resident("... compacted")
    etcd.defragment()
    measure.file("... and defragmented")
    measure.heap("... and defragmented")


@experiment(snapshot_count=100)
def truncation(etcd, measure, count=200):
    for _ in range(count):
        etcd.put("key", bytes(MIB))
    measure.heap(f"{count} puts of 1 MiB, with `snapshot_count=100`")
    for _ in range(5200):
        etcd.put("key", bytes(KIB))
    measure.heap("... and 5,200 puts of 1 KiB")


@experiment()
def long_keys(etcd, measure, count=20_000):
    for first in range(0, count, 100):
        etcd.txn(success={f"{first + n:01024}": "v" for n in range(100)})
    measure.heap(f"{count:,} keys of 1 KiB")
    etcd.delete("0", prefix=True)
    etcd.compact(etcd.put("last"))
    measure.heap("... deleted and compacted")


@experiment(snapshot_count=100, snapshot_catchup_entries=10)
def versions(etcd, measure, count=2000):
    for _ in range(count):
        etcd.txn(success={f"{n:016}": "v" for n in range(100)})
    measure.heap(f"100 keys of {count:,} versions, with a short raft log")
    etcd.compact(etcd.put("last"))
    measure.heap("... compacted")
    etcd.compact(etcd.put("last"))
    measure.heap("... compacted again")


@experiment(snapshot_count=1000)
def restart(etcd, measure, count=1300):
    for number in range(count):
        etcd.put(f"/pods/{number}", bytes(64 * KIB))
    measure.resident(f"{count:,} keys of 64 KiB, with `snapshot_count=1000`")
    measure.heap("... before a restart")
    etcd.restart()
    measure.heap("... after it")
    measure.resident("... after it")


@experiment()
def leases(etcd, measure, count=10_000):
    for _ in range(count):
        etcd.lease(3600)
    measure.heap(f"{count:,} leases")
    measure.file("... in the backend")


@experiment()
def watch_streams(etcd, measure, count=500):
    with ExitStack() as streams:
        for number in range(count):
            streams.enter_context(etcd.watch(f"/pods/{number}"))
        measure.heap(f"{count} watch streams")


@experiment(snapshot_count=10, snapshot_catchup_entries=10)
def slow_watcher(etcd, measure, count=300):
    with etcd.watch("key"):
        for _ in range(count):
            etcd.put("key", bytes(256 * KIB))
        measure.heap(
            f"An unread watcher, {count} puts of 256 KiB, and a short raft log"
        )


@experiment()
def ranges(etcd, measure, count=100):
    for number in range(count):
        etcd.put(f"/pods/{number}", bytes(MIB))
    for label, options in {
        f"A range over {count} values of 1 MiB": {},
        "... `keys_only`": {"keys_only": True},
        "... `limit=1`, sorted": {"limit": 1, "sort_order": "DESCEND"},
        "... `limit=1`, filtered": {"limit": 1, "min_mod_revision": 5},
        "... `limit=10`": {"limit": 10},
    }.items():
        with measure.peak(label):
            etcd.range("/pods/", prefix=True, **options)


# ---- measuring


@dataclass
class Reading:
    label: str
    kind: str
    size_bytes: int
    estimate_bytes: int | None = None


class NodeMeter:
    """Measures a node as its user would, with `memory()` and tracemalloc."""

    def __init__(self, node):
        self.node = node
        self.readings = []

    def heap(self, label):
        sizes = self.node.memory()
        measured = sum(sizes[name] for name in sizes.etcd)
        self.readings.append(Reading(label, "heap", measured, sum(sizes.etcd.values())))

    def file(self, label):
        self.readings.append(Reading(label, "file", self.node.memory()["backend"]))

    def resident(self, label):
        resident_bytes = self.node.memory()["mapped backend"]
        self.readings.append(Reading(label, "resident", resident_bytes))

    @contextmanager
    def peak(self, label):
        tracemalloc.reset_peak()
        before, _ = tracemalloc.get_traced_memory()
        yield
        _, peak = tracemalloc.get_traced_memory()
        self.readings.append(Reading(label, "peak", peak - before))


class EtcdMeter:
    """Measures a real etcd, with Go's statistics and /proc."""

    def __init__(self, member):
        self.member = member
        self.readings = []
        self._empty_heap_bytes = self._live_heap_bytes()

    def heap(self, label):
        """Record the growth of the whole live heap since the member was empty."""
        growth = self._live_heap_bytes() - self._empty_heap_bytes
        self.readings.append(Reading(label, "heap", growth))

    def file(self, label):
        self._wait_for_commit()
        self.readings.append(
            Reading(label, "file", self.member.client().status().dbSize)
        )

    def resident(self, label):
        self._wait_for_commit()
        path = self.member.data_dir / "member/snap/db"
        process = read_process(pid=self.member.pid, mapped_path=path)
        self.readings.append(Reading(label, "resident", process.mapped_bytes))

    @contextmanager
    def peak(self, label):
        """Record the bytes that etcd allocates; Go does not report a peak."""
        # Force a collection, so that gRPC cannot reuse an earlier response's buffer.
        self._live_heap_bytes()
        before = self._allocated_bytes()
        yield
        self.readings.append(Reading(label, "peak", self._allocated_bytes() - before))

    def _allocated_bytes(self):
        return json.loads(self._page("/debug/vars"))["memstats"]["TotalAlloc"]

    def _live_heap_bytes(self):
        self._wait_for_commit()
        for _ in range(3):  # the second collection empties gRPC's buffer pools
            page = self._page("/debug/pprof/heap?gc=1&debug=1")
        return int(re.search(r"# HeapAlloc = (\d+)", page)[1])

    def _wait_for_commit(self):
        time.sleep(0.3)  # etcd commits every 100 ms

    def _page(self, path):
        opener = build_opener(ProxyHandler({}))
        with opener.open(self.member.url + path, timeout=60) as page:
            return page.read().decode()


class RestartingClient(SlowClient):
    """A client that leaves unread events in etcd, and has `restart` like `ToyNode`."""

    def __init__(self, member):
        super().__init__(member.endpoint, timeout_s=300)
        self._member = member

    def restart(self):
        self.close()
        self._member.restart()
        self._opened = None  # the next call reconnects


def compare(binary, name, **arguments):
    """Run an experiment on a `ToyNode` and on etcd; return (node, etcd) readings."""
    function, settings = EXPERIMENTS[name]
    release = release_of_binary(binary)
    settings = {"emulate": release.name, **settings}
    if not release.catch_up_flag and settings.pop("snapshot_catchup_entries", None):
        print(f"{name}: this etcd always keeps 5,000 raft entries", file=sys.stderr)

    with ToyNode(**settings) as node:
        on_node = NodeMeter(node)
        tracemalloc.start()
        try:
            function(node, on_node, **arguments)
        finally:
            tracemalloc.stop()

    command = [binary, "--enable-pprof", *etcd_flags(binary, settings)]
    with (
        TemporaryDirectory() as directory,
        Cluster(1, directory, command=command, has_gates=False) as cluster,
        RestartingClient(cluster.leader) as client,
    ):
        client.get("any")  # connect first, so that the baseline includes the connection
        on_etcd = EtcdMeter(cluster.leader)
        function(client, on_etcd, **arguments)
    return list(zip(on_node.readings, on_etcd.readings, strict=True))


def main(binary, *names):
    if unknown := set(names) - EXPERIMENTS.keys():
        sys.exit(f"no experiment {min(unknown)!r}; use {', '.join(EXPERIMENTS)}")
    version = release_of_binary(binary).name
    print(f"| Experiment | Memory | Node | Its estimate | etcd {version} |")
    print("|---|---|---|---|---|", flush=True)
    for name in names or EXPERIMENTS:
        print(f"running {name}", file=sys.stderr)
        for node, etcd in compare(binary, name):
            sizes = node.size_bytes, node.estimate_bytes, etcd.size_bytes
            cells = ["" if each is None else size(each) for each in sizes]
            print(f"| {node.label} | {node.kind} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except MinietError as error:
        sys.exit(str(error))
