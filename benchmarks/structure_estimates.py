"""Compares every route's figure for etcd's structures with a real etcd's heap profile.

    python -m benchmarks.structure_estimates ETCD FIRST_SEED COUNT

Each seed draws a load with hot keys, deletes, leases, a retention window, restarts and
low raft log flags, and takes about half a minute. It is played on a `ToyNode`, on a
`Server` and on etcd. ETCD should be built with Go 1.20 or later; its profile is much
coarser otherwise.
"""

import random
import re
import subprocess
import sys
import tempfile
import tracemalloc
from collections import defaultdict
from contextlib import nullcontext
from math import sqrt
from statistics import median
from types import SimpleNamespace

import miniet
from miniet.common.units import MIB, parse_size
from miniet.diagnosis.evidence import collect
from miniet.embedded.cluster.real_etcd import release_of_binary
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import Selection
from miniet.memory.predict import predict_capture
from miniet.memory.structures import ON_HEAP
from miniet.tools.comparison.etcd_calls import EtcdCalls
from tests.support.go_heap import EXACT_PROFILE, live_heap, sampling_error

WRITE_COUNT = 150_000
SCORED_BYTES_MIN = MIB
AGREEMENT, ACCURACY = 0.02, 0.15
"""The targets: between the node and the server, and between them and etcd."""
SAMPLED_BYTES = 4096  # of `EXACT_PROFILE`
FIELDS = {"raft log": "raft_log", "keyIndex": "index", "lease heap": "leases"}


def drawn_flags(seed, release):
    """Return the raft log flags of a load: the defaults, or low ones."""
    rng = random.Random(-seed)
    flags = {}
    if rng.random() < 0.5:
        flags["snapshot_count"] = rng.choice([500, 1000, 3000])
        if release.catch_up_flag:
            flags["snapshot_catchup_entries"] = rng.choice([200, 500, 2000])
    return flags


def play(seed, member):
    """Write hot and cold keys, delete some, and compact behind a retention window."""
    rng = random.Random(seed)
    key_count = round(200 * 200 ** rng.random())
    hot_count = rng.choice([key_count, 1 + key_count // 5, 1 + key_count // 50])
    hot_share, delete_share = rng.choice([0.5, 0.9]), rng.choice([0, 0, 0.02, 0.3])
    new_share = rng.choice([0, 0, 0.1])  # these keys sort between the older ones
    paddings = rng.choice([[0], [0, 40], [10, 30, 100]])
    value_sizes = rng.choice([[10], [200], [10, 50, 1000]])
    width = rng.choice([20, 40, 100])
    txn_count = WRITE_COUNT // width
    window = round(txn_count * rng.choice([0, 0.02, 0.1, 0.25]))
    interval = max(1, round(txn_count * rng.choice([0.01, 0.05, 0.3])))
    last = txn_count - 1
    restart_at = rng.choice([None, None, rng.randrange(txn_count), last])
    live = set()

    def drawn_key():
        if rng.random() < new_share:
            number = rng.randrange(10**9)
        else:
            number = rng.randrange(hot_count if rng.random() < hot_share else key_count)
        return f"/pods/{number}" + "x" * paddings[number % len(paddings)]

    for _ in range(rng.choice([0, 0, 0, 4000])):
        member.lease(3600)
    for number in range(txn_count):
        txn = {}
        for key in dict.fromkeys(drawn_key() for _ in range(width)):
            is_delete = key in live and rng.random() < delete_share
            txn[key] = None if is_delete else bytes(rng.choice(value_sizes))
            live.discard(key) if is_delete else live.add(key)
        member.txn(success=txn)
        if number % interval == 0 and number > window:
            member.compact(number + 2 - window)
        if number == restart_at:
            member.restart()


def calls_of(client, restart):
    """Return the calls that `play` needs, with `restart` added to a client's."""
    return SimpleNamespace(
        txn=client.txn, compact=client.compact, lease=client.lease, restart=restart
    )


def estimates_of(member):
    tracemalloc.start()  # `memory` requires it, but the writes need not be traced
    try:
        return member.memory().etcd
    finally:
        tracemalloc.stop()


def exact_routes(seed, release, flags):
    """Return {route: {structure: bytes}} for the routes that see the requests."""
    with miniet.ToyNode(emulate=release.name, **flags) as node:
        play(seed, node)
        figures = {"node": estimates_of(node)}
    has_wal = seed % 2
    with (
        tempfile.TemporaryDirectory() if has_wal else nullcontext() as data_dir,
        miniet.Server(
            emulate=release.name,
            data_dir=data_dir,
            unsafe_no_fsync=True,
            **flags,
        ) as server,
    ):
        play(seed, calls_of(server.client(), server.restart))
        figures["Server"], found = estimates_of(server), server.inspect()
        predicted = predict_capture(server.capture()).components
    sizes = {name: getattr(found, field).size for name, field in FIELDS.items()}
    figures["Server.inspect"] = {name: size.etcd_bytes for name, size in sizes.items()}
    figures["Server.capture"] = {
        name: predicted[ON_HEAP[name]].likely for name in FIELDS
    }
    return figures


def command_line(flags, release):
    names = {
        "snapshot_count": "snapshot-count",
        "snapshot_catchup_entries": release.catch_up_flag,
    }
    return [f"--{names[name]}={value}" for name, value in flags.items()]


def outside_routes(member):
    """Return {route: {structure: (low, high)}} for a running etcd."""
    ranges = {}
    for route, options in (
        ("memory, on the host", {}),
        ("memory, remote", {"remote": True}),
        ("memory, remote, no pprof", {"remote": True, "pprof": False}),
    ):
        capture = collect(member.url, keys=False, interval_s=0, **options).capture
        ranges[route] = predicted_ranges(capture)
    found = inspect_files(member.data_dir, Selection.of(None, False, 1))
    sizes = {"raft log": found.raft_log.size, "keyIndex": found.index.size}
    ranges["inspect DIR"] = {
        name: (size.etcd_bytes_min, size.etcd_bytes_max) for name, size in sizes.items()
    }
    ranges["keys ENDPOINT"] = {"keyIndex": range_by_keys(member.url)}
    return ranges


def predicted_ranges(capture):
    bands = predict_capture(capture).components
    return {
        name: (bands[ON_HEAP[name]].low, bands[ON_HEAP[name]].high)
        for name in ("raft log", "keyIndex")
    }


def range_by_keys(url):
    """Return the keyIndex in the last row of the table of `miniet keys`."""
    command = [sys.executable, "-m", "miniet", "keys", url]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    unit, rows = re.search(r"([KM]iB)\nprefix.*\n((?:.+\n)+)", text).groups()
    ends = rows.split()[-1].replace(",", "").split("-")
    return parse_size(ends[0] + unit), parse_size(ends[-1] + unit)


def measure(seed, binary, release, flags):
    """Return etcd's sizes and the routes' ranges: now, and after a restart."""
    flags = ["--enable-pprof", "--unsafe-no-fsync", *command_line(flags, release)]
    options = {"environment": EXACT_PROFILE, "has_gates": False}
    with miniet.Cluster(1, command=binary, flags=flags, **options) as cluster:
        member = cluster.leader

        def restart():
            client.stop_for_restart()
            member.start()

        with EtcdCalls(member) as client:
            play(seed, calls_of(client, restart))
            ranges = outside_routes(member)
            now = live_heap(member.url)
            client.stop_for_restart()
            stored = predicted_ranges(collect(member.data_dir, keys=False).capture)
            member.start()
        return (now, ranges), (live_heap(member.url), {"memory DIR, restart": stored})


def score(seed, binary, release, errors, widths):
    """Play one load, print its figures, and add them to `errors` and `widths`."""
    flags = drawn_flags(seed, release)
    exact, readings = (
        exact_routes(seed, release, flags),
        measure(seed, binary, release, flags),
    )
    print(f"seed {seed} {' '.join(command_line(flags, release))}", flush=True)
    for name in FIELDS:
        if (truth := readings[0][0][ON_HEAP[name]]) >= SCORED_BYTES_MIN:
            node, *servers = (figures[name] for figures in exact.values())
            apart = max(abs(each / node - 1) for each in servers)
            errors[name, "node and Server", AGREEMENT].append(apart)
            for route in ("node", "Server"):
                error = abs(exact[route][name] / truth - 1)
                errors[name, f"{route} and etcd", ACCURACY].append(error)
            shown = (f"{route} {each[name] / MIB:.2f}" for route, each in exact.items())
            print(f"  {name}: etcd {truth / MIB:.2f}, {', '.join(shown)}")
    for truths, ranges in readings:
        for route, bands in ranges.items():
            for name, (low, high) in bands.items():
                if (truth := truths[ON_HEAP[name]]) >= SCORED_BYTES_MIN:
                    noise = sampling_error(release.name, truth)
                    noise = noise or 3 * sqrt(truth * SAMPLED_BYTES)
                    is_inside = low - noise <= truth <= high + noise
                    widths[name, route].append((is_inside, (high - low) / truth))
                    if not is_inside:
                        print(
                            f"  OUTSIDE {name}, {route}: etcd {truth / MIB:.2f}, range "
                            f"{low / MIB:.2f} to {high / MIB:.2f}"
                        )


def main(binary, first_seed, count):
    release = release_of_binary(binary)
    errors, widths = defaultdict(list), defaultdict(list)
    for seed in range(first_seed, first_seed + count):
        score(seed, binary, release, errors, widths)
    print(f"\netcd {release.name}, structures above 1 MiB")
    for (name, pair, target), found in sorted(errors.items()):
        print(
            f"{name}, {pair}: {sum(each <= target for each in found)} of {len(found)} "
            f"within {target:.0%}; median {median(found):.1%}, worst {max(found):.1%}"
        )
    for (name, route), found in sorted(widths.items()):
        inside, shares = zip(*found, strict=True)
        print(
            f"{name}, {route}: {sum(inside)} of {len(found)} in the range; its median "
            f"width is {median(shares):.2f} times etcd's size"
        )


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(sys.argv[1], *map(int, sys.argv[2:]))
