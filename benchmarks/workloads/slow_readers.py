"""The server's memory while eight concurrent clients each read 100 MiB slowly.

The store has 100 values of 1 MiB. Each client has a flow control window of 256 KiB, and
reads at most that much per millisecond. The workload samples the server's anonymous
RSS, which excludes the mapped backend.
"""

import time
from contextlib import ExitStack, closing
from pathlib import Path
from selectors import EVENT_READ, DefaultSelector

from workloads.http2 import Connection
from workloads.servers import Running, first_put, key, running

from miniet.client import EtcdClient
from miniet.pb import rpc_pb2

TARGETS = ("miniet", "etcd")

CLIENTS = 8
VALUES = 100
VALUE_BYTES = 1 << 20
RANGE = rpc_pb2.RangeRequest(key=key(0), range_end=key(VALUES))
IN_FLIGHT_BYTES = CLIENTS * VALUES * VALUE_BYTES
TURN_S = 0.001


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    with running(target, directory) as server:
        first_put(server.endpoint)
        with EtcdClient(server.endpoint) as client:
            client.put_all(
                ((key(number), bytes(VALUE_BYTES)) for number in range(VALUES)),
                in_flight=1,
            )
        before_bytes = server.resident_bytes("RssAnon")
        started_s = time.perf_counter()
        peak_bytes = _read_slowly(server)
        took_s = time.perf_counter() - started_s
        grown_bytes = server.resident_bytes("RssAnon") - before_bytes
    return {
        "peak_of_in_flight": (peak_bytes - before_bytes) / IN_FLIGHT_BYTES,
        "peak_growth_mib": (peak_bytes - before_bytes) / 2**20,
        "growth_afterwards_mib": grown_bytes / 2**20,
        "took_s": took_s,
    }


def _read_slowly(server: Running) -> int:
    """Read all responses, and return the server's peak anonymous RSS in that time."""
    with ExitStack() as held, DefaultSelector() as selector:
        for _ in range(CLIENTS):
            connection = Connection(server.endpoint, window=1 << 18)
            held.enter_context(closing(connection))
            stream = connection.open(
                "KV/Range", RANGE.SerializeToString(), is_last=True
            )
            connection.flush()
            selector.register(connection, EVENT_READ, stream)
        peak_bytes = received_bytes = 0
        while selector.get_map():
            for ready, _ in selector.select(TURN_S):
                connection, stream = ready.fileobj, ready.data
                count = sum(len(data) for _, data in connection.read())
                received_bytes += count
                if connection.ended_count:
                    selector.unregister(connection)
                elif count:
                    connection.allow(stream, count)
            peak_bytes = max(peak_bytes, server.resident_bytes("RssAnon"))
            time.sleep(TURN_S)
    if received_bytes < IN_FLIGHT_BYTES:
        raise ConnectionError(f"{received_bytes} of {IN_FLIGHT_BYTES} bytes came")
    return peak_bytes
