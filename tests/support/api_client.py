"""A thin gRPC client for etcd's API that exposes raw requests, responses and errors.

with ApiClient("127.0.0.1:2379") as client:
    client.put(b"a", b"1")  # the revision
    client.call("Put", key=b"a", value=b"1").header.revision
    client.refusal("Range", key=b"")  # Refusal("INVALID_ARGUMENT", "etcdserver...")
"""

import queue
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

import grpc
from google.protobuf.message import Message

from miniet.pb import health_pb2, memory_pb2, rpc_pb2, v3election_pb2, v3lock_pb2

ANSWER_SECONDS_MAX = 20.0

_OPTIONS = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    # Otherwise channels to one address share a connection and its reconnect backoff.
    ("grpc.use_local_subchannel_pool", 1),
]

_UNARY = {
    method.name: (
        f"/{service.full_name}/{method.name}",
        getattr(module, method.input_type.name),
        getattr(module, method.output_type.name),
    )
    for module in (rpc_pb2, v3lock_pb2, v3election_pb2, health_pb2, memory_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
    if not method.client_streaming and not method.server_streaming
}
"""Method name -> (path, request class, response class)."""


def path_of(name: str) -> str:
    """Return the gRPC path of a call."""
    return _UNARY[name][0]


def request_class(name: str) -> type[Message]:
    """Return the request class of a unary method."""
    found: type[Message] = _UNARY[name][1]
    return found


def response_class(name: str) -> type[Message]:
    """Return the response class of a unary method."""
    found: type[Message] = _UNARY[name][2]
    return found


@dataclass(frozen=True, slots=True)
class Refusal:
    """A call's gRPC status: the name of its code, and its message."""

    code: str
    text: str


class CallRefused(Exception):
    """The server returned an error, or could not be reached."""

    def __init__(self, error: Any) -> None:
        # `error` is a `Refusal`, or a grpcio RpcError, which has the call's status.
        self.refusal = (
            error
            if isinstance(error, Refusal)
            else Refusal(error.code().name, error.details() or "")
        )
        super().__init__(f"{self.refusal.code}: {self.refusal.text}")


class ApiClient:
    """One connection to a server, miniet or etcd.

    Every call raises `CallRefused` if the server refuses it.

    Args:
        server: an address, or a gRPC channel. Closing the client closes the channel.
    """

    def __init__(self, server: str | grpc.Channel) -> None:
        self.channel: Any = (
            grpc.insecure_channel(server, options=_OPTIONS)
            if isinstance(server, str)
            else server
        )
        self.metadata: tuple[tuple[str, str], ...] = ()
        """gRPC metadata for calls. `log_in` stores the auth token here."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the connection and every call on it."""
        self.channel.close()

    # Generic calls

    def unary(self, path: str, response_type: type[Message]) -> Any:
        """Return grpcio's callable for a unary path. It accepts a message or bytes."""
        return self.channel.unary_unary(
            path,
            request_serializer=_encoded,
            response_deserializer=response_type.FromString,
        )

    def send(self, name: str, request: Message | bytes, *, wait: bool = False) -> Any:
        """Call the method `name`, and return its response.

        Args:
            wait: wait for a connection instead of failing if there is none.
        """
        path, _, response_type = _UNARY[name]
        try:
            return self.unary(path, response_type)(
                request,
                timeout=ANSWER_SECONDS_MAX,
                wait_for_ready=wait,
                metadata=self.metadata,
            )
        except grpc.RpcError as error:
            raise CallRefused(error) from error

    def log_in(self, user: str, password: str) -> str:
        """Make all further calls as this user; return the token."""
        self.metadata = ()
        token = str(self.call("Authenticate", name=user, password=password).token)
        self.metadata = (("token", token),)
        return token

    def request(self, name: str, /, **fields: Any) -> Message:
        """Build the request message for the method `name`."""
        request: Message = _UNARY[name][1](**fields)
        return request

    def call(self, name: str, /, **fields: Any) -> Any:
        """Call the method `name` with a request built from `fields`."""
        return self.send(name, self.request(name, **fields))

    def refusal(self, name: str, /, **fields: Any) -> Refusal:
        """Make a call that must fail, and return its error."""
        try:
            answer = self.call(name, **fields)
        except CallRefused as error:
            return error.refusal
        raise AssertionError(f"{name} should fail, but it succeeded: {answer}")

    def attempt(self, path: str, request: Message | bytes) -> Refusal | None:
        """Send a request to any path. Return the error, or None on success."""
        try:
            self.channel.unary_unary(path)(
                _encoded(request), timeout=ANSWER_SECONDS_MAX
            )
        except grpc.RpcError as error:
            return CallRefused(error).refusal
        return None

    def begin(self, name: str, /, **fields: Any) -> Any:
        """Start a call, and return a future for its response."""
        path, _, response_type = _UNARY[name]
        call = self.unary(path, response_type)
        return call.future(self.request(name, **fields), timeout=ANSWER_SECONDS_MAX)

    # Streams

    def stream(self, path: str, requests: Iterable[bytes]) -> Any:
        """Open a bidirectional stream, and return an iterator of encoded responses."""
        call = self.channel.stream_stream(path)
        return call(iter(requests), timeout=ANSWER_SECONDS_MAX)

    def watch(self, **create: Any) -> WatchCall:
        """Open a watch stream; with arguments, create a first watcher on it."""
        stream = WatchCall(self.channel, self.metadata)
        if create:
            stream.create(**create)
        return stream

    def events(self, first_revision: int, last_revision: int) -> list[Any]:
        """Watch all keys and return the events of these revisions."""
        stream = self.watch(key=b"\0", range_end=b"\0", start_revision=first_revision)
        found: list[Any] = []
        try:
            for answer in stream.responses_until(last_revision):
                assert not answer.canceled, answer
                found += answer.events
        finally:
            stream.cancel()
        return found

    def keep_alive(self) -> StreamCall:
        """Open a stream of lease renewals."""
        return StreamCall(
            self.channel,
            "/etcdserverpb.Lease/LeaseKeepAlive",
            rpc_pb2.LeaseKeepAliveResponse,
            self.metadata,
        )

    def snapshot(self) -> list[rpc_pb2.SnapshotResponse]:
        """Download a snapshot of the backend, and return all its responses."""
        call = self.channel.unary_stream(
            "/etcdserverpb.Maintenance/Snapshot",
            request_serializer=_encoded,
            response_deserializer=rpc_pb2.SnapshotResponse.FromString,
        )
        request = rpc_pb2.SnapshotRequest()
        return list(call(request, timeout=ANSWER_SECONDS_MAX, metadata=self.metadata))

    def range_stream(self, **fields: Any) -> list[rpc_pb2.RangeStreamResponse]:
        """Call RangeStream, and return all its responses."""
        call = self.channel.unary_stream(
            "/etcdserverpb.KV/RangeStream",
            request_serializer=_encoded,
            response_deserializer=rpc_pb2.RangeStreamResponse.FromString,
        )
        request = rpc_pb2.RangeRequest(**fields)
        try:
            return list(
                call(request, timeout=ANSWER_SECONDS_MAX, metadata=self.metadata)
            )
        except grpc.RpcError as error:
            raise CallRefused(error) from error

    # The most frequent calls

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> int:
        """Write a key and return the revision."""
        answer = self.call("Put", key=key, value=value, lease=lease)
        return int(answer.header.revision)

    def range(self, key: bytes, range_end: bytes = b"", **fields: Any) -> Any:
        """Read keys; return the RangeResponse."""
        return self.call("Range", key=key, range_end=range_end, **fields)

    def everything(self) -> Any:
        """Read all keys; return the RangeResponse."""
        return self.range(b"\0", b"\0")

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None if the key does not exist."""
        pairs = self.range(key).kvs
        return pairs[0].value if pairs else None

    def delete(self, key: bytes, range_end: bytes = b"") -> Any:
        """Delete keys; return the DeleteRangeResponse."""
        return self.call("DeleteRange", key=key, range_end=range_end)

    def compact(self, revision: int, *, physical: bool = False) -> None:
        """Discard the history before `revision`."""
        self.call("Compact", revision=revision, physical=physical)

    def grant(self, ttl_s: int, lease_id: int = 0) -> int:
        """Grant a lease and return its ID. With ID 0, the server chooses the ID."""
        return int(self.call("LeaseGrant", TTL=ttl_s, ID=lease_id).ID)

    def leases(self) -> set[int]:
        """Return the ids of all leases."""
        return {lease.ID for lease in self.call("LeaseLeases").leases}

    def status(self) -> Any:
        """Return the StatusResponse."""
        return self.call("Status")

    def commit(self) -> None:
        """Force a backend commit by calling Hash, which commits first."""
        self.call("Hash")


class StreamCall:
    """A bidirectional streaming call. A background thread queues its responses."""

    def __init__(
        self,
        channel: Any,
        path: str,
        response_type: type[Message],
        metadata: tuple[tuple[str, str], ...] = (),
    ) -> None:
        self._requests: queue.SimpleQueue[Message | bytes | None] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[Any] = queue.SimpleQueue()
        open_call = channel.stream_stream(
            path,
            request_serializer=_encoded,
            response_deserializer=response_type.FromString,
        )
        requests = iter(self._requests.get, None)
        self._call = open_call(requests, metadata=metadata)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def send(self, request: Message | bytes) -> None:
        """Send one message."""
        self._requests.put(request)

    def half_close(self) -> None:
        """Signal that the client will send no more requests."""
        self._requests.put(None)

    def cancel(self) -> None:
        self._call.cancel()

    def receive(self) -> Any:
        """Return the next response.

        Raises:
            CallRefused: the stream ended with an error.
            EOFError: the stream ended normally.
            queue.Empty: no response arrived in time.
        """
        answer = self._answers.get(timeout=ANSWER_SECONDS_MAX)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def _read(self) -> None:
        try:
            for answer in self._call:
                self._answers.put(answer)
        except grpc.RpcError as error:
            self._answers.put(CallRefused(error))
        else:
            self._answers.put(EOFError())
        finally:
            self._requests.put(None)  # lets grpcio's request-sending thread exit


class WatchCall(StreamCall):
    """A watch stream."""

    def __init__(
        self, channel: Any, metadata: tuple[tuple[str, str], ...] = ()
    ) -> None:
        path = "/etcdserverpb.Watch/Watch"
        super().__init__(channel, path, rpc_pb2.WatchResponse, metadata)

    def create(self, **fields: Any) -> None:
        """Send a create request. Use `receive` to get the response."""
        create = rpc_pb2.WatchCreateRequest(**fields)
        self.send(rpc_pb2.WatchRequest(create_request=create))

    def created(self, **fields: Any) -> Any:
        """Send a create request, and return the next response."""
        self.create(**fields)
        return self.receive()

    def cancel_watcher(self, watch_id: int) -> None:
        """Send a cancel request for one watcher."""
        cancel = rpc_pb2.WatchCancelRequest(watch_id=watch_id)
        self.send(rpc_pb2.WatchRequest(cancel_request=cancel))

    def request_progress(self) -> None:
        """Request a progress notification."""
        progress = rpc_pb2.WatchProgressRequest()
        self.send(rpc_pb2.WatchRequest(progress_request=progress))

    def events(self, count: int) -> list[Any]:
        """Receive until there are `count` events, and return them."""
        found: list[Any] = []
        while len(found) < count:
            found += self.receive().events
        assert len(found) == count
        return found

    def responses_until(self, revision: int) -> Iterator[Any]:
        """Yield responses until one has an event at or after `revision`."""
        while True:
            response = self.receive()
            yield response
            if response.events and response.events[-1].kv.mod_revision >= revision:
                return


def _encoded(request: Message | bytes) -> bytes:
    return request if isinstance(request, bytes) else request.SerializeToString()
