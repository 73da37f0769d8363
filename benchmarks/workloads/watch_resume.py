"""10,000 single-key watchers on 10 streams resume from 30,000 revisions ago.

The time includes creating the watchers. etcd pauses between its passes over the
history, so the server's CPU time is a fairer metric than the elapsed time.
"""

import time
from contextlib import closing
from pathlib import Path

from workloads.http2 import Connection
from workloads.servers import CURRENT_TARGETS, first_put, key, running
from workloads.watchers import VALUE, watching

from miniet.pb import rpc_pb2

TARGETS = CURRENT_TARGETS

WATCHERS, REVISIONS, CONNECTIONS = 10_000, 30_000, 10


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    requests = [
        rpc_pb2.WatchCreateRequest(key=key(number), start_revision=2)
        for number in range(WATCHERS)
    ]
    with running(target, directory) as server:
        first_put(server.endpoint)
        _write_history(server.endpoint)
        with watching(server.endpoint, CONNECTIONS, 1) as watchers:
            cpu_s, begun_s = server.cpu_s(), time.perf_counter()
            watchers.create(requests)
            watchers.wait_events(REVISIONS)
            took_s, cpu_s = time.perf_counter() - begun_s, server.cpu_s() - cpu_s
    return {"resume_ms": took_s * 1000, "resume_server_cpu_ms": cpu_s * 1000}


def _write_history(endpoint: str) -> None:
    keys = (key(number % WATCHERS) for number in range(REVISIONS))
    puts = (rpc_pb2.PutRequest(key=each, value=VALUE) for each in keys)
    with closing(Connection(endpoint)) as connection:
        connection.pipeline(("KV/Put", put.SerializeToString()) for put in puts)
