"""Clients of the sandbox that read their responses only when the user lets them."""

import threading
from contextlib import ExitStack, suppress

from miniet.client.errors import ClientError
from miniet.client.slow import SlowClient
from miniet.keys import key_text
from miniet.pb import rpc_pb2

_WAIT_S_MAX = 10.0


class WatchReader:
    """One watcher on its own connection, and a thread that reads its events."""

    def __init__(self, endpoint: str, key: bytes, *, prefix: bool) -> None:
        self.key = key_text(key) + "*" * prefix
        self.event_count = 0
        self.last_event = ""
        self.compact_revision = 0
        """Not 0 if the server has cancelled the watcher because of a compaction."""
        self._has_read = threading.Condition()
        self._may_read = threading.Event()
        self._may_read.set()
        with ExitStack() as stack:
            client = stack.enter_context(SlowClient(endpoint))
            self._stream = client.watch(key, prefix=prefix)
            self._connection = stack.pop_all()
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    @property
    def is_stalled(self) -> bool:
        """Whether the client has stopped reading."""
        return not self._may_read.is_set()

    def stall(self) -> None:
        """Stop reading, but keep the connection."""
        self._may_read.clear()

    def resume(self) -> None:
        """Read again."""
        self._may_read.set()

    def wait_for(self, event_count: int) -> None:
        """Wait until `event_count` events have arrived, or for `_WAIT_S_MAX`."""
        with self._has_read:
            self._has_read.wait_for(
                lambda: self.event_count >= event_count, _WAIT_S_MAX
            )

    def close(self) -> None:
        """Disconnect."""
        self._connection.close()
        self.resume()
        self._thread.join()

    def _read(self) -> None:
        with suppress(ClientError):  # the connection was closed
            while True:
                response = self._stream.receive()
                self._may_read.wait()
                self.compact_revision = response.compact_revision
                for event in response.events:
                    kind = "DELETE" if event.type else "PUT"
                    self.last_event = f"{kind} {key_text(event.kv.key)}"
                    self.event_count += 1
                with self._has_read:
                    self._has_read.notify_all()


class RangeReader:
    """One range request on its own connection, whose response is not yet read."""

    def __init__(self, endpoint: str, request: rpc_pb2.RangeRequest) -> None:
        self._client = SlowClient(endpoint)
        self._read = self._client.send_range(request)
        # Return only after the server has received the request.
        self._client.range(request.key, count_only=True)

    def finish(self) -> int:
        """Read the response, disconnect, and return the response's size."""
        with self._client:
            return int(self._read().ByteSize())

    def close(self) -> None:
        """Disconnect without reading."""
        self._client.close()
