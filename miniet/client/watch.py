"""`WatchStream`: a watch call with any number of watchers."""

from collections import deque
from collections.abc import Callable, Iterable
from queue import Queue
from typing import Any, Self

import grpc

from miniet.client.calls import Event, event_of
from miniet.client.channel import Closer
from miniet.client.errors import ClientError, CompactedError
from miniet.client.watchdog import Watchdog
from miniet.pb import rpc_pb2


def watcher_of(
    key: bytes, range_end: bytes = b"", *, start_revision: int = 0
) -> rpc_pb2.WatchCreateRequest:
    """Return the request that creates a watcher, for `EtcdClient.watch`.

    Args:
        start_revision: the first revision to watch; 0 means the next revision.
    """
    return rpc_pb2.WatchCreateRequest(
        key=key, range_end=range_end, start_revision=start_revision
    )


class WatchStream:
    """A watch stream, open until it is cancelled or its `with` block ends.

    Iterate over it for `Event`s, or call `receive` for raw responses.

    Unread responses fill gRPC's window (64 KiB), then wait in the server. So a stream
    that is never read becomes a slow watcher.
    """

    def __init__(
        self,
        channel: grpc.Channel,
        creates: Iterable[rpc_pb2.WatchCreateRequest],
        error_of: Callable[[str, grpc.RpcError], ClientError],
        metadata: tuple[tuple[str, str], ...] = (),
        timeout_s: float = 30.0,
        closer: Closer | None = None,
    ) -> None:
        """Open the stream and request its watchers. Use `EtcdClient.watch` instead."""
        # Queuing None ends the request stream; do that only after the call has ended.
        # Doing it earlier would half-close the stream, and etcd's grpc-proxy then ends
        # the watch.
        requests: Queue[rpc_pb2.WatchRequest | None] = Queue()
        for create in creates:
            requests.put(rpc_pb2.WatchRequest(create_request=create))
        self._requests = requests
        self._error_of = error_of
        self._timeout_s = timeout_s
        self._watchdog: Watchdog | None = None  # started by the first timed wait
        self._events: deque[Event] = deque()
        self.watcher_count = requests.qsize()
        self._closer = closer or Closer()
        with self._closer:
            self._call: Any = channel.stream_stream(
                "/etcdserverpb.Watch/Watch",
                request_serializer=rpc_pb2.WatchRequest.SerializeToString,
                response_deserializer=rpc_pb2.WatchResponse.FromString,
            )(iter(requests.get, None), metadata=metadata)
            if not self._call.add_callback(lambda: requests.put(None)):
                requests.put(None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.cancel()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        """Wait for the next event.

        Raises:
            CompactedError: the next revision has been compacted.
            ClientError: the stream has ended, or was cancelled because nothing arrived
                within the client's timeout.
        """
        while not self._events:
            self._accept(self._receive_in_time())
        return self._events.popleft()

    def _accept(self, response: rpc_pb2.WatchResponse) -> None:
        if response.compact_revision:
            raise CompactedError(response.compact_revision)
        if response.canceled:
            raise ClientError(f"the watch was cancelled: {response.cancel_reason}")
        self._events.extend(map(event_of, response.events))

    def _receive_in_time(
        self, problem: str = "no watch event arrived"
    ) -> rpc_pb2.WatchResponse:
        if self._watchdog is None:
            with self._closer:
                self._watchdog = Watchdog(self._call, self._timeout_s)
        try:
            self._watchdog.begin_wait(self._call)
            return self.receive()
        except ClientError:
            if not self._watchdog.has_fired:
                raise
            self._watchdog.has_fired = False  # later calls report the ended stream
            message = f"{problem} within {self._timeout_s:g} s"
            raise ClientError(message, "DEADLINE_EXCEEDED") from None
        finally:
            self._watchdog.end_wait()

    def wait_created(self) -> None:
        """Read responses until the server has created every watcher.

        Raises:
            ClientError: a watcher was refused, the stream has ended, or the server was
                silent for the client's timeout.
        """
        created = 0
        while created < self.watcher_count:
            response = self._receive_in_time("the server did not create the watcher")
            if response.canceled:
                raise ClientError(
                    f"the server refused to create a watcher: {response.cancel_reason}"
                )
            created += response.created
        if self._watchdog:  # a stream that nobody iterates over needs no such thread
            with self._closer:
                self._watchdog.stop()
            self._watchdog = None

    def receive(self) -> rpc_pb2.WatchResponse:
        """Wait for the next WatchResponse and return it."""
        try:
            with self._closer:
                response: rpc_pb2.WatchResponse = next(self._call)
            return response
        except grpc.RpcError as error:
            raise self._error_of("Watch/Watch", error) from error
        except StopIteration:
            raise ClientError("the watch stream has ended") from None

    def cancel(self) -> None:
        """End the stream."""
        with self._closer:
            self._call.cancel()
