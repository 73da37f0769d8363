"""Watch clients that count events by a marker in the values, without decoding them."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from selectors import EVENT_READ, DefaultSelector

from workloads.http2 import Connection
from workloads.servers import ANSWER_TIMEOUT_S

from miniet.pb import rpc_pb2

MARK = b"<the mark in a value>"
VALUE = MARK + bytes(256 - len(MARK))


class Watchers:
    """Watch streams on several connections."""

    def __init__(self, connections: list[Connection], streams: int) -> None:
        self._connections = connections
        self._streams = [
            (connection, connection.open("Watch/Watch"))
            for connection in connections
            for _ in range(streams)
        ]
        # Keep the last bytes of each stream, because a marker may span two reads.
        self._tails = dict.fromkeys(self._streams, b"")

    def create(self, requests: Sequence[rpc_pb2.WatchCreateRequest]) -> None:
        """Spread the requests evenly over the streams."""
        for number, (connection, stream) in enumerate(self._streams):
            for request in requests[number :: len(self._streams)]:
                create = rpc_pb2.WatchRequest(create_request=request)
                connection.send(stream, create.SerializeToString())
            connection.flush()

    def wait_created(self, count: int) -> None:
        """Receive the responses to `count` requests; no event may arrive meanwhile."""
        for connection in self._connections:
            connection.wait_messages(count // len(self._connections))

    def wait_events(self, count: int) -> None:
        """Receive `count` events with the value `VALUE`, summed over all streams."""
        with DefaultSelector() as selector:
            for connection in self._connections:
                selector.register(connection, EVENT_READ, connection)
            while count > 0:
                ready = selector.select(ANSWER_TIMEOUT_S)
                if not ready:
                    raise TimeoutError(f"{count} events did not arrive")
                count -= sum(self.receive(each.data) for each, _ in ready)

    def receive(self, connection: Connection) -> int:
        """Read from one connection, and return the number of events."""
        parts = defaultdict(list)
        for stream, data in connection.read():
            parts[stream].append(data)
        count = 0
        for stream, received in parts.items():
            data = b"".join((self._tails[connection, stream], *received))
            self._tails[connection, stream] = data[1 - len(MARK) :]
            count += data.count(MARK)
        return count

    @property
    def connections(self) -> list[Connection]:
        """The connections, for a caller that also waits for other sockets."""
        return self._connections


@contextmanager
def watching(endpoint: str, connections: int, streams: int) -> Iterator[Watchers]:
    """Open connections, each with `streams` watch streams."""
    with ExitStack() as stack:
        opened = [
            stack.enter_context(closing(Connection(endpoint)))
            for _ in range(connections)
        ]
        yield Watchers(opened, streams)
