"""Checks that `compare_memory` reports the memory of an etcd that nobody measures.

    python benchmarks/comparison_beside_plain_etcd.py ETCD...

Each ETCD is the path of an etcd binary. Each experiment runs in `compare_memory`, and
twice on a plain etcd; the second plain run shows how much etcd itself varies. The RSS
and the peak are those of the last stage. After reading them, the script takes a heap
profile of the plain etcd to find its largest structure.

Each binary takes about two minutes. The script needs Linux.
"""

import sys
import time
from statistics import median
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from miniet import Cluster, compare_memory
from miniet.client import SlowClient
from miniet.common.units import KIB, MIB
from miniet.memory.process import read_process, reset_peak
from miniet.memory.structures import ON_HEAP, go_heap_sizes
from miniet.probe.heap_owners import bytes_by_component
from miniet.probe.heap_profile import parse_text


def one_key(etcd):
    for _ in range(200):
        revision = etcd.put("key", bytes(MIB))
    yield
    etcd.compact(revision)
    etcd.defragment()
    yield


def five_lists(etcd):
    for first in range(0, 5000, 100):
        etcd.txn(success={f"/pods/{first + n}": bytes(10 * KIB) for n in range(100)})
    yield
    for _ in range(5):
        etcd.range("/pods/", prefix=True)
        yield


def many_keys(etcd):
    for first in range(0, 200_000, 100):
        etcd.txn(success={f"/k/{first + n}": "v" for n in range(100)})
    yield


def leases(etcd):
    for _ in range(20_000):
        etcd.lease(3600)
    yield


def unread_watchers(etcd):
    streams = [etcd.watch("key") for _ in range(60)]
    for _ in range(20):
        etcd.put("key", bytes(MIB))
    yield streams


def mixed_updates(etcd):
    for number in range(3000):
        etcd.put(f"/k/{number % 97}", bytes((100, 4 * KIB, 100 * KIB)[number % 3]))
    yield
    etcd.compact(etcd.revision())
    yield


EXPERIMENTS = one_key, five_lists, many_keys, leases, unread_watchers, mixed_updates


def on_plain_etcd(experiment, binary):
    """Return the RSS, the peak RSS and the largest structure."""
    options = {"command": binary, "flags": ["--enable-pprof"], "has_gates": False}
    with TemporaryDirectory() as directory, Cluster(1, directory, **options) as cluster:
        member = cluster.leader
        with SlowClient(member.endpoint) as client:
            opener = build_opener(ProxyHandler({}))
            for stage in experiment(client):
                time.sleep(0.3)
                process = read_process(member.pid)
                reset_peak(member.pid)
                still_open = stage  # keeps the watch streams until the profile
            for _ in range(3):
                with opener.open(f"{member.url}/debug/pprof/heap?gc=1&debug=1") as page:
                    profile = parse_text(page.read().decode())
            del still_open
    sizes = go_heap_sizes(bytes_by_component(profile))
    return process.resident_bytes, process.peak_resident_bytes, largest(sizes)


def largest(sizes):
    return max(ON_HEAP, key=sizes.__getitem__)


def main(binaries):
    print("| etcd | Experiment | RSS | Plain | Peak | Plain | Largest | Plain |")
    print("|---" * 8 + "|")
    errors, variations, matches = [], [], []
    for binary in binaries:
        for experiment in EXPERIMENTS:
            result = compare_memory(experiment, binary, node=False)
            etcd = result.stages[-1].etcd
            found = etcd.sizes["RSS"], etcd.peak_rss_bytes
            plain, again = (on_plain_etcd(experiment, binary) for _ in range(2))
            cells = [result.version, experiment.__name__]
            for size, first, second in zip(found, plain, again, strict=False):
                cells += [f"{size / MIB:.0f}", f"{first / MIB:.0f}, {second / MIB:.0f}"]
                errors.append(abs(size / first - 1))
                variations.append(abs(second / first - 1))
            cells += [largest(etcd.sizes), plain[2]]
            matches.append(cells[-1] == cells[-2])
            print("|", " | ".join(cells), "|", flush=True)
    for name, values in ("compare_memory", errors), ("another plain run", variations):
        print(f"{name}: median {median(values):.1%}, worst {max(values):.1%}")
    print(f"largest structure: {sum(matches)} of {len(matches)} agree")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(sys.argv[1:])
