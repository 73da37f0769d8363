"""Runs the same experiments on a `ToyNode` and a real etcd, and compares the memory.

    python benchmarks/memory_beside_etcd.py ETCD [EXPERIMENT...]

ETCD is the path of an etcd binary; the node emulates its release. A full run takes a
few minutes, and needs Linux, 4 GiB of memory and 3 GiB of disk.

For an experiment of your own, use `miniet.compare_memory`, which does the measuring.
Here, each stage yields its rows of the table, as {kind of memory: label}.
"""

import sys
from contextlib import ExitStack
from dataclasses import dataclass

from miniet import MinietError, compare_memory
from miniet.common.units import KIB, MIB, size
from miniet.embedded.cluster.real_etcd import release_of_binary

EXPERIMENTS = {}


def experiment(**settings):
    """Register an experiment. `settings` go to `ToyNode`, and to etcd as flags."""

    def register(function):
        EXPERIMENTS[function.__name__] = function, settings
        return function

    return register


@experiment()
def article(etcd, count=1000):
    for _ in range(count):
        revision = etcd.put("key", bytes(MIB))
    yield {"file": f"{count:,} puts of 1 MiB to one key"}
    etcd.compact(revision)
    yield {"file": "... compacted", "resident": "... compacted"}
    etcd.defragment()
    yield {"file": "... and defragmented", "heap": "... and defragmented"}


@experiment(snapshot_count=100)
def truncation(etcd, count=200):
    for _ in range(count):
        etcd.put("key", bytes(MIB))
    yield {"heap": f"{count} puts of 1 MiB, with `snapshot_count=100`"}
    for _ in range(5200):
        etcd.put("key", bytes(KIB))
    yield {"heap": "... and 5,200 puts of 1 KiB"}


@experiment()
def long_keys(etcd, count=20_000):
    for first in range(0, count, 100):
        etcd.txn(success={f"{first + n:01024}": "v" for n in range(100)})
    yield {"heap": f"{count:,} keys of 1 KiB"}
    etcd.delete("0", prefix=True)
    etcd.compact(etcd.put("last"))
    yield {"heap": "... deleted and compacted"}


@experiment(snapshot_count=100, snapshot_catchup_entries=10)
def versions(etcd, count=2000):
    for _ in range(count):
        etcd.txn(success={f"{n:016}": "v" for n in range(100)})
    yield {"heap": f"100 keys of {count:,} versions, with a short raft log"}
    etcd.compact(etcd.put("last"))
    yield {"heap": "... compacted"}
    etcd.compact(etcd.put("last"))
    yield {"heap": "... compacted again"}


@experiment(snapshot_count=1000)
def restart(etcd, count=1300):
    for number in range(count):
        etcd.put(f"/pods/{number}", bytes(64 * KIB))
    yield {
        "resident": f"{count:,} keys of 64 KiB, with `snapshot_count=1000`",
        "heap": "... before a restart",
    }
    etcd.restart()
    yield {"heap": "... after it", "resident": "... after it"}


@experiment()
def leases(etcd, count=10_000):
    for _ in range(count):
        etcd.lease(3600)
    yield {"heap": f"{count:,} leases", "file": "... in the backend"}


@experiment()
def watch_streams(etcd, count=500):
    with ExitStack() as streams:
        for number in range(count):
            streams.enter_context(etcd.watch(f"/pods/{number}"))
        yield {"heap": f"{count} watch streams"}


@experiment(snapshot_count=10, snapshot_catchup_entries=10)
def slow_watcher(etcd, count=300):
    with etcd.watch("key"):
        for _ in range(count):
            etcd.put("key", bytes(256 * KIB))
        label = f"An unread watcher, {count} puts of 256 KiB, and a short raft log"
        yield {"heap": label}


@experiment()
def ranges(etcd, count=100):
    for number in range(count):
        etcd.put(f"/pods/{number}", bytes(MIB))
    yield {}
    for label, options in {
        f"A range over {count} values of 1 MiB": {},
        "... `keys_only`": {"keys_only": True},
        "... `limit=1`, sorted": {"limit": 1, "sort_order": "DESCEND"},
        "... `limit=1`, filtered": {"limit": 1, "min_mod_revision": 5},
        "... `limit=10`": {"limit": 10},
    }.items():
        etcd.range("/pods/", prefix=True, **options)
        yield {"peak": label}


@dataclass
class Reading:
    label: str
    kind: str
    size_bytes: int
    estimate_bytes: int | None = None


def readings(label, kind, stage):
    """Return one row as (the node's reading, etcd's)."""
    node, etcd = stage.node, stage.etcd
    on_node, on_etcd = {
        "heap": (node.heap_bytes, etcd.heap_bytes),
        "file": (node.file_bytes, etcd.file_bytes),
        "resident": (node.resident_bytes, etcd.resident_bytes),
        # Unlike RSS, the allocated bytes do not depend on the earlier stages.
        "peak": (node.traced_peak_bytes, etcd.allocated_bytes),
    }[kind]
    estimate_bytes = node.estimate_bytes if kind == "heap" else None
    return Reading(label, kind, on_node, estimate_bytes), Reading(label, kind, on_etcd)


def compare(binary, name, **arguments):
    """Run an experiment on a `ToyNode` and on etcd; return (node, etcd) readings."""
    function, settings = EXPERIMENTS[name]
    settings = dict(settings)
    has_flag = release_of_binary(binary).catch_up_flag
    if not has_flag and settings.pop("snapshot_catchup_entries", None):
        print(f"{name}: this etcd always keeps 5,000 raft entries", file=sys.stderr)
    rows_by_stage = {}

    def stages(etcd):
        for number, rows in enumerate(function(etcd, **arguments)):
            rows_by_stage[number] = rows
            yield

    result = compare_memory(stages, binary, **settings)
    return [
        readings(label, kind, stage)
        for number, stage in enumerate(result.stages)
        for kind, label in rows_by_stage[number].items()
    ]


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
