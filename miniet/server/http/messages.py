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
from dataclasses import dataclass, field
from http import HTTPStatus

TEXT = "text/plain; charset=utf-8"
"""Content type of plain text."""


# Requests and responses are not frozen, because frozen dataclasses are slow to create.
@dataclass(slots=True)
class Request:
    """An HTTP request. The body is in `body`, or is streamed through `arriving`."""

    method: str
    path: str
    query: Mapping[str, Sequence[str]]
    """The decoded values of each parameter, in the order of the URL."""
    headers: Mapping[str, str] = field(repr=False)
    """Header values by lowercase name. A repeated header keeps its first value."""
    body: bytes = b""
    peer: str = ""
    """The client's address, `host:port`."""
    arriving: AsyncIterator[bytes] | None = None
    """The body as a stream, if the route reads it as it arrives; `body` is then
    empty."""
    cancel_if_client_leaves: Callable[[], None] | None = None
    """A handler calls this before a long wait, to be cancelled if the client
    disconnects. Without that call, a client that closes its side of the connection is
    assumed to await the response. None if a disconnect always cancels the handler."""


@dataclass(slots=True)
class Response:
    """The response to one request.

    body: the whole body, or a generator that produces it as the client reads.
    headers: added to the headers that every response has.
    """

    body: bytes | AsyncGenerator[bytes]
    content_type: str = TEXT
    status: HTTPStatus = HTTPStatus.OK
    headers: tuple[tuple[str, str], ...] = ()


@dataclass(slots=True, frozen=True, kw_only=True)
class Route:
    """The handler of one path, and the limits for its requests.

    methods: the allowed HTTP methods; None: the handler decides.
    seconds_max: time for the handler to return a response; None: no limit.
    unread_s_max: time for the client to read each part of a streamed response; None: no
        limit.
    is_endless: the response may never finish, so the request ends when its client
        disconnects or the server stops.
    stopped: the response to a request that is ended by shutdown. If a stream has
        already begun, the body becomes its last line. None: only an endless request is
        ended, by closing its connection.
    body_bytes_max: largest request body. With 0, the handler gets no body, and if a
        request has one, its connection closes after the response.
    too_large: the response to a larger body. The body is read and discarded first,
        because most clients read nothing until they have sent it. None: respond with
        413 immediately.
    streams_body: the handler runs while the body arrives, and the body may have any
        length. The connection closes after the response.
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
"""Routes by path, without the query. A directory such as `/v3/` also matches every path
under it that has no route of its own."""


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
    """Build a compact JSON response, as etcd does."""
    body = json.dumps(document, separators=(",", ":")).encode()
    return Response(body, "application/json", status)
