"""The rows of the method table: each gRPC method with its types and its handler.

Each service lists its methods, and the server joins them in one table by path. The gRPC
transport serves the table.

    bytes ──parse──► request ──handler(call, request)──► result ──encode──► bytes

Handlers return results; only a large response is encoded by its handler, in steps. The
transport encodes a result before the event loop does anything else, because its
key-value pairs may be memory views that the next write invalidates. A handler rejects a
request by raising a `RequestError`; `rpc_errors` has its status and text.
"""

from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, ClassVar, Protocol

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from miniet.pb._pool import POOL, class_of


class Kind(Enum):
    """Which side of a call may send more than one message."""

    UNARY = "unary"
    SERVER_STREAM = "server_stream"
    BIDI_STREAM = "bidi_stream"


class Call(Protocol):
    """One call of a client, as its handler sees it."""

    @property
    def peer(self) -> str:
        """The client's address, `host:port`."""
        ...

    @property
    def metadata(self) -> Mapping[str, str]:
        """Headers of the call, by lowercase name."""
        ...

    @property
    def certificate_name(self) -> str:
        """The common name in the client's certificate, used as the user name.

        Empty if there is no certificate, or if `--client-cert-auth` is off.
        """
        ...

    @property
    def deadline_s(self) -> float | None:
        """The call's deadline on the event loop's clock, or None if it has none."""
        ...


class Stream[Received, Sent](Call, Protocol):
    """A streaming call, as its handler sees it."""

    async def receive(self) -> Received | None:
        """Return the next request, or None after the last one."""
        ...

    async def send(self, result: Sent) -> None:
        """Send one result; wait while the client reads too slowly."""
        ...

    def send_from(self, source: Callable[[], Sequence[Sent]]) -> None:
        """Send the results that `source` returns, as fast as the client reads them.

        Use it instead of `send` if code other than the handler produces the results.
        After each `wake`, `source` is called until it returns an empty list.
        """
        ...

    def wake(self) -> None:
        """Signal that the `source` given to `send_from` has new results."""
        ...

    async def wait_sent(self) -> None:
        """Wait until all results of the `source` given to `send_from` are sent."""
        ...


@dataclass(slots=True, frozen=True)
class UnaryMethod[Request, Result]:
    """A method with one request and one response.

    parse: converts an encoded `request_type` to the handler's request, or raises
        protobuf's DecodeError.
    encode: converts the handler's result to an encoded `response_type`.
    is_endless: the handler may wait indefinitely for other clients, so shutdown ends
        the call immediately.
    """

    kind: ClassVar[Kind] = Kind.UNARY

    path: str
    request_type: type[Message]
    response_type: type[Message]
    parse: Callable[[bytes], Request]
    handler: Callable[[Call, Request], Coroutine[Any, Any, Result]]
    encode: Callable[[Result], bytes]
    is_endless: bool = False


@dataclass(slots=True, frozen=True)
class StreamMethod[Request, Result]:
    """A streaming method, whose handler receives and sends the messages itself.

    kind: with SERVER_STREAM, the handler receives exactly one request.
    parse: as in `UnaryMethod`.
    encode: converts each result to one or more encoded responses.
    is_endless: False for a stream that ends by itself, such as a snapshot. Shutdown
        gives such a stream time to finish.
    """

    kind: Kind
    path: str
    request_type: type[Message]
    response_type: type[Message]
    parse: Callable[[bytes], Request]
    handler: Callable[[Stream[Request, Result]], Awaitable[None]]
    encode: Callable[[Result], Sequence[bytes]]
    is_endless: bool = True


Method = UnaryMethod[Any, Any] | StreamMethod[Any, Any]


Check = Callable[[Call], object]
"""Checks the caller's permissions, and raises a `RequestError` to reject the call."""


class Unchecked(Enum):
    """The reason why a method has no authorization check before its handler."""

    PUBLIC = "any client may call the method without authentication"
    BY_REQUEST = (
        "permissions depend on the request, and are checked by the handler or when "
        "the raft entry is applied"
    )


def unary(
    path: str,
    check: Check | Unchecked,
    handler: Callable[[Call, Any], Coroutine[Any, Any, Any]],
    *,
    parse: Callable[[bytes], Any] | None = None,
    encode: Callable[[Any], bytes] | None = None,
    is_endless: bool = False,
) -> Method:
    """Build the method table row of a unary method.

    Args:
        path: the gRPC path, such as `/etcdserverpb.KV/Put`. The message types are
            looked up in the `.proto` files.
        check: rejects callers that may not call the method.
        parse, encode: if omitted, the handler takes and returns protobuf messages.
    """
    defined, request_type, response_type = _defined(path)
    assert not defined.client_streaming
    assert not defined.server_streaming

    async def checked(call: Call, request: Any) -> Any:
        assert not isinstance(check, Unchecked)
        check(call)
        return await handler(call, request)

    return UnaryMethod(
        path,
        request_type,
        response_type,
        parse or request_type.FromString,
        handler if isinstance(check, Unchecked) else checked,
        encode or response_type.SerializeToString,
        is_endless,
    )


def streaming(
    path: str,
    check: Check | Unchecked,
    handler: Callable[[Stream[Any, Any]], Awaitable[None]],
    *,
    encode: Callable[[Any], Sequence[bytes]] | None = None,
    is_endless: bool = True,
) -> Method:
    """Build the method table row of a streaming method; see `unary`."""
    defined, request_type, response_type = _defined(path)
    assert defined.server_streaming

    async def checked(stream: Stream[Any, Any]) -> None:
        assert not isinstance(check, Unchecked)
        check(stream)
        await handler(stream)

    return StreamMethod(
        Kind.BIDI_STREAM if defined.client_streaming else Kind.SERVER_STREAM,
        path,
        request_type,
        response_type,
        request_type.FromString,
        handler if isinstance(check, Unchecked) else checked,
        encode or (lambda response: (response.SerializeToString(),)),
        is_endless,
    )


def _defined(path: str) -> tuple[MethodDescriptor, type[Message], type[Message]]:
    """Return a method's protobuf descriptor, request class and response class."""
    found = POOL.FindMethodByName(path.removeprefix("/").replace("/", "."))
    return (
        found,
        class_of(found.input_type),
        class_of(found.output_type),
    )
