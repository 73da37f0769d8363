"""The time from a put until all 1,000 watchers of the key have received the event.

Ten clients have 100 watchers each. Like etcd's own client, each uses one connection and
one stream. Another client sends the puts. In the first phase, it waits for all events
of a put before sending the next. In the second phase, it waits only for the put's
response. The clients count events by a marker in the values, without decoding them.
"""

import statistics
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from selectors import EVENT_READ, DefaultSelector

from workloads.http2 import Connection
from workloads.servers import CURRENT_TARGETS, first_put, running
from workloads.watchers import VALUE, Watchers, watching

from miniet.pb import rpc_pb2

TARGETS = CURRENT_TARGETS

STREAMS = 10
WATCHERS_PER_STREAM = 100
WATCHERS = STREAMS * WATCHERS_PER_STREAM
PUTS_ALONE = 30
PUTS = 200
PUT = rpc_pb2.PutRequest(key=b"key", value=VALUE)


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    with running(target, directory) as server:
        first_put(server.endpoint)
        resident_bytes = server.resident_bytes()
        with _watched(server.endpoint) as watched:
            waits_s = [watched.put_all(1) for _ in range(PUTS_ALONE)]
            cpu_s, own_s = server.cpu_s(), time.process_time()
            took_s = watched.put_all(PUTS)
            cpu_s, own_s = server.cpu_s() - cpu_s, time.process_time() - own_s
            grown_bytes = server.resident_bytes() - resident_bytes
    return {
        "events_per_s": WATCHERS * PUTS / took_s,
        "put_to_all_p50_ms": statistics.median(waits_s) * 1000,
        "server_cpu_us_per_event": cpu_s / (WATCHERS * PUTS) * 1e6,
        "client_cpu_share": own_s / took_s,
        "resident_growth_mib": grown_bytes / 2**20,
    }


class _Watched:
    """A client that sends puts, and the watch streams that receive the events."""

    def __init__(self, putting: Connection, watchers: Watchers) -> None:
        self._putting = putting
        self._selector = DefaultSelector()
        self._selector.register(putting, EVENT_READ)
        self._watchers = watchers
        for connection in watchers.connections:
            self._selector.register(connection, EVENT_READ)

    def put_all(self, count: int) -> float:
        """Send `count` puts in sequence; return the seconds until all events arrive."""
        missing = count * WATCHERS
        last = self._putting.ended_count + count
        started_s = time.perf_counter()
        self._put()
        while missing or self._putting.ended_count < last:
            for ready, _ in self._selector.select():
                connection = ready.fileobj
                if connection is not self._putting:
                    missing -= self._watchers.receive(connection)
                    continue
                answered = connection.ended_count
                connection.read()
                if answered < connection.ended_count < last:
                    self._put()
        return time.perf_counter() - started_s

    def _put(self) -> None:
        self._putting.open("KV/Put", PUT.SerializeToString(), is_last=True)
        self._putting.flush()


@contextmanager
def _watched(endpoint: str) -> Iterator[_Watched]:
    with (
        closing(Connection(endpoint)) as putting,
        watching(endpoint, STREAMS, 1) as watchers,
    ):
        watchers.create([rpc_pb2.WatchCreateRequest(key=PUT.key)] * WATCHERS)
        watchers.wait_created(WATCHERS)
        yield _Watched(putting, watchers)
