"""`Request`, `Response` and `Route`: the types that HTTP/1.1 handlers work with."""

import json
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Mapping,
    Sequence,
)
from dataclasses import dataclass
from http import HTTPStatus

TEXT = "text/plain; charset=utf-8"
"""Content type of plain text."""


# Requests and responses are not frozen, because frozen records are slow to make.
@dataclass(slots=True)
class Request:
    """An HTTP request; it is complete unless its body is `arriving`."""

    method: str
    path: str
    query: Mapping[str, Sequence[str]]
    """The decoded values of each parameter, in the order of the URL."""
    headers: Mapping[str, str]
    """Values by name in lower case; if a name repeats, the first value."""
    body: bytes = b""
    peer: str = ""
    """The client's address, `host:port`."""
    arriving: AsyncIterator[bytes] | None = None
    """The body, if the route takes it while it arrives; `body` is empty then."""
    cancel_if_client_leaves: Callable[[], None] | None = None
    """Call it before a long wait. Otherwise, a client that closes its side of the
    connection is taken to await the response. None: the handler is cancelled anyway."""


@dataclass(slots=True)
class Response:
    """The response to one request.

    body: the whole body, or a generator that makes it while the client reads.
    headers: added to the headers that every response has.
    """

    body: bytes | AsyncGenerator[bytes, None]
    content_type: str = TEXT
    status: HTTPStatus = HTTPStatus.OK
    headers: tuple[tuple[str, str], ...] = ()


@dataclass(slots=True, frozen=True, kw_only=True)
class Route:
    """The handler of one path, and the limits for its requests.

    methods: the allowed HTTP methods; None: the handler decides.
    seconds_max: time for the handler to return a response; None: no limit.
    unread_s_max: time for the client to read a part of a streamed response; None: no
        limit.
    is_endless: the response may take for ever, so the request ends when its client
        leaves or when the server stops.
    stopped: the response to a request that the server ends; its body is the last line
        of a stream that has begun. None: only an endless request is ended, by closing
        its connection.
    body_bytes_max: longest body of a request. With 0, the handler gets no body, and the
        connection of a request that has one closes after the response.
    too_large: the response to a longer body, which is read and discarded first, because
        most clients read nothing until they have sent it. None: 413, immediately.
    streams_body: the handler runs while the body arrives, however long that is; the
        connection closes after the response.
    accepts_websocket: a client may upgrade; its messages are then `Request.arriving`.
    """

    handler: Callable[[Request], Awaitable[Response]]
    methods: tuple[str, ...] | None = ("GET",)
    seconds_max: float | None = 10.0
    is_endless: bool = False
    stopped: Response | None = None
    body_bytes_max: int = 0
    streams_body: bool = False
    accepts_websocket: bool = False
    unread_s_max: float | None = None
    too_large: Response | None = None


Routes = Mapping[str, Route]
"""Routes by path, without the query. `/v3/` has all other paths that begin with it."""


def find_route(routes: Routes, path: str) -> Route | None:
    """Return the route of a path, or else of its first directory."""
    route = routes.get(path)
    if route is None and path.count("/") > 1:
        route = routes.get(path[: path.index("/", 1) + 1])
    return route


def error_response(
    status: HTTPStatus, text: str, *headers: tuple[str, str]
) -> Response:
    """Make a plain-text response, with the headers of Go's `http.Error`."""
    sniffing = ("X-Content-Type-Options", "nosniff")
    return Response(text.encode(), TEXT, status, (*headers, sniffing))


def json_response(document: object, status: HTTPStatus = HTTPStatus.OK) -> Response:
    """Make a JSON response without spaces, as etcd does."""
    body = json.dumps(document, separators=(",", ":")).encode()
    return Response(body, "application/json", status)
