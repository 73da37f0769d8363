"""Reads of one key, linearizable and serializable, and of 1,000 keys.

There are no concurrent writes, which is etcd's best case.

etcd 3.4 copies its read buffer for every read. The buffer keeps the size of the largest
batch of puts until etcd commits a batch without puts. In one run, a serializable read
took 52 us of CPU time with no earlier puts, 106 us after a few puts, and 312 us after
loading 10,000 keys. So before the reads, this workload grants leases to trigger commits
without puts.
"""

import time
from pathlib import Path

from workloads.h2load import Load, framed, read
from workloads.servers import CURRENT_TARGETS, fill, first_put, key, running

from miniet.client import EtcdClient
from miniet.pb import rpc_pb2

TARGETS = CURRENT_TARGETS
NEEDS = ("h2load",)

KEYS = 10_000
TTL_S = 600
BATCH_S = 0.3
"""The wait for a backend commit. Both servers commit every 0.1 s."""
ONE = key(KEYS // 2)

RANGES = {
    "linearizable": (rpc_pb2.RangeRequest(key=ONE), 10, 40_000),
    "serializable": (rpc_pb2.RangeRequest(key=ONE, serializable=True), 10, 40_000),
    "thousand_keys": (rpc_pb2.RangeRequest(key=ONE, range_end=key(6_000)), 1, 2_000),
}
"""For each load: the request, streams on each of ten connections, and total calls."""


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    figures = {}
    with running(target, directory) as server, EtcdClient(server.endpoint) as client:
        first_put(server.endpoint)
        fill(client, 0, KEYS)
        for _ in range(2):
            time.sleep(BATCH_S)
            client.grant(TTL_S)
        time.sleep(BATCH_S)
        for name, (request, streams, calls) in RANGES.items():
            load = Load(
                method="KV/Range",
                request=request,
                connections=10,
                streams=streams,
                calls=calls,
            )
            answer = client.call(load.method, request, rpc_pb2.RangeResponse)
            figures |= read(server, name, load, framed(answer))
        figures["resident_mib"] = server.resident_bytes() / 2**20
    return figures
