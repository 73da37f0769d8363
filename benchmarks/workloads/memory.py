"""The memory retained per key, revision, connection, stream and watcher.

Three servers get the same load. `miniet_traced` attributes every byte to a component,
but tracing itself takes memory. For untraced miniet and for etcd, only RSS growth is
available. In the steps that put keys, RSS growth also includes the raft log and the
backend pages that were touched.
"""

from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from workloads.http2 import Connection
from workloads.servers import Running, fill, first_put, key, running

from miniet.client import EtcdClient
from miniet.memory.components import Component
from miniet.pb import rpc_pb2
from miniet.probe.capture import read_capture

TARGETS = ("miniet_traced", "miniet", "etcd")

KEYS = 20_000
CONNECTIONS = 1_000
WATCHERS_PER_STREAM = 10
WATCHERS = CONNECTIONS * WATCHERS_PER_STREAM


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    kind = "booked" if target == "miniet_traced" else "resident"
    with ExitStack() as stack:
        server = stack.enter_context(running(target, directory))
        first_put(server.endpoint)
        client = stack.enter_context(EtcdClient(server.endpoint))
        connections: list[Connection] = []
        steps: dict[str, tuple[Callable[[], None], int]] = {
            "key": (lambda: fill(client, 0, KEYS, 1), KEYS),
            "revision": (lambda: fill(client, 0, KEYS, 1), KEYS),
            "connection": (lambda: _connect(server, stack, connections), CONNECTIONS),
            "stream": (lambda: _open(connections), CONNECTIONS),
            "watcher": (lambda: _watch(connections), WATCHERS),
        }
        fill(client, KEYS, KEYS + 100, 1)  # warm up, to exclude one-time allocations
        figures = {}
        before_bytes = _held_bytes(server, kind)
        for name, (step, count) in steps.items():
            step()
            after_bytes = _held_bytes(server, kind)
            figures[f"{kind}_bytes_per_{name}"] = (after_bytes - before_bytes) / count
            before_bytes = after_bytes
    return figures


def _held_bytes(server: Running, kind: str) -> int:
    """Return the RSS if `kind` is "resident", otherwise the traced bytes.

    The traced bytes exclude the raft log, because its entries are truncated later.
    """
    if kind == "resident":
        return server.resident_bytes()
    traced = read_capture(server.endpoint).traced
    if traced is None:
        raise RuntimeError("the server does not trace")
    return traced.total_bytes - traced.bytes_by_component[Component.RAFT]


def _connect(server: Running, stack: ExitStack, connections: list[Connection]) -> None:
    """Open the connections, and send the initial HTTP/2 settings on each."""
    for _ in range(CONNECTIONS):
        connection = stack.enter_context(closing(Connection(server.endpoint)))
        connections.append(connection)
        connection.ping()


def _open(connections: list[Connection]) -> None:
    """Open a watch stream on each connection, without creating a watcher."""
    for connection in connections:
        connection.open("Watch/Watch")
        connection.ping()


def _watch(connections: list[Connection]) -> None:
    """Create the watchers, each on a different existing key."""
    for number, connection in enumerate(connections):
        creates = (
            rpc_pb2.WatchRequest(create_request=rpc_pb2.WatchCreateRequest(key=key(at)))
            for at in range(
                number * WATCHERS_PER_STREAM, (number + 1) * WATCHERS_PER_STREAM
            )
        )
        for create in creates:
            connection.send(1, create.SerializeToString())
        connection.wait_messages(WATCHERS_PER_STREAM)
