"""`RequestReader`: parses an HTTP/1.1 client's bytes into requests, without I/O.

`httptools` (llhttp, the parser of Node.js) parses a request in 2 us. `h11` takes 90 us,
which is more than the rest of a put.
"""

from collections import deque
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qs

import httptools

from miniet.server.http.messages import Request, Route, Routes, find_route
from miniet.server.transport.arriving_body import ArrivingBody

HEADERS_BYTES_MAX = 16 * 1024
"""Largest combined size of the request line and the headers."""
_PIECE_BYTES: Final = 4096
"""Bytes fed to the parser at a time. This bounds how many small pipelined requests are
parsed together, since a parsed request takes more memory than its bytes."""


class BadRequestError(Exception):
    """The client's request is malformed or too large; close the connection."""

    def __init__(self, status: HTTPStatus) -> None:
        super().__init__(status.phrase)
        self.status = status


@dataclass(slots=True)
class ReceivedRequest:
    """A parsed request, with its route and how to send the response.

    route: None if no route matches the path.
    takes_chunks: whether the client supports chunked encoding (HTTP/1.1).
    is_last: whether to close the connection after the response.
    is_too_large: the body was discarded; see `Route.too_large`.
    websocket_handshake: the encoded request, if it asks for a WebSocket upgrade.
    """

    request: Request
    route: Route | None
    takes_chunks: bool
    is_last: bool
    websocket_handshake: bytes = b""
    is_too_large: bool = False


class RequestReader:
    """Parses the requests of one connection.

    arriving: the body of the last request, if it is streamed to its handler.
    peer: the client's address, which is copied into each request.
    wants_continue: the client waits for a `100 Continue` before it sends the body.

    Memory: the unparsed bytes, the unfinished request, and the pipelined requests that
    were parsed from the same `_PIECE_BYTES` of input.
    """

    def __init__(self, routes: Routes) -> None:
        self.arriving: ArrivingBody | None = None
        self.peer = ""
        self.wants_continue = False
        self._routes = routes
        self._route: Route | None = None
        self._parser = httptools.HttpRequestParser(self)
        self._unparsed = bytearray()
        self._ready: deque[ReceivedRequest] = deque()
        self._error: BadRequestError | None = None
        self._is_over = False  # if set, further input is ignored
        # Bytes received since the end of the last request, or since the last body data.
        # These bytes belong to a request line, headers or trailers, which the parser
        # buffers until they are complete.
        self._header_bytes = 0
        self.on_message_begin()
        self._is_begun = False

    @property
    def unparsed_bytes(self) -> int:
        """Number of bytes received and not parsed."""
        return len(self._unparsed)

    @property
    def has_more(self) -> bool:
        """Whether any data has arrived after the last returned request."""
        return bool(self._unparsed or self._ready or self._is_begun or self._error)

    def receive(self, data: bytes) -> None:
        """Buffer bytes from the client."""
        if not self._is_over:
            self._unparsed += data

    def next_request(self) -> ReceivedRequest | None:
        """Return the next request, or None if it is not complete yet.

        Raises:
            BadRequestError: the input is invalid. Earlier valid requests are returned
                first.
        """
        while not self._ready and self._unparsed and not self._is_over:
            piece = bytes(self._unparsed[:_PIECE_BYTES])
            del self._unparsed[:_PIECE_BYTES]
            self._parse(piece)
        if self._ready:
            return self._ready.popleft()
        if self._error is not None:
            raise self._error
        return None

    def end(self) -> None:
        """Handle the end of the client's input.

        Raises:
            BadRequestError: the input ended in the middle of a request.
        """
        if self._is_begun:
            raise BadRequestError(HTTPStatus.BAD_REQUEST)

    def close(self) -> None:
        """Free the buffers, and break the reference cycle with the parser."""
        self.arriving = None
        del self._parser, self._body, self._unparsed

    def _parse(self, piece: bytes) -> None:
        self._header_bytes += len(piece)
        try:
            self._parser.feed_data(piece)
        except httptools.HttpParserUpgrade as upgrade:
            if not self._take_websocket():
                self._ignore_upgrade(piece[upgrade.args[0] :])
        except httptools.HttpParserError:
            self._refuse(HTTPStatus.BAD_REQUEST)
        if self._header_bytes > HEADERS_BYTES_MAX:
            self._refuse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)

    def _refuse(self, status: HTTPStatus) -> None:
        if not self._is_over:
            self._is_over = True
            self._error = BadRequestError(status)

    def _take_websocket(self) -> bool:
        """Finish the request if it asks for a WebSocket that its route accepts."""
        if self._is_over or self._headers.get("upgrade", "").lower() != "websocket":
            return False
        self._path = self._url.partition(b"?")[0].decode("latin-1")
        self._route = find_route(self._routes, self._path)
        if self._route is None or not self._route.accepts_websocket:
            return False
        self._takes_chunks = True
        self._finish(is_last=True)
        self._ready[-1].websocket_handshake = self._encoded_head()
        return True

    def _encoded_head(self) -> bytes:
        lines = [f"{name}: {value}" for name, value in self._headers.items()]
        version = f" HTTP/{self._parser.get_http_version()}"
        rest = "\r\n".join([version, *lines, "", ""]).encode("latin-1")
        return self._parser.get_method() + b" " + self._url + rest

    def _ignore_upgrade(self, rest: bytes) -> None:
        """Parse a request again, without its `Upgrade` header.

        Java's HTTP client offers HTTP/2 with its first request, and the parser would
        treat the request's body as HTTP/2 data.
        """
        if "upgrade" not in self._headers:  # a CONNECT request, which is not served
            self._refuse(HTTPStatus.BAD_REQUEST)
            return
        del self._headers["upgrade"]
        head = self._encoded_head()
        self._parser = httptools.HttpRequestParser(self)
        self._unparsed[:0] = rest
        self._header_bytes = 0  # `_parse` counts the headers again
        self._parse(head)

    # ---- called by the parser

    def on_message_begin(self) -> None:
        self._is_begun = True
        self._url = b""
        self._headers: dict[str, str] = {}
        self._has_headers = False  # whether the headers are complete
        self._body = bytearray()
        self._is_too_large = False
        self._route = None

    def on_url(self, url: bytes) -> None:
        self._url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        # Ignore trailers. A proxy that checks headers such as `Authorization` may pass
        # trailers on unchecked.
        if not self._has_headers:
            key = name.decode("latin-1").lower()
            self._headers.setdefault(key, value.decode("latin-1"))

    def on_headers_complete(self) -> None:
        self._has_headers = True
        if self._parser.should_upgrade():
            return
        headers = self._headers
        self._takes_chunks = self._parser.get_http_version() == "1.1"
        if self._takes_chunks and "host" not in headers:
            self._refuse(HTTPStatus.BAD_REQUEST)
            return
        self._path = self._url.partition(b"?")[0].decode("latin-1")
        self._route = find_route(self._routes, self._path)
        if self._route is not None and self._route.streams_body:
            self.arriving = ArrivingBody()
            self._finish(is_last=True)
            self._is_over = False
            return
        body_bytes = int(headers.get("content-length", 0))
        if not body_bytes and "transfer-encoding" not in headers:
            return
        if not self._body_bytes_max:
            # The route takes no body. Respond without reading it, and then close the
            # connection.
            self._finish(is_last=True)
            return
        if body_bytes > self._body_bytes_max:
            self._discard_body()
        if headers.get("expect", "").lower() == "100-continue":
            self.wants_continue = True

    def on_body(self, data: bytes) -> None:
        self.wants_continue = False
        self._header_bytes = 0
        if self._is_over or self._is_too_large:
            return
        if self.arriving is not None:
            self.arriving.add(data)
            return
        self._body += data
        if len(self._body) > self._body_bytes_max:
            self._discard_body()

    def _discard_body(self) -> None:
        self._is_too_large = True
        self._body = bytearray()
        if self._route is None or self._route.too_large is None:
            self._refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)

    def on_message_complete(self) -> None:
        if self.arriving is not None:
            self._is_over = True
            self.arriving.end()
        elif not self._is_over and not self._parser.should_upgrade():
            self._finish(is_last=not self._parser.should_keep_alive())

    @property
    def _body_bytes_max(self) -> int:
        return self._route.body_bytes_max if self._route is not None else 0

    def _finish(self, *, is_last: bool) -> None:
        query = self._url.partition(b"?")[2].decode("latin-1")
        request = Request(
            method=self._parser.get_method().decode(),
            path=self._path,
            query=parse_qs(query, keep_blank_values=True) if query else {},
            headers=self._headers,
            body=bytes(self._body),
            peer=self.peer,
            arriving=self.arriving,
        )
        self._ready.append(
            ReceivedRequest(
                request,
                self._route,
                self._takes_chunks,
                is_last,
                is_too_large=self._is_too_large,
            )
        )
        self._body = bytearray()
        self._is_over = is_last
        self._is_begun = False
        self._header_bytes = 0
