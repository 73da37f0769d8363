"""Puts of 256 bytes and ranges of one key through the JSON gateway."""

from dataclasses import replace
from pathlib import Path
from urllib.request import Request, urlopen

from workloads.h2load import Load, read, write
from workloads.puts import PUT
from workloads.servers import Running, first_put, running

from miniet.pb import rpc_pb2

TARGETS = ("miniet", "miniet_interpreted", "etcd")
NEEDS = ("h2load",)

PUTS = Load(method="KV/Put", request=PUT, connections=50, calls=10_000, is_json=True)
RANGES = replace(
    PUTS, method="KV/Range", request=rpc_pb2.RangeRequest(key=PUT.key), calls=20_000
)


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    with running(target, directory) as server:
        first_put(server.endpoint)
        figures = write(server, "put", PUTS)
        return figures | read(server, "range", RANGES, _answer(server, RANGES))


def _answer(server: Running, load: Load) -> bytes:
    """Send the load's request once, and return the response body."""
    with urlopen(Request(f"http://{server.endpoint}{load.path}", load.body)) as answer:
        body: bytes = answer.read()
    return body
