"""`HttpProtocol`: the connection of one HTTP/1.1 client.

    reading ──request──► answering ──response written──► reading
       │                     │
       └─ too late, too      └─ a body that the route does not take, `Connection:
          long, nonsense        close`, the server is stopping ──► closed

`RequestReader` parses the requests, and the table of routes names their handlers.
Requests are handled sequentially. If a client sends more during a request, reading
pauses until the response is written, except on routes with endless responses.

As in etcd, a connection may be idle, and a client may read as slowly as it likes; TCP
keepalive finds dead clients. Only an unfinished request and `Route.unread_s_max` have a
deadline.
"""

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncGenerator
from contextlib import aclosing
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import Final, cast

from miniet.clock import time
from miniet.common.terminal import get_logger
from miniet.server.http.access import Access, Headers
from miniet.server.http.messages import Request, Response, Routes, error_response
from miniet.server.http.not_found import not_found
from miniet.server.transport.clients import Clients, common_name_of, peer_of, uses_tls
from miniet.server.transport.closing import close_when_sent
from miniet.server.transport.http_requests import (
    BadRequestError,
    ReceivedRequest,
    RequestReader,
)

logger = get_logger(__name__)

REQUEST_S_MAX = 30.0
"""Seconds within which a client must finish a request that it has begun, or else send
another `PROGRESS_BYTES` of it."""
PROGRESS_BYTES: Final = 16 * 1024
_COPIED_BYTES_MAX: Final = 1 << 20
"""A longer body is written separately from its head, to avoid copying it."""
_WAITING_BYTES_MAX: Final = 64 * 1024
"""Bytes of further requests that a client may send during an endless response."""


class HttpProtocol(asyncio.Protocol):
    """The connection of one HTTP/1.1 client.

    Args:
        access: the CORS and host rules; None allows every request.

    Memory: the unfinished request and the unsent response.
    """

    def __init__(
        self, clients: Clients, routes: Routes, access: Access | None = None
    ) -> None:
        self._clients = clients
        self._access = access
        self._headers: Headers = ()  # CORS headers of the current response
        self._loop = asyncio.get_running_loop()
        self._reader = RequestReader(routes)
        self._answering: asyncio.Task[None] | None = None
        # Whether the current response may never finish, as for a watch.
        self._is_endless = False
        # The response to send if shutdown ends the current request; see
        # `Route.stopped`.
        self._stopped: Response | None = None
        self._is_ending = False  # whether the server cancelled the handler
        self._needs_client = False  # whether the client's EOF cancels the handler
        self._has_eof = False
        self._is_last = False
        self._can_write = asyncio.Event()
        self._can_write.set()
        self._deadline_s: float | None = None
        self._deadline_reason = ""
        self._received_bytes = 0  # since the deadline was set
        self._timer: asyncio.TimerHandle | None = None

    @property
    def call_count(self) -> int:
        """1 while a request is being handled, otherwise 0."""
        return int(self._answering is not None)

    # ---- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if not self._clients.admit(self, has_tls=uses_tls(transport)):
            self._transport.abort()
            return
        self._reader.peer = peer_of(transport)
        self._is_secure = transport.get_extra_info("sslcontext") is not None
        self._common_name = common_name_of(transport)

    def connection_lost(self, error: Exception | None) -> None:
        self._clients.forget(self)
        if self._timer is not None:
            self._timer.cancel()
        self._reader.close()
        if self._answering is not None:
            self._answering.cancel()

    def data_received(self, data: bytes) -> None:
        self._reader.receive(data)
        self._received_bytes += len(data)
        if self._answering is None:
            self._read()
        elif self._reader.arriving is not None:
            self._read_body()
        elif not self._needs_client:
            self._transport.pause_reading()
        elif self._reader.unparsed_bytes > _WAITING_BYTES_MAX:
            # Abort instead of pausing reading. A server that is not reading would miss
            # the client's disconnect, and would keep the connection and its watchers.
            self._abort_for("the client sent too much during a streamed response")

    def eof_received(self) -> bool:
        """Handle the client's EOF; return True to stay open for a response."""
        self._has_eof = True
        if self._answering is None:
            try:
                self._reader.end()
            except BadRequestError as error:
                self._refuse(error.status)
        elif not self._needs_client and self._reader.arriving is None:
            # Close after this response. That loses no request: a further request would
            # have paused reading, and then this EOF would not have been read.
            self._is_last = True
            return True
        self.close()
        return False

    def pause_writing(self) -> None:
        self._can_write.clear()

    def resume_writing(self) -> None:
        self._can_write.set()
        if self._answering is None and not self._transport.is_closing():
            self._read_on()

    # ---- requests

    def _read_on(self) -> None:
        """Resume reading, and start the next request if it is already buffered."""
        self._transport.resume_reading()
        self._read()

    def _read(self) -> None:
        """Start handling the next request, if it has arrived completely."""
        if self._answering is not None or self._transport.is_closing():
            return
        try:
            received = self._reader.next_request()
        except BadRequestError as error:
            self._refuse(error.status)
            return
        if received is None:
            if not self._reader.has_more:
                self._stop_deadline()
            elif self._deadline_s is None or self._received_bytes >= PROGRESS_BYTES:
                self._set_deadline(REQUEST_S_MAX, "the request is incomplete")
            if self._reader.wants_continue:
                self._reader.wants_continue = False
                self._write(b"HTTP/1.1 100 Continue\r\n\r\n")
            return
        if received.websocket_handshake:
            self._upgrade(received)
            return
        self._stop_deadline()
        self._is_last |= received.is_last
        self._is_endless = received.route is not None and received.route.is_endless
        self._needs_client = self._is_endless
        received.request.cancel_if_client_leaves = self._need_client
        self._stopped = None if received.route is None else received.route.stopped
        self._is_ending = False
        self._answering = self._loop.create_task(self._answer(received))
        self._answering.add_done_callback(self._answered)
        if self._reader.arriving is not None:
            self._reader.arriving.read_on = self._resume_body
            self._read_body()
        elif not self._is_endless and (self._is_secure or self._reader.has_more):
            # Stop reading until the response is written. Pausing costs two system
            # calls, so without TLS it is done only once more data has arrived, here or
            # in `data_received`. With TLS, always pause, because reading the client's
            # EOF would also close the connection for writing.
            self._transport.pause_reading()

    def _need_client(self) -> None:
        """Cancel the handler on a disconnect; see `Request.cancel_if_client_leaves`."""
        self._needs_client = True
        if self._has_eof:
            self.close()
        elif not self._transport.is_closing():
            self._transport.resume_reading()

    def _upgrade(self, received: ReceivedRequest) -> None:
        """Hand the connection over to a `WebSocketProtocol`."""
        from miniet.server.transport.websocket import WebSocketProtocol  # slow import

        request, access = received.request, self._access
        if access and not access.allows_websocket(request, is_secure=self._is_secure):
            self._refuse(HTTPStatus.FORBIDDEN)
            return
        if (early := self._early_response(request)) is not None:
            self._refuse(early.status, early)
            return
        assert received.route is not None
        self.connection_lost(None)
        protocol = WebSocketProtocol(self._clients, received.route, request)
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(received.websocket_handshake)

    def _read_body(self) -> None:
        """Pass the received part of a streamed request body to its handler."""
        try:
            self._reader.next_request()
        except BadRequestError:  # invalid chunked encoding
            self._abort_for("the request body is malformed")
            return
        if self._reader.arriving is not None and not self._reader.arriving.wants_more:
            self._transport.pause_reading()

    def _resume_body(self) -> None:
        if self._reader.arriving is not None and self._reader.arriving.wants_more:
            self._transport.resume_reading()

    def _answered(self, answering: asyncio.Task[None]) -> None:
        """Abort the connection if the response task was cancelled or failed."""
        if not answering.cancelled():
            error = answering.exception()
            if error is None:
                return
            # Log the error only if the connection is still open. uvloop also raises
            # when its transport was closed by other code.
            if not self._transport.is_closing():
                self._abort_for("failed to send an HTTP response", error)
        self._answering = None
        if not self._transport.is_closing():  # the client is still connected
            self._transport.abort()
        self._clients.changed()

    def _refuse(self, status: HTTPStatus, response: Response | None = None) -> None:
        """Send an error response for a rejected request, and close."""
        text = f"{status:d} {status.phrase}"
        self._clients.log_closure(self._reader.peer, text)
        self._headers = ()
        self._is_last = True
        self._send_whole(response or error_response(status, text), "GET")
        self.close()

    # ---- responses

    async def _answer(self, received: ReceivedRequest) -> None:
        try:
            response = await self._respond(received)
        except asyncio.CancelledError:
            if not self._is_ending or self._stopped is None:
                raise
            response = self._stopped
        method = received.request.method
        if isinstance(response.body, bytes):
            self._send_whole(response, method)
        elif method == "HEAD":
            await response.body.aclose()
            self._write(self._head(response))
        else:
            await self._send_stream(response, response.body, received)
        self._answering = None
        self._finish()
        self._clients.changed()

    async def _respond(self, received: ReceivedRequest) -> Response:
        """Return the response of the route's handler, or an error response."""
        self._headers = ()
        request, route = received.request, received.route
        if (early := self._early_response(request)) is not None:
            return early
        if self._access is not None:
            self._headers = self._access.headers(request)
        if route is None:
            return not_found(request.path)
        if route.methods is not None and request.method not in route.methods:
            status = HTTPStatus.METHOD_NOT_ALLOWED
            allow = ("Allow", ", ".join(route.methods))
            return error_response(status, "Method Not Allowed\n", allow)
        if received.is_too_large and route.too_large is not None:
            return route.too_large
        try:
            if route.seconds_max is None:
                return await route.handler(request)
            async with asyncio.timeout(route.seconds_max):
                return await route.handler(request)
        except TimeoutError:
            return Response(b"", status=HTTPStatus.SERVICE_UNAVAILABLE)
        except Exception:
            logger.exception("failed to handle an HTTP request path=%s", request.path)
            return Response(b"", status=HTTPStatus.INTERNAL_SERVER_ERROR)

    def _early_response(self, request: Request) -> Response | None:
        if self._access is None:
            return None
        return self._access.early_response(
            request, is_secure=self._is_secure, common_name=self._common_name
        )

    def _send_whole(self, response: Response, method: str) -> None:
        assert isinstance(response.body, bytes)
        has_body = response.status != HTTPStatus.NO_CONTENT
        framing = f"Content-Length: {len(response.body)}\r\n" if has_body else ""
        head = self._head(response, framing)
        body = b"" if method == "HEAD" else response.body
        if len(body) > _COPIED_BYTES_MAX:
            self._write(head)
            self._write(body)
        else:
            self._write(head + body)

    async def _send_stream(
        self,
        response: Response,
        body: AsyncGenerator[bytes],
        received: ReceivedRequest,
    ) -> None:
        """Send a body while it is generated, no faster than the client reads.

        If the client does not support chunked encoding, closing the connection ends the
        body.
        """
        assert received.route is not None
        takes_chunks, unread_s_max = received.takes_chunks, received.route.unread_s_max
        self._is_last |= not takes_chunks
        async with aclosing(body):
            framing = "Transfer-Encoding: chunked\r\n" if takes_chunks else ""
            self._write(self._head(response, framing))
            try:
                async for data in body:
                    self._write_part(data, takes_chunks)
                    await sleep(0)  # the generator may never yield to the event loop
                    if unread_s_max is not None and not self._can_write.is_set():
                        self._set_deadline(unread_s_max, "the response is unread")
                    await self._can_write.wait()
                    self._stop_deadline()
            except asyncio.CancelledError:
                if not self._is_ending or self._stopped is None:
                    raise
                self._write_part(cast(bytes, self._stopped.body), takes_chunks)
            except Exception as error:
                # Aborting shows the client that the body is incomplete.
                self._abort_for("an HTTP response failed after its first bytes", error)
                return
        self._write(b"0\r\n\r\n" if takes_chunks else b"")

    def _write_part(self, data: bytes, takes_chunks: bool) -> None:
        self._write(b"%x\r\n%b\r\n" % (len(data), data) if takes_chunks else data)

    def _head(self, response: Response, framing: str = "") -> bytes:
        """Encode the status line and the headers of a response.

        Args:
            framing: the whole header line that tells the client where the body ends, or
                an empty string.
        """
        first = _first_lines(response.status, response.content_type)
        rest = _other_lines(int(time()), self._headers, response.headers)
        closing = "Connection: close\r\n" if self._is_last else ""
        return f"{first}{framing}{rest}{closing}\r\n".encode("latin-1")

    def _write(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    def _finish(self) -> None:
        """Wait for the next request, or close."""
        if self._is_last:
            self.close()
        elif self._can_write.is_set():
            self._read_on()
        else:
            self._transport.pause_reading()

    # ---- closing

    def _set_deadline(self, seconds: float, reason: str) -> None:
        self._deadline_s = self._loop.time() + seconds
        self._deadline_reason = f"{reason} after {seconds:g} s"
        self._received_bytes = 0
        # Reuse one timer across requests, because creating one for each is slow.
        if self._timer is None:
            self._check_deadline()

    def _stop_deadline(self) -> None:
        self._deadline_s = None

    def _check_deadline(self) -> None:
        self._timer = None
        if self._deadline_s is None:
            return
        if self._loop.time() < self._deadline_s:
            # `_set_deadline` does not reschedule a running timer. Limit the delay, so
            # that the timer is not late if an earlier deadline is set meanwhile.
            due_s = min(self._deadline_s, self._loop.time() + REQUEST_S_MAX)
            self._timer = self._loop.call_at(due_s, self._check_deadline)
        else:
            self._abort_for(self._deadline_reason)

    def _abort_for(self, reason: str, error: BaseException | None = None) -> None:
        self._clients.log_closure(self._reader.peer, reason, error)
        self.abort()

    def drain(self) -> None:
        """Accept no more requests; end an endless response, let others finish."""
        self._is_last = True
        if self._answering is None:
            self.close()
        elif self._is_endless:
            self.end_streams()

    def end_streams(self) -> None:
        """End the current response if it is a stream or is endless."""
        can_end = self._is_endless or self._stopped is not None
        if self._answering is not None and can_end and not self._is_ending:
            self._is_ending = True
            self._answering.cancel()

    def close(self) -> None:
        """Close the connection when everything written has been sent."""
        close_when_sent(self._transport, self._clients)

    def abort(self) -> None:
        """Close the connection now."""
        self._transport.abort()


# Cached, because most responses share a head, and building it takes a tenth of a small
# request's time.
@lru_cache(maxsize=8)
def _first_lines(status: HTTPStatus, content_type: str) -> str:
    return f"HTTP/1.1 {status:d} {status.phrase}\r\nContent-Type: {content_type}\r\n"


@lru_cache(maxsize=8)
def _other_lines(second: int, of_access: Headers, of_response: Headers) -> str:
    headers = (("Date", formatdate(second, usegmt=True)), *of_access, *of_response)
    return "".join(f"{name}: {value}\r\n" for name, value in headers)
