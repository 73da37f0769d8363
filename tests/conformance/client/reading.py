"""How far off the reader is on etcds that it did not load: prints a table.

    python -m tests.conformance.client.reading [3.4 3.5 3.6 3.7]

Real etcds get loads whose entries change in size, are restarted, and are read in three
ways: `here` with the process and its files, `pprof` from another machine with
--enable-pprof, `metrics` from there without. Two errors for each: that of the data in
the raft log, which its files tell, and that of the live heap which the model makes of
the counts; both in percent of the live heap after a forced collection.

It takes a minute or two a release.
"""

import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import click

from miniet.client import EtcdClient, watcher_of
from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of
from miniet.probe.capture import read_capture
from miniet.probe.counts import count
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.go_heap import read_heap
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

MIB = 1 << 20
WAYS = ("here", "pprof", "metrics")
KINDS = (
    (b"/registry/pods/default/pod-%06d", 3_000, 4_000),
    (b"/registry/events/kube-system/event-%012d", 900, 6_000),
    (b"/registry/leases/kube-node-lease/node-%05d", 500, 500),
    (b"/registry/secrets/ns-%d", 9_000, 300),
)
"""Keys as Kubernetes has them, the mean length of their values, and how many."""


def mixed(etcd: RealEtcd, draw: random.Random) -> Iterator[str]:
    """Large entries, then many small ones, then large ones again."""
    with EtcdClient(etcd.client_url) as client:
        for name, puts, value_bytes in (
            ("large", 800, 100_000),
            ("large, small", 12_000, 200),
            ("large, small, large", 800, 100_000),
        ):
            key = b"%d/%%d" % value_bytes
            client.put_all(
                (key % (n % 10), draw.randbytes(value_bytes)) for n in range(puts)
            )
            yield name


def kubernetes(etcd: RealEtcd, draw: random.Random) -> Iterator[str]:
    """Updates of resources of several sizes, with watchers; then many other keys."""
    clients = [EtcdClient(etcd.client_url) for _ in range(60)]

    def pairs() -> Iterator[tuple[bytes, bytes]]:
        for _ in range(20_000):
            key, value_bytes, number = draw.choice(KINDS)
            value = draw.randbytes(round(value_bytes * draw.uniform(0.5, 1.5)))
            yield key % draw.randrange(number), value

    clients[0].put_all(pairs())
    for n, client in enumerate(clients):
        client.watch([watcher_of(b"/registry/%d" % n)]).wait_created()
    yield "Kubernetes"
    for client in clients[1:]:
        client.close()
    with clients[0] as client:
        for _ in range(2_000):
            keys = (b"key/%064d" % draw.randrange(10**12) for _ in range(100))
            client.put_together((key, b"v" * 60) for key in keys)
    yield "200,000 keys"


def stages(etcd: RealEtcd, load: Callable[..., Iterator[str]]) -> Iterator[str]:
    """Go through a load, and through a restart after it."""
    with etcd:
        yield from load(etcd, random.Random(4))
    with etcd:
        with EtcdClient(etcd.client_url) as client:
            client.put(b"after")
        yield "restarted"


def errors(etcd: RealEtcd) -> Iterator[tuple[float, float]]:
    """Yield the errors of the log's data and of the live heap, way by way."""
    time.sleep(0.3)  # the last commit
    counted = []
    with EtcdClient(etcd.client_url) as client:
        server = EtcdServer.open(client, None)
        heap = read_heap(server)
        assert heap is not None
        for way in WAYS:
            seen = server if way == "here" else replace(server, process=None)
            known = replace(heap, bytes_by_component=None) if way == "metrics" else heap
            counted.append(count(seen, known, samples=True).counts)
    capture = read_capture(etcd.client_url, collect=True)
    truth, live = capture.counts.raft_payload_bytes, capture.live_heap_bytes
    assert live is not None
    for counts in counted:
        predicted = predict(counts, capture.profile)
        yield (counts.raft_payload_bytes - truth) / live, predicted / live - 1


def predict(counts: Counts, version: str) -> int:
    """Return the live heap that the model makes of some counts."""
    return GoModel(profile_of(version)).step(counts).live_heap.likely


def main() -> None:
    """Judge the releases that the command line names, or all."""
    click.echo(f"{'':31}{'data of the raft log':^27}{'predicted live heap':^24}")
    click.echo(f"{'':31}" + "".join(f"{way:>8}" for way in WAYS * 2))
    found: list[list[float]] = []
    for release in sys.argv[1:] or ("3.4", "3.5", "3.6", "3.7"):
        binary = find_binary("etcd", release)
        for load in (mixed, kubernetes):
            with tempfile.TemporaryDirectory() as directory:
                path = Path(directory, "data")
                etcd = RealEtcd(path, "--enable-pprof", binary=binary)
                for stage in stages(etcd, load):
                    logs, heaps = zip(*errors(etcd), strict=True)
                    found.append([*logs, *heaps])
                    cells = "".join(f"{error:>+8.0%}" for error in found[-1])
                    click.echo(f"{release:5}{stage:26}{cells}")
    for name, fold in (("median", statistics.median), ("worst", max)):
        columns = [fold(map(abs, column)) for column in zip(*found, strict=True)]
        click.echo(f"{name:31}" + "".join(f"{error:>8.0%}" for error in columns))


if __name__ == "__main__":
    main()
