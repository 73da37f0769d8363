"""`Exchange`: an HTTP/1.1 connection to another member, one request at a time.

exchange = await connect(url, tls, begin)    # begin(head) returns the body consumer
exchange.send_head("GET", path, headers)
head = await exchange.head          # status and headers
await exchange.done                 # the end of the body
"""

import asyncio
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, cast
from urllib.parse import urlsplit

import httptools

from miniet.server.rpc.workers import retrieve_error

DIAL_S_MAX: Final = 2.0
"""Timeout for connecting, including the TLS handshake; the same as etcd's default."""
_OVERHEAD_BYTES_MAX: Final = 256 * 1024
"""Most consecutive response bytes without body data: headers, chunk sizes and
trailers."""


TakeBody = Callable[[bytes], object]
"""Receives body data as it arrives. If it raises `ValueError`, the connection
closes."""


class AnswerError(OSError):
    """The peer's response is not valid HTTP/1.1, or is too long."""


@dataclass(slots=True, frozen=True)
class Head:
    """Status and headers of a response; header names are lowercase."""

    status: int
    headers: Mapping[str, str]


class Exchange(asyncio.Protocol):
    """A connection to another member, with one request in flight at a time.

    Args:
        host: the member's host and port, for the `Host` header.
        begin: called with the response's `Head`; returns the consumer of the body.

    head: a future that resolves as soon as the status and headers have arrived.
    done: a future that resolves at the end of the body.
    Both futures raise an `OSError` if the connection ends earlier.

    Memory: data passed to `send` that the member has not read yet, at most 64 KiB plus
    one piece.
    """

    def __init__(self, host: str, begin: Callable[[Head], TakeBody]) -> None:
        self._host = host
        self._may_be_rejected = False
        self._can_write = asyncio.Event()
        self._can_write.set()
        self.restart(begin)

    def restart(self, begin: Callable[[Head], TakeBody]) -> None:
        """Prepare for the next request; the connection must be new or reusable."""
        loop = asyncio.get_running_loop()
        self.head: asyncio.Future[Head] = loop.create_future()
        self.done: asyncio.Future[None] = loop.create_future()
        for future in (self.head, self.done):
            # Retrieve the exception, because asyncio logs any that is never retrieved.
            future.add_done_callback(retrieve_error)
        self._begin = begin
        self._parser = httptools.HttpResponseParser(self)
        self._headers: dict[str, str] = {}
        self._overhead_bytes = 0
        self._keeps_alive = False

    @property
    def is_reusable(self) -> bool:
        """Whether the response is complete and the peer keeps the connection open."""
        return self._keeps_alive and not self._transport.is_closing()

    def send_head(self, method: str, path: str, headers: Mapping[str, str]) -> None:
        """Send the request line and the headers.

        Args:
            headers: must include the length of the body, if there is one.
        """
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self._host}"]
        lines += (f"{name}: {value}" for name, value in headers.items())
        self._transport.write("\r\n".join([*lines, "", ""]).encode("latin-1"))

    async def send(self, data: bytes) -> None:
        """Send part of the request body, no faster than the member reads it.

        Raises:
            OSError: the connection has closed, or the member has already responded.
        """
        await self._can_write.wait()
        if self.done.done():
            self.done.result()
            raise ConnectionResetError(
                "the peer responded before the request was complete"
            )
        self._transport.write(data)

    def close(self) -> None:
        """Abort the connection; do nothing if it is already closed."""
        if hasattr(self, "_transport"):
            self._transport.abort()

    # ---- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        # With TLS, a close before the first response byte may mean that our certificate
        # was rejected. A miniet peer that rejects the certificate's name closes without
        # a TLS alert.
        self._may_be_rejected = transport.get_extra_info("sslcontext") is not None

    def connection_lost(self, error: Exception | None) -> None:
        self._can_write.set()
        self._keeps_alive = False
        if self._may_be_rejected and not isinstance(error, ssl.SSLError):
            error = ConnectionResetError(
                "the peer closed the connection after the TLS handshake; it may have "
                "rejected this member's certificate, so check its log"
            )
        self._fail(
            error or ConnectionResetError("the connection to the peer was closed")
        )
        del self._parser, self._begin  # break the reference cycles

    def pause_writing(self) -> None:
        self._can_write.clear()

    def resume_writing(self) -> None:
        self._can_write.set()

    def data_received(self, data: bytes) -> None:
        self._may_be_rejected = False
        if self.head.cancelled() or self.done.done():
            self._keeps_alive = False
            return  # no more data is expected; the caller will close the connection
        self._overhead_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserCallbackError as error:
            if not isinstance(error.__context__, ValueError):
                raise
            self._fail(AnswerError(str(error.__context__)))
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(AnswerError(f"the peer sent an invalid HTTP response: {error}"))
        if self._overhead_bytes > _OVERHEAD_BYTES_MAX:
            self._fail(AnswerError("the peer's response headers are too long"))

    def _fail(self, error: Exception) -> None:
        for future in (self.head, self.done):
            if not future.done():
                future.set_exception(error)
                self._transport.abort()

    # ---- called by the parser

    def on_header(self, name: bytes, value: bytes) -> None:
        key = name.decode("latin-1").lower()
        self._headers.setdefault(key, value.decode("latin-1"))

    def on_headers_complete(self) -> None:
        if not self.head.done():
            head = Head(self._parser.get_status_code(), self._headers)
            self._take = self._begin(head)
            self.head.set_result(head)

    def on_body(self, data: bytes) -> None:
        self._overhead_bytes = 0
        self._take(data)

    def on_message_complete(self) -> None:
        if not self.done.done():
            self._keeps_alive = self._parser.should_keep_alive()
            self.done.set_result(None)


async def connect(
    url: str, tls: ssl.SSLContext | None, begin: Callable[[Head], TakeBody]
) -> Exchange:
    """Connect to a member's peer URL.

    Args:
        tls: for https URLs; with None, https URLs are rejected.
        begin: as for `Exchange`.
    Raises:
        OSError: the member cannot be reached within 2 s, or its certificate is invalid.
    """
    created: list[Exchange] = []

    def new_exchange() -> Exchange:
        created.append(Exchange(parts.netloc, begin))
        return created[0]

    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
        if parts.scheme not in ("http", "https") or not host or port is None:
            raise ValueError("expected a URL of the form http://host:port")
        if parts.scheme == "https" and tls is None:
            raise ValueError("peer TLS is not configured; set --peer-cert-file")
        async with asyncio.timeout(DIAL_S_MAX):
            await asyncio.get_running_loop().create_connection(
                new_exchange,
                host,
                port,
                ssl=tls if parts.scheme == "https" else None,
            )
    except ValueError as error:  # a peer may advertise any URL, even a malformed one
        raise OSError(f"cannot dial {url}: {error}") from error
    except asyncio.CancelledError, TimeoutError:
        # Close the connection here, because uvloop closes only the socket. If the
        # handshake has just finished, the TLS layer would otherwise write to the closed
        # socket and log a traceback.
        if created:
            created[0].close()
        raise
    return created[0]


class _Body:
    """Collects a response body, up to a size limit."""

    def __init__(self, bytes_max: int) -> None:
        self.data = bytearray()
        self._bytes_max = bytes_max

    def take(self, data: bytes) -> None:
        self.data += data
        if len(self.data) > self._bytes_max:
            raise ValueError(f"the peer's response exceeds {self._bytes_max} bytes")


ANSWER_BYTES_MAX: Final = 64 * 1024 * 1024
ANSWER_S_MAX: Final = 7.0
"""Timeout for a whole response; etcd's request timeout with its default settings."""


async def request(
    url: str,
    tls: ssl.SSLContext | None,
    method: str,
    path: str,
    headers: Mapping[str, str],
    body: bytes = b"",
) -> tuple[Head, bytes]:
    """Send one request to a member; return the response's head and body.

    Args:
        url: a peer URL of the member.
    Raises:
        OSError: no response within 7 s.
    """
    exchange = await connect(url, tls, lambda head: len)
    try:
        closing = {"Connection": "close"}
        return await round_trip(exchange, method, path, closing | dict(headers), body)
    finally:
        exchange.close()


async def round_trip(
    exchange: Exchange, method: str, path: str, headers: Mapping[str, str], body: bytes
) -> tuple[Head, bytes]:
    """Like `request`, but on a new or reusable connection that stays open."""
    if exchange.done.done() and not exchange.is_reusable:
        raise ConnectionResetError("the connection to the peer was closed")
    answer = _Body(ANSWER_BYTES_MAX)
    exchange.restart(lambda head: answer.take)
    framing = {"Content-Length": str(len(body))} if body or method == "POST" else {}
    exchange.send_head(method, path, framing | dict(headers))
    async with asyncio.timeout(ANSWER_S_MAX):
        await exchange.send(body)
        head = await exchange.head
        await exchange.done
    received = bytes(answer.data)
    answer.data.clear()  # an idle connection still refers to this buffer
    return head, received
