"""Clients of the sandbox that read their responses only when the user lets them."""

import threading
from contextlib import ExitStack, suppress
from math import inf

from miniet.client.errors import ClientError
from miniet.client.slow import SlowClient
from miniet.common.keys import key_text
from miniet.pb import rpc_pb2


class WatchReader:
    """One watcher on its own connection, and a thread that reads its events."""

    def __init__(
        self, endpoint: str, key: bytes, *, prefix: bool, start_revision: int = 0
    ) -> None:
        self.endpoint = endpoint
        self.key = key_text(key) + "*" * prefix
        self.event_count = 0
        self.last_event = ""
        self.compact_revision = 0
        """The compaction revision, if the server canceled the watcher for it; else
        0."""
        self._wanted_count = inf  # the thread stalls at this event count
        self._wants_more = threading.Condition()
        with ExitStack() as stack:
            client = stack.enter_context(SlowClient(endpoint))
            self._stream = client.watch(
                key, prefix=prefix, start_revision=start_revision
            )
            self._connection = stack.pop_all()
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    @property
    def is_stalled(self) -> bool:
        """Whether the client has stopped reading, or is about to."""
        return self._wanted_count != inf

    def stall(self) -> None:
        """Stop reading, but keep the connection."""
        self.resume(0)

    def resume(self, event_count: float = inf) -> None:
        """Read again, and stall after `event_count` more events."""
        with self._wants_more:
            self._wanted_count = self.event_count + event_count
            self._wants_more.notify()

    def close(self) -> None:
        """Disconnect."""
        self._connection.close()
        self.resume()
        self._thread.join()

    def _read(self) -> None:
        with suppress(ClientError):  # the connection was closed
            while True:
                response = self._stream.receive()
                with self._wants_more:
                    while self.event_count >= self._wanted_count:
                        self._wants_more.wait()
                self.compact_revision = response.compact_revision
                for event in response.events:
                    kind = "DELETE" if event.type else "PUT"
                    self.last_event = f"{kind} {key_text(event.kv.key)}"
                    self.event_count += 1


class RangeReader:
    """One range request on its own connection, whose response is not yet read."""

    def __init__(self, endpoint: str, request: rpc_pb2.RangeRequest) -> None:
        self.endpoint = endpoint
        self._client = SlowClient(endpoint)
        self._read = self._client.send_range(request)
        # A round trip on the same connection ensures that the server has received the
        # first request.
        self._client.range(request.key, count_only=True)

    def wait(self) -> None:
        """Wait until the server has built the response, without reading it."""
        self._client.wait_for_range()

    def finish(self) -> int:
        """Read the response, disconnect, and return the response's size."""
        with self._client:
            return int(self._read().ByteSize())

    def close(self) -> None:
        """Disconnect without reading."""
        self._client.close()
