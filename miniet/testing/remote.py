"""Plays histories on a server over gRPC."""

import threading
from collections.abc import Callable
from math import inf
from queue import Empty, SimpleQueue
from typing import Any, Protocol

import grpc

from miniet.client import ClientError, EtcdClient
from miniet.client.channel import Closer, open_channel
from miniet.client.etcd import STALE_TOKEN
from miniet.clock import monotonic
from miniet.embedded.processes.process import pause
from miniet.pb import rpc_pb2
from miniet.testing import wire
from miniet.testing.api import (
    Defragment,
    MeasureSpace,
    Outcome,
    Range,
    ReadEvents,
    Reason,
    Request,
    Restart,
    SizeAnswer,
    Watch,
    WatchAnswer,
    WatchEvent,
)
from miniet.testing.properties import (
    CrashError,
    SlowCompactionError,
    UndecidedError,
    UnsupportedRequestError,
)
from miniet.testing.responses import describe
from miniet.testing.targets import UNUSED_KEY, refusal, rejected_watcher

TIMEOUT_S = 5.0
"""Timeout for a request, which involves only a few small keys."""
PAUSES_S_MAX = 60.0
"""The longest extra wait for a compaction that the server's flags slow down."""
_POLL_INTERVAL_S = 0.05


class Host(Protocol):
    """Runs the server that a `Remote` talks to."""

    def client(self) -> EtcdClient: ...

    def restart(self, request: Restart) -> None: ...

    def last_output(self) -> str | None:
        """Return why the server has exited, or None if it is running."""


class Remote:
    """The `Target` for a server that is reached over the network.

    Args:
        silence_s: how long to wait before concluding that an open watcher will receive
            no more responses. A compaction without `physical` is given twice this time
            to free its space.
        pauses_s: returns how much longer the server's flags let that compaction take.
    """

    def __init__(
        self,
        host: Host,
        silence_s: float | None = None,
        pauses_s: Callable[[], float] = float,
    ) -> None:
        self._host = host
        self._silence_s = silence_s or TIMEOUT_S
        self._pauses_s = pauses_s
        self._last_error = (-inf, "")  # its monotonic time and its message

    def send(self, request: Request) -> Outcome:
        if isinstance(request, Restart):
            self._host.restart(request)
            return None
        try:
            return wire.outcome(self._call(request))
        except ClientError as error:
            return self._failure(request, error)

    def _call(self, request: Request) -> Any:
        method, response_type = wire.METHODS[type(request)]
        return self._host.client().call(
            method, wire.message(request), response_type, timeout_s=TIMEOUT_S
        )

    def watch(self, request: Watch, until: int, *, may_retry: bool = True) -> Outcome:
        events: list[WatchEvent] = []
        with self._host.client().watch([wire.message(request)]) as stream:
            timer = threading.Timer(TIMEOUT_S, stream.cancel)
            timer.start()
            try:
                while True:
                    response = stream.receive()
                    events += map(wire.event, response.events)
                    if response.compact_revision:
                        return WatchAnswer(events, response.compact_revision)
                    if response.created and response.canceled:
                        if may_retry and self._host.client().credentials.user:
                            # The client's token may have expired, or been lost in a
                            # restart. A unary call makes the client log in again.
                            self.send(Range(UNUSED_KEY))
                            return self.watch(request, until, may_retry=False)
                        raise rejected_watcher(request, response.cancel_reason)
                    if response.canceled:
                        return f"canceled: {response.cancel_reason}"
                    if (events[-1][0].revision if events else 0) >= until:
                        return WatchAnswer(events)
            except ClientError as error:
                return self._failure(request, error)
            finally:
                timer.cancel()

    def measure(self, awaited_bytes: int | None) -> Outcome:
        found = self._measure(awaited_bytes, 2 * self._silence_s)
        size = found.size_bytes if isinstance(found, SizeAnswer) else 0
        if size <= (awaited_bytes or size) or not (pauses_s := self._pauses_s()):
            return found
        if pauses_s > PAUSES_S_MAX:
            raise SlowCompactionError(
                MeasureSpace(),
                f"the server's flags let the compaction run for {pauses_s:,.0f} s, and "
                f"the check waits at most {PAUSES_S_MAX:g} s; raise "
                "compaction_batch_limit, or lower compaction_sleep_interval_s",
            )
        return self._measure(awaited_bytes, pauses_s)

    def _measure(self, awaited_bytes: int | None, timeout_s: float) -> Outcome:
        deadline_s = monotonic() + timeout_s
        while True:
            is_last = monotonic() >= deadline_s
            try:
                self._call(Defragment())
                size = self._host.client().status().dbSize
            except ClientError as error:
                return self._failure(MeasureSpace(), error)
            if not size:
                raise UnsupportedRequestError(MeasureSpace(), "Status has no dbSize")
            if is_last or size <= (awaited_bytes or size):
                return SizeAnswer(size)
            pause(_POLL_INTERVAL_S)

    def open_stream(self) -> _Stream:
        return _Stream(self, self._host.client(), self._silence_s)

    def may_have_received(self, message: str, since_s: float) -> bool:
        """Return whether one of this object's calls may have failed with `message`.

        Only failures after `since_s`, a time from `monotonic`, count.
        """
        if message.endswith(STALE_TOKEN) and self._host.client().credentials.user:
            return True  # the client retries after such an error, which hides it
        time_s, details = self._last_error
        return time_s >= since_s and details.split() == message.split()

    def _failure(self, request: Request, error: Exception) -> Reason | str:
        """Convert a failed call to an outcome that can be compared with the model.

        Raise instead if the call is inconclusive, or if the server has crashed.
        """
        status = error.__cause__ if isinstance(error, ClientError) else error
        code, details = "", str(error)
        if isinstance(status, grpc.Call):
            code, details = status.code().name, status.details()
        self._last_error = monotonic(), details
        if refused := refusal(request, code, details):
            return refused
        if (output := self._host.last_output()) is not None:
            raise CrashError(output)
        if code in ("DEADLINE_EXCEEDED", "CANCELLED"):
            raise UndecidedError(request, f"no response within {TIMEOUT_S:g} s")
        if code == "UNAVAILABLE":
            raise UndecidedError(request, details)
        return f"error: {details}"


class _Stream:
    """A Watch call on a dedicated connection, read by a background thread."""

    def __init__(self, remote: Remote, client: EtcdClient, silence_s: float) -> None:
        self._remote = remote
        self._silence_s = silence_s
        self._requests = SimpleQueue[rpc_pb2.WatchRequest | None]()
        self._responses = SimpleQueue[rpc_pb2.WatchResponse | Exception]()
        self._is_reading = threading.Event()
        metadata = _token(client)
        # gRPC would otherwise buffer several MiB for a client that does not read.
        self._channel = open_channel(
            client.endpoint, client.credentials, has_fixed_window=True
        )
        self._closer = Closer()
        self._reader = threading.Thread(target=self._read, daemon=True)
        try:
            with self._closer:
                self._call: Any = self._channel.stream_stream(
                    "/etcdserverpb.Watch/Watch",
                    rpc_pb2.WatchRequest.SerializeToString,
                    rpc_pb2.WatchResponse.FromString,
                )(iter(self._requests.get, None), metadata=metadata)
                self._reader.start()
        except BaseException:
            self._closer.close(self._channel)
            raise

    def _read(self) -> None:
        try:
            for response in self._call:
                self._responses.put(response)
                self._is_reading.wait()
            raise EOFError("the server has ended the watch stream")
        except (grpc.RpcError, EOFError) as error:
            self._responses.put(error)

    def send(self, request: rpc_pb2.WatchRequest) -> None:
        self._requests.put(request)

    def stop_reading(self) -> None:
        self._is_reading.clear()

    def receive(self, *, is_creating: bool) -> rpc_pb2.WatchResponse | str | None:
        self._is_reading.set()
        response = self._next(TIMEOUT_S if is_creating else self._silence_s)
        if response is None:
            # Before trusting the silence, check that the server is still responsive.
            self._remote.send(Range(UNUSED_KEY))
            response = self._next(self._silence_s / 5)
        if response is None and is_creating:
            raise UndecidedError(ReadEvents(), f"no watcher within {TIMEOUT_S:g} s")
        if isinstance(response, Exception):
            return describe(self._remote._failure(ReadEvents(), response))[0]
        if response is not None and response.created and response.canceled:
            raise rejected_watcher(ReadEvents(), response.cancel_reason)
        return response

    def _next(self, timeout_s: float) -> rpc_pb2.WatchResponse | Exception | None:
        try:
            return self._responses.get(timeout=timeout_s)
        except Empty:
            return None

    def close(self) -> None:
        with self._closer:
            self._call.cancel()
        self._requests.put(None)
        self._is_reading.set()
        self._reader.join()
        self._closer.close(self._channel)


def _token(client: EtcdClient) -> tuple[tuple[str, str], ...]:
    user, password = client.credentials.user, client.credentials.password
    if not user:
        return ()
    login = rpc_pb2.AuthenticateRequest(name=user, password=password)
    response = client.call("Auth/Authenticate", login, rpc_pb2.AuthenticateResponse)
    return (("token", response.token),)


def lease_ids(client: EtcdClient) -> set[int]:
    """Return a server's leases; wait no longer than for a history's request."""
    request, kind = rpc_pb2.LeaseLeasesRequest(), rpc_pb2.LeaseLeasesResponse
    response = client.call("Lease/LeaseLeases", request, kind, timeout_s=TIMEOUT_S)
    return {lease.ID for lease in response.leases}


def auth_record_sizes(client: EtcdClient) -> list[int]:
    """Return the size in bytes of each user and role that a server stores."""

    def call(method: str, **fields: str) -> Any:
        request = getattr(rpc_pb2, f"Auth{method}Request")(**fields)
        response_type = getattr(rpc_pb2, f"Auth{method}Response")
        return client.call(f"Auth/{method}", request, response_type)

    records = [(name, call("UserGet", name=name)) for name in call("UserList").users]
    records += [(name, call("RoleGet", role=name)) for name in call("RoleList").roles]
    # A name is both the record's key and one of its fields.
    return [2 * len(name.encode()) + rest.ByteSize() for name, rest in records]
