"""`EtcdClient`: etcd's API as plain blocking calls on one connection."""

import json
import re
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import chain, islice
from operator import methodcaller
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

import grpc
from google.protobuf.message import Message

from miniet.client.calls import Calls, check_request, interval
from miniet.client.channel import Closer, open_channel, why_unreachable
from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.client.errors import ClientError, error_of
from miniet.client.patched import check_threads, grpc_timeout
from miniet.client.watch import WatchStream, watcher_of
from miniet.client.watchdog import Watchdog
from miniet.common.callbacks import check_function, check_result
from miniet.common.keys import to_bytes
from miniet.pb import memory_pb2, rpc_pb2

if TYPE_CHECKING:
    from miniet.memory.inspection.model import Inspection

TIMEOUT_S = 30.0
"""Default timeout of a call."""
CALLS_IN_FLIGHT = 32
"""Maximum number of concurrent calls in bulk methods. More are not faster, because
grpcio's client is the bottleneck."""

STALE_TOKEN = ("invalid auth token", "revision of auth store is old")
"""Suffixes of the errors after which the client logs in again and retries."""
_ATTEMPTS = re.compile(r"failed to connect to all addresses; last error: \w+: \S+: ")
"""The part of gRPC's error text before the reason."""
_UNSUPPORTED_KEY = re.compile(r"ALERT_HANDSHAKE_FAILURE|NO_COMMON_SIGNATURE")
"""Matches grpcio's handshake error for a certificate with a P-521 or Ed25519 key."""


class _NotSentError(ClientError):
    """A request was not sent, because grpcio's TLS handshake failed.

    It is safe to repeat: the client then connects with Python's TLS (`tls_relay`).
    """


class EtcdClient(Calls):
    """A blocking client for any etcd v3 server.

        with EtcdClient("localhost:2379") as client:
            client.put("key", "value")
            assert client.get("key") == b"value"

    Text is encoded as UTF-8, and results are bytes. A failed call raises `ClientError`
    and is not retried if the server may have run it.
    """

    _has_fixed_window = _is_relayed = False  # see `open_channel`
    _is_closed = False

    def __init__(
        self,
        endpoint: str,
        *,
        credentials: Credentials = NO_CREDENTIALS,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        """Create the client without connecting; the first call opens the connection.

        Raises:
            ClientError: `endpoint` is invalid, or a certificate cannot be read.
        """
        self.credentials = credentials
        self.endpoint = credentials.endpoint(endpoint)
        self._timeout_s = timeout_s
        self._opened: grpc.Channel | None = self._open()
        self._lock, self._closer = threading.Lock(), Closer()
        self._metadata: tuple[tuple[str, str], ...] = ()  # the user's token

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
        """Close the connection and every stream on it.

        If Ctrl-C has interrupted one of this client's calls, closing can take forever.
        This method then returns after 0.1 s, even if the connection is still open.
        """
        with self._lock:
            self._is_closed = True
        self._closer.close(self._channel)

    @property
    def _channel(self) -> grpc.Channel:
        with self._lock:
            if self._opened is None:
                self._opened = self._open()
            return self._opened

    def _open(self) -> grpc.Channel:
        return open_channel(
            self.endpoint,
            self.credentials,
            has_fixed_window=self._has_fixed_window,
            is_relayed=self._is_relayed,
        )

    def _switch_to_relay(self) -> None:
        with self._lock:
            if not self._opened or self._is_relayed or self._is_closed:
                return
            old, self._is_relayed = self._opened, True
            self._opened = self._open()
        self._closer.close(old)  # it would keep trying to connect

    def _with_any_tls[Result](self, attempt: Callable[[], Result]) -> Result:
        """Make a call; if grpcio's TLS handshake fails, repeat it with Python's TLS.

        Args:
            attempt: makes the call on the client's current channel.
        """
        if not self._is_relayed:
            try:
                return attempt()
            except (ClientError, ValueError) as error:
                # If another thread has switched first, the call fails unsent on the
                # closed channel: grpcio cancels it, or raises `ValueError`.
                is_unsent = isinstance(error, _NotSentError | ValueError)
                is_unsent |= getattr(error, "code", "") == "CANCELLED"
                if not (self._is_relayed and is_unsent):
                    raise
        return attempt()

    def sibling(self, url: str, *, timeout_s: float = TIMEOUT_S) -> "EtcdClient":
        """Return a client for a URL that this server advertised.

        The user and password are not passed on if `url` is less secure than this
        client's endpoint. That is the case if `url` is plaintext and the endpoint uses
        TLS, or if `url` is plaintext to another host and the endpoint is local.
        """
        credentials = self.credentials.for_advertised(url, self.endpoint)
        return EtcdClient(url, credentials=credentials, timeout_s=timeout_s)

    def put_all(
        self,
        pairs: Iterable[tuple[bytes, bytes]],
        *,
        lease: int = 0,
        in_flight: int = CALLS_IN_FLIGHT,
        on_put: Callable[[], object] = lambda: None,
    ) -> int:
        """Write key-value pairs concurrently, with one put request each.

        Args:
            pairs: key-value pairs; consumed lazily, so a generator needs little memory.
            in_flight: maximum number of concurrent puts.
            on_put: called after each response.
        Returns:
            the highest revision written; 0 if `pairs` is empty.
        """
        check_function("on_put", on_put)
        requests = (
            rpc_pb2.PutRequest(key=key, value=value, lease=lease)
            for key, value in pairs
        )
        answers = self._pipeline("KV/Put", requests, rpc_pb2.PutResponse, in_flight)
        revision = 0
        for answer in answers:
            revision = max(revision, int(answer.header.revision))
            check_result("on_put", on_put())
        return revision

    def put_together(
        self, pairs: Iterable[tuple[bytes, bytes]], *, lease: int = 0
    ) -> int:
        """Write keys in one transaction and return its revision.

        A transaction holds at most --max-txn-ops key-value pairs (128 by default),
        and each key may appear only once.
        """
        return int(self.txn(_puts(pairs, lease)).header.revision)

    def attach_all(
        self, items: Iterable[tuple[int, Iterable[tuple[bytes, bytes]]]]
    ) -> None:
        """Write keys with leases concurrently, in one transaction per lease.

        Args:
            items: tuples of a lease ID and its key-value pairs; consumed lazily.
        """
        requests = (_puts(pairs, lease) for lease, pairs in items)
        for _ in self._pipeline("KV/Txn", requests, rpc_pb2.TxnResponse):
            pass

    def begin_range(
        self, key: bytes, range_end: bytes = b"", **options: Any
    ) -> "grpc.Future[rpc_pb2.RangeResponse]":
        """Send a range request without waiting; pass its future to `result`."""
        request = rpc_pb2.RangeRequest(key=key, range_end=range_end, **options)
        call = self._unary("KV/Range", rpc_pb2.RangeResponse)
        return self._begin(call, request)

    def result(
        self, future: "grpc.Future[rpc_pb2.RangeResponse]"
    ) -> rpc_pb2.RangeResponse:
        """Wait for a future returned by `begin_range`, and return the RangeResponse."""
        return self._answer("KV/Range", future.result)

    def grant_all(self, ttl_s: int, leases: Iterable[int]) -> list[int]:
        """Create leases concurrently, and return their ids.

        Args:
            leases: lease IDs, consumed lazily; for 0, the server chooses the ID.
        """
        requests = (rpc_pb2.LeaseGrantRequest(ID=lease, TTL=ttl_s) for lease in leases)
        granted = rpc_pb2.LeaseGrantResponse
        answers = self._pipeline("Lease/LeaseGrant", requests, granted)
        return [int(answer.ID) for answer in answers]

    def revoke_all(self, leases: Iterable[int]) -> None:
        """Revoke leases concurrently, which deletes their keys."""
        requests = (rpc_pb2.LeaseRevokeRequest(ID=lease) for lease in leases)
        revoked = rpc_pb2.LeaseRevokeResponse
        for _ in self._pipeline("Lease/LeaseRevoke", requests, revoked):
            pass

    def leases(self) -> list[int]:
        """Return the ids of all leases."""
        request = rpc_pb2.LeaseLeasesRequest()
        answer = self.call("Lease/LeaseLeases", request, rpc_pb2.LeaseLeasesResponse)
        return [lease.ID for lease in answer.leases]

    def status(self) -> rpc_pb2.StatusResponse:
        """Return the member's StatusResponse: version, database size and leader."""
        return self.call(
            "Maintenance/Status", rpc_pb2.StatusRequest(), rpc_pb2.StatusResponse
        )

    def inspect(
        self, key: str | bytes | None = None, prefix: bool = False, *, limit: int = 5
    ) -> "Inspection":
        """Return the contents of a miniet server's structures; see `Server.inspect`.

        Raises:
            ClientError: with the code UNIMPLEMENTED if the server is a real etcd.
        """
        from miniet.memory.inspection.model import Inspection

        request = memory_pb2.InspectRequest(
            key=to_bytes(key or b""), prefix=prefix, limit=limit
        )
        found = self.call("/miniet.Memory/Inspect", request, memory_pb2.InspectResponse)
        try:
            return Inspection.from_json(json.loads(found.json))
        except ValueError as error:
            raise ClientError(
                f"{self.endpoint.address} runs an incompatible miniet version: {error}"
            ) from error

    def members(self) -> Sequence[rpc_pb2.Member]:
        """Return the members of the cluster as protobuf Members."""
        request = rpc_pb2.MemberListRequest()
        answer = self.call("Cluster/MemberList", request, rpc_pb2.MemberListResponse)
        return list(answer.members)

    def add_learner(self, peer_url: str) -> Sequence[rpc_pb2.Member]:
        """Add a non-voting member; return all members, including the new one."""
        request = rpc_pb2.MemberAddRequest(peerURLs=[peer_url], isLearner=True)
        answer = self.call("Cluster/MemberAdd", request, rpc_pb2.MemberAddResponse)
        return list(answer.members)

    def remove_member(self, member_id: int) -> None:
        """Remove a member from the cluster."""
        request = rpc_pb2.MemberRemoveRequest(ID=member_id)
        self.call("Cluster/MemberRemove", request, rpc_pb2.MemberRemoveResponse)

    def watch(
        self,
        key: str | bytes | Iterable[rpc_pb2.WatchCreateRequest],
        *,
        prefix: bool = False,
        start_revision: int = 0,
    ) -> WatchStream:
        """Watch a key or a prefix, and return once the watcher is registered.

            with client.watch("/jobs/", prefix=True) as events:
                event = next(events)

        Args:
            key: the key or prefix. To open several watchers on one stream, pass a
                list of requests from `watcher_of`; the call then does not wait.
            start_revision: the first revision to report; by default, the next write.
        """
        if not isinstance(key, str | bytes):
            return self._open_watch(key)
        keys = interval(key, b"", prefix)

        def attempt() -> WatchStream:
            if self.credentials.user:
                self._log_in()  # a stream cannot be retried if its token has expired
            watcher = watcher_of(*keys, start_revision=start_revision)
            stream = self._open_watch([watcher])
            stream.wait_created()
            return stream

        return self._with_any_tls(attempt)

    def _open_watch(self, creates: Iterable[rpc_pb2.WatchCreateRequest]) -> WatchStream:
        check_threads("watches")
        return WatchStream(
            self._channel,
            creates,
            self._error,
            self._metadata,
            self._timeout_s,
            self._closer,
        )

    def call[Response: Message](
        self,
        method: str,
        request: Message,
        response_type: type[Response],
        *,
        timeout_s: float | None = None,
    ) -> Response:
        """Call a unary method and return its response.

        If the auth token has expired, log in again and retry once.

        Args:
            method: an etcd method such as `KV/Put`, or a full gRPC method path.
        """
        check_request(method, request)
        timeout_s = self._timeout_s if timeout_s is None else timeout_s

        def attempt() -> Response:
            call = self._unary(method, response_type)
            timeout = grpc_timeout(timeout_s)
            response: Response = self._answer(
                method, lambda: call(request, timeout=timeout, metadata=self._metadata)
            )
            return response

        try:
            return self._with_any_tls(attempt)
        except ClientError as error:
            if not self._metadata or not str(error).endswith(STALE_TOKEN):
                raise
        self._log_in()  # the server rejected the request without running it
        return attempt()

    def snapshot(
        self, *, deadline_s: float | None = None
    ) -> Generator[rpc_pb2.SnapshotResponse]:
        """Stream a snapshot of the database as SnapshotResponses.

        Each response also reports how many bytes are left. Joined, the blobs form the
        file that `etcdctl snapshot save` writes. The client's timeout applies to each
        response.

        Args:
            deadline_s: a time limit for the whole stream; the server enforces it too.
        """

        def begin() -> tuple[list[Any], Generator[Any]]:
            responses = self._snapshot(deadline_s)
            return [*islice(responses, 1)], responses

        first, others = self._with_any_tls(begin)
        with closing(others):
            yield from chain(first, others)

    def _snapshot(
        self, deadline_s: float | None
    ) -> Generator[rpc_pb2.SnapshotResponse]:
        if self.credentials.user and not self._metadata:
            self._log_in()
        check_threads("snapshots")
        method = self._channel.unary_stream(
            "/etcdserverpb.Maintenance/Snapshot",
            request_serializer=methodcaller("SerializeToString"),
            response_deserializer=rpc_pb2.SnapshotResponse.FromString,
        )
        timeout = None if deadline_s is None else grpc_timeout(deadline_s)
        with self._closer:
            call: Any = method(rpc_pb2.SnapshotRequest(), timeout, self._metadata)
            watchdog = Watchdog(call, self._timeout_s)
        try:
            with self._closer:
                watchdog.begin_wait(call)
                for response in call:
                    watchdog.end_wait()
                    yield response
                    watchdog.begin_wait(call)
        except grpc.RpcError as error:
            if watchdog.has_fired:
                raise ClientError(
                    f"{self.endpoint.address} sent no part of the snapshot for "
                    f"{self._timeout_s:g} s",
                    "DEADLINE_EXCEEDED",
                ) from None
            raise self._error("Maintenance/Snapshot", error) from error
        finally:
            call.cancel()  # the server keeps a read transaction open until then

    def _pipeline[Response: Message](
        self,
        method: str,
        requests: Iterable[Message],
        response_type: type[Response],
        in_flight: int = CALLS_IN_FLIGHT,
    ) -> Iterator[Response]:
        """Send requests, with at most `in_flight` unanswered, and yield the answers.

        The answers come in the order of the requests, which are read one by one.
        """
        requests = iter(requests)
        if self.endpoint.is_tls:  # `call` switches to the relay if that is needed
            for request in islice(requests, 1):
                yield self.call(method, request, response_type)
        call = self._unary(method, response_type)
        waiting: deque[Any] = deque()
        for request in requests:
            if len(waiting) >= in_flight:
                yield self._answer(method, waiting.popleft().result)
            waiting.append(self._begin(call, request))
        while waiting:
            yield self._answer(method, waiting.popleft().result)

    def _begin(self, call: Any, request: Message) -> "grpc.Future[Any]":
        timeout = grpc_timeout(self._timeout_s)
        with self._closer:
            future: grpc.Future[Any] = call.future(
                request, timeout=timeout, metadata=self._metadata
            )
        return future

    def _log_in(self) -> None:
        """Fetch the token that all further calls send."""
        user = self.credentials
        request = rpc_pb2.AuthenticateRequest(name=user.user, password=user.password)
        method = "Auth/Authenticate"
        # Send no token metadata at all, because etcd 3.4 rejects an empty token.
        call = self._method(method, rpc_pb2.AuthenticateResponse)
        try:
            answer = self._answer(
                method, lambda: call(request, timeout=grpc_timeout(self._timeout_s))
            )
        except ClientError as error:
            if "authentication is not enabled" not in str(error):
                raise
        else:
            self._metadata = (("token", answer.token),)

    def _unary(self, method: str, response_type: type[Message]) -> Any:
        if self.credentials.user and not self._metadata:
            self._log_in()
        return self._method(method, response_type)

    def _method(self, method: str, response_type: type[Message]) -> Any:
        path = method if method.startswith("/") else f"/etcdserverpb.{method}"
        return self._channel.unary_unary(
            path,
            request_serializer=methodcaller("SerializeToString"),
            response_deserializer=response_type.FromString,
        )

    def _answer[Response: Message](
        self, method: str, take: Callable[[], Response]
    ) -> Response:
        try:
            with self._closer:
                return take()
        except grpc.RpcError as error:
            raise self._error(method, error) from error

    def _error(self, method: str, error: grpc.RpcError) -> ClientError:
        """Make the error for a failed call, with a text of one line."""
        code = error.code().name
        details = " ".join((error.details() or "no reason given").split())
        name = method.rpartition("/")[2]
        is_handshake = self.endpoint.is_tls and _ATTEMPTS.match(details)
        if is_handshake and _UNSUPPORTED_KEY.search(details):
            self._switch_to_relay()
            return _NotSentError(
                f"grpcio's TLS handshake with {self.endpoint.address} failed, as it "
                "does with P-521 and Ed25519 keys; repeat the call to use Python's TLS",
                code,
            )
        if "Failed parsing HTTP/2" in details:
            message = (
                f"{self.endpoint.address} is not an etcd client port (no gRPC); pass "
                "the client URL, usually on port 2379"
            )
        elif code == "UNAVAILABLE" and not details.startswith("etcdserver:"):
            reason = _ATTEMPTS.sub("", details)
            message = f"cannot reach {self.endpoint.address}: {reason}"
            # Check whether TLS is the problem, unless a plaintext connection had
            # succeeded. The check attempts a TLS handshake, which would appear in a
            # plaintext server's log.
            if self.endpoint.is_tls or "failed to connect" in details:
                message = why_unreachable(self.endpoint, self.credentials) or message
        elif code == "DEADLINE_EXCEEDED":
            message = (
                f"{self.endpoint.address} did not respond to the {name} request in time"
            )
        else:
            # Not "refused": no status proves that the request had no effect.
            message = f"the {name} request to {self.endpoint.address} failed: {details}"
        return error_of(message, code)


class SharedClient(EtcdClient):
    """The client that `Server` and `Cluster` return. It reconnects after `close`.

    The server or cluster closes this client around an outage. The next call then opens
    a new connection, instead of waiting for gRPC's reconnect backoff.
    """

    server_thread: threading.Thread | None = None
    """The thread that runs the server. Calls from it are rejected, because they would
    deadlock."""

    @property
    def _channel(self) -> grpc.Channel:
        if threading.current_thread() is self.server_thread:
            raise RuntimeError(
                "this client would block the event loop that runs its server; call it "
                "with asyncio.to_thread(), or use miniet.Server"
            )
        return super()._channel

    def close(self) -> None:
        """Close the connection and every stream on it; the next call reconnects."""
        close_channel = self.detach()
        close_channel()

    def detach(self) -> Callable[[], None]:
        """Stop using the connection for new calls; return a function that closes it."""
        with self._lock:
            channel, self._opened, self._metadata = self._opened, None, ()
            closer, self._closer = self._closer, Closer()
        return lambda: None if channel is None else closer.close(channel)

    def _error(self, method: str, error: grpc.RpcError) -> ClientError:
        if "Channel closed!" in (error.details() or ""):
            message = f"the connection to {self.endpoint.address} was closed"
            return ClientError(message, "UNAVAILABLE")
        return super()._error(method, error)


def _puts(pairs: Iterable[tuple[bytes, bytes]], lease: int) -> rpc_pb2.TxnRequest:
    request = rpc_pb2.TxnRequest()
    for key, value in pairs:
        operation = request.success.add().request_put
        operation.key, operation.value, operation.lease = key, value, lease
    return request
