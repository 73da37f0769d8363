"""Durable puts of 256 bytes to a key with 100 watchers on 10 connections.

The watchers have a stream each, or share one per connection. The time runs until the
last watcher has the last event. A server that keeps up sends 100 responses per put; one
that sends fewer has fallen behind and merged revisions, which is less work.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from workloads.h2load import Load, write
from workloads.servers import CURRENT_TARGETS, first_put, running
from workloads.watchers import VALUE, watching

from miniet.pb import rpc_pb2

TARGETS = CURRENT_TARGETS
NEEDS = ("h2load",)

CONNECTIONS, WATCHERS, PUTS = 10, 100, 10_000
STREAMS = {"own_streams": 10, "shared_streams": 1}
"""Streams on each connection."""


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    figures = {}
    with running(target, directory) as server, ThreadPoolExecutor(1) as pool:
        first_put(server.endpoint)
        for name, streams in STREAMS.items():
            put = rpc_pb2.PutRequest(key=name.encode(), value=VALUE)
            load = Load(
                method="KV/Put", request=put, connections=10, streams=10, calls=PUTS
            )
            with watching(server.endpoint, CONNECTIONS, streams) as watchers:
                watchers.create([rpc_pb2.WatchCreateRequest(key=put.key)] * WATCHERS)
                watchers.wait_created(WATCHERS)
                sent_count = _sent_count(server.endpoint)
                cpu_s, begun_s = server.cpu_s(), time.perf_counter()
                writing = pool.submit(write, server, name, load)
                watchers.wait_events(PUTS * WATCHERS)
                took_s, cpu_s = time.perf_counter() - begun_s, server.cpu_s() - cpu_s
                writing.result()
                sent_count = _sent_count(server.endpoint) - sent_count
            figures[f"{name}_responses_per_put"] = sent_count / PUTS
            figures[f"{name}_per_s"] = PUTS / took_s
            figures[f"{name}_server_cpu_us"] = cpu_s / PUTS * 1e6
    return figures


def _sent_count(endpoint: str) -> float:
    """Return the number of watch responses that the server has sent."""
    with build_opener(ProxyHandler({})).open(f"http://{endpoint}/metrics") as page:
        text = page.read().decode()
    pattern = r'^grpc_server_msg_sent_total.*"etcdserverpb\.Watch".* (\S+)$'
    return sum(map(float, re.findall(pattern, text, re.MULTILINE)))
