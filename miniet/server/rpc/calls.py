"""`MethodCalls`: the common processing before and after a method's handler.

It checks the size of requests and parses them, encodes results, and counts calls and
messages.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from google.protobuf.message import DecodeError

from miniet.clock import monotonic
from miniet.common.steps import checkpoint
from miniet.errors import RequestError
from miniet.releases import Release
from miniet.server.rpc.method import Kind, Method
from miniet.server.rpc.recorders import CallCounters, CallMetrics, CallObserver
from miniet.server.rpc.rpc_errors import CallError, Code, Status, status_of


class MethodCalls:
    """Parses, encodes and counts the calls of one method.

    method: the method's row in the method table.
    bytes_max: largest message accepted from a client.
    release: the etcd release that the server emulates.
    """

    __slots__ = (
        "_bytes_max",
        "_call_metrics",
        "_counters",
        "_encode",
        "_parse",
        "_request_count",
        "_request_kind",
        "is_unary",
        "method",
        "release",
    )

    def __init__(
        self,
        method: Method,
        call_metrics: CallMetrics,
        bytes_max: int,
        release: Release,
    ) -> None:
        _, service, name = method.path.split("/")
        self.method = method
        self._call_metrics = call_metrics
        self._counters = CallCounters(service, name, method.kind.value)
        self.is_unary = method.kind is Kind.UNARY
        self._request_kind = "unary" if self.is_unary else "stream"
        self._request_count = 0 if method.is_endless else 1
        self._parse: Callable[[bytes], Any] = method.parse
        self._encode: Callable[[Any], Any] = method.encode
        self._bytes_max = bytes_max
        self.release = release
        call_metrics.methods.append(self._counters)

    def begin(self, metadata: Mapping[str, str]) -> float:
        """Count the start of a call; return the start time, which `end` needs."""
        self._counters.started += 1
        call_metrics = self._call_metrics
        call_metrics.calls_in_flight += 1
        call_metrics.requests_in_flight += self._request_count
        version = metadata.get("client-api-version", "unknown")
        call_metrics.count_request(self._request_kind, version)
        return monotonic()

    def end(self, code: Code, begun_s: float) -> None:
        """Count the end of a call."""
        self._counters.end(code, monotonic() - begun_s)
        self._call_metrics.calls_in_flight -= 1
        self._call_metrics.requests_in_flight -= self._request_count

    @contextmanager
    def holding(self, response: bytes) -> Iterator[None]:
        """Count a large response as in flight while the gateway converts it."""
        self._call_metrics.hold(len(response))
        try:
            yield
        finally:
            self._call_metrics.let_go(len(response))

    def observer(self, metadata: Mapping[str, str]) -> CallObserver | None:
        """Return the observer of a call that has just arrived, if it has one."""
        return self._call_metrics.observer_of(self.method.path, metadata)

    def parse(self, request: bytes, observer: CallObserver | None = None) -> Any:
        """Count and parse one message from the client.

        Raises:
            CallError: the message is too large, or is not of the method's type.
        """
        size = len(request)
        self._counters.received += 1
        self._call_metrics.received_bytes_total += size
        if size > self._bytes_max:
            raise CallError(
                Code.RESOURCE_EXHAUSTED,
                f"grpc: received message larger than max ({size} vs. "
                f"{self._bytes_max})",
            )
        try:
            parsed = self._parse(request)
        except DecodeError as error:
            raise CallError(
                Code.INTERNAL, f"grpc: error unmarshalling request: {error}"
            ) from error
        if observer is not None:
            observer.received(request)
        return parsed

    def encode(self, result: Any) -> bytes:
        """Encode and count the result of a unary method."""
        response: bytes = self._encode(result)
        checkpoint()
        counters, size = self._counters, len(response)
        counters.sent += 1
        if size > counters.sent_bytes_max:
            counters.sent_bytes_max = size
        self._call_metrics.sent_bytes_total += size
        return response

    def encode_all(self, results: Sequence[Any]) -> list[bytes]:
        """Encode and count one or more results of a streaming method."""
        responses: list[bytes] = []
        for result in results:
            responses += self._encode(result)
        checkpoint()
        counters, sizes = self._counters, [*map(len, responses)]
        counters.sent += len(sizes)
        counters.sent_bytes_max = max(counters.sent_bytes_max, *sizes)
        self._call_metrics.sent_bytes_total += sum(sizes)
        return responses

    def status_of(self, error: RequestError) -> Status:
        """Return the gRPC status that reports `error` to a client."""
        return status_of(error, self.release)


def calls_by_path(
    methods: Iterable[Method],
    call_metrics: CallMetrics,
    bytes_max: int,
    release: Release,
) -> dict[str, MethodCalls]:
    """Create each method's `MethodCalls`; all transports must share them."""
    return {
        each.path: MethodCalls(each, call_metrics, bytes_max, release)
        for each in methods
    }


def unknown_method(path: str, services: Iterable[str]) -> str:
    """Return the text of the UNIMPLEMENTED error for an unknown method path."""
    service, _, method = path.removeprefix("/").partition("/")
    if service in services:
        return f"unknown method {method} for service {service}"
    return f"unknown service {service}"
