"""Compares the toy node's estimate for the keyIndex with a real etcd's heap profile.

    python -m benchmarks.key_index_estimate ETCD FIRST_SEED COUNT

Each seed draws a load with hot keys, deletes and a retention window, and takes about
half a minute. ETCD must be built with Go 1.20 or later; its profile is too coarse
otherwise.
"""

import sys
from functools import partial
from statistics import median
from types import SimpleNamespace

from miniet import Cluster
from miniet.common.units import MIB
from miniet.embedded.cluster.real_etcd import release_of_binary
from miniet.memory.components import GoComponent
from miniet.tools.comparison.etcd_calls import EtcdCalls
from tests.integration.node.compaction_loads import estimate, play_with_window
from tests.support.go_heap import EXACT_PROFILE, live_heap

WRITE_COUNT = 400_000
SCORED_BYTES_MIN = MIB
"""The profile's sampling error is 6% at this size, and more below it."""


def measure(binary, player):
    """Return the bytes of a real etcd's keyIndex after a load."""
    flags = ["--enable-pprof", "--unsafe-no-fsync"]
    options = {"environment": EXACT_PROFILE, "has_gates": False}
    with Cluster(1, command=binary, flags=flags, **options) as cluster:
        member = cluster.leader

        def restart():
            client.stop_for_restart()
            member.start()

        with EtcdCalls(member) as client:
            player(
                SimpleNamespace(txn=client.txn, compact=client.compact, restart=restart)
            )
        return live_heap(member.url)[GoComponent.MVCC]


def main(binary, first_seed, count):
    release, ratios = release_of_binary(binary).name, []
    for seed in range(first_seed, first_seed + count):
        player = partial(play_with_window, seed, WRITE_COUNT)
        estimated, measured = estimate(release, player), measure(binary, player)
        print(
            f"seed {seed}: estimate {estimated / MIB:5.2f} MiB, etcd {release} "
            f"{measured / MIB:5.2f} MiB, ratio {estimated / measured:.2f}",
            flush=True,
        )
        if measured >= SCORED_BYTES_MIN:
            ratios.append(estimated / measured)
    if ratios:
        print(
            f"{len(ratios)} loads above 1 MiB: ratio {min(ratios):.2f} to "
            f"{max(ratios):.2f}, median {median(ratios):.2f}"
        )


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(sys.argv[1], *map(int, sys.argv[2:]))
