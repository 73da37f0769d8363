"""Durable puts of 256 bytes to one key, by few clients and by many."""

from pathlib import Path

from workloads.h2load import Load, write
from workloads.servers import CURRENT_TARGETS, first_put, running

from miniet.pb import rpc_pb2

TARGETS = CURRENT_TARGETS
NEEDS = ("h2load",)

PUT = rpc_pb2.PutRequest(key=b"key", value=bytes(256))

SHAPES = ((1, 1, 2_000), (10, 10, 40_000), (100, 10, 40_000), (1_000, 1, 20_000))
"""For each load: connections, streams per connection, and total calls."""


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    figures = {}
    with running(target, directory) as server:
        first_put(server.endpoint)
        for connections, streams, calls in SHAPES:
            load = Load(
                method="KV/Put",
                request=PUT,
                connections=connections,
                streams=streams,
                calls=calls,
            )
            figures |= write(server, f"put_{connections}x{streams}", load)
        figures["resident_mib"] = server.resident_bytes() / 2**20
    return figures
