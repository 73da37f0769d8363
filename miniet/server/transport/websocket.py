"""`WebSocketProtocol`: one gateway call over a WebSocket.

As in etcd, the call is a POST to the upgraded path: client messages form the request
body, and each line of the response is a text message. The `websockets` library does the
handshake and the framing.
"""

import asyncio
from asyncio.tasks import sleep
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Final, Self, cast

from websockets import http11
from websockets.frames import DATA_OPCODES, CloseCode, Frame
from websockets.protocol import State
from websockets.server import ServerProtocol
from websockets.typing import Subprotocol

from miniet.common.terminal import get_logger
from miniet.server.http.messages import Request, Route
from miniet.server.transport.clients import Clients, uses_tls
from miniet.server.transport.closing import close_when_sent

_CLOSE_S_MAX: Final = 30.0
"""Seconds to wait for the client to confirm a WebSocket close. The server then closes
the connection, but the client can still read all sent messages."""
_MESSAGE_OVERHEAD_BYTES: Final = 64
_BEARER: Final = Subprotocol("Bearer")

# At debug level the library would log every header and frame, tokens included.
_library_logger = get_logger(f"{__name__}.library")
_library_logger.setLevel("WARNING")


class WebSocketProtocol(asyncio.Protocol):
    """Serves a connection from its WebSocket upgrade request onward.

    Iterating over this object yields the client's messages.

    Memory: one incoming message of up to `route.body_bytes_max`, plus twice that size
    in messages that the handler has not read yet. A client that sends more is
    disconnected.
    """

    def __init__(self, clients: Clients, route: Route, request: Request) -> None:
        self._clients, self._route, self._request = clients, route, request
        self._loop = asyncio.get_running_loop()
        self._socket = ServerProtocol(
            select_subprotocol=_select_bearer,
            max_size=route.body_bytes_max,
            logger=_library_logger,
        )
        self._fragments = bytearray()
        self._messages: asyncio.Queue[bytes] = asyncio.Queue()
        self._queued_bytes = 0
        self._can_write = asyncio.Event()
        self._can_write.set()
        self._call: asyncio.Task[None] | None = None
        self._close_timer: asyncio.TimerHandle | None = None

    @property
    def call_count(self) -> int:
        """1 while the call runs."""
        return int(self._call is not None)

    # ---- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if not self._clients.admit(self, has_tls=uses_tls(transport)):
            self.abort()

    def connection_lost(self, error: Exception | None) -> None:
        self._clients.forget(self)
        for pending in (self._call, self._close_timer):
            if pending is not None:
                pending.cancel()

    def data_received(self, data: bytes) -> None:
        had_failed = self._socket.parser_exc is not None
        self._socket.receive_data(data)
        if self._socket.parser_exc is not None and not had_failed:
            self._log_closure(self._socket.parser_exc)
        for event in self._socket.events_received():
            if isinstance(event, http11.Request):
                self._accept(event)
            elif isinstance(event, Frame) and event.opcode in DATA_OPCODES:
                self._take(event)
        self._flush()

    def pause_writing(self) -> None:
        self._can_write.clear()
        self._transport.pause_reading()  # else pongs would pile up

    def resume_writing(self) -> None:
        self._can_write.set()
        self._transport.resume_reading()

    # ---- requests

    def _accept(self, handshake: http11.Request) -> None:
        self._socket.send_response(self._socket.accept(handshake))
        if self._socket.state is State.OPEN:
            self._call = self._loop.create_task(self._respond())
            self._call.add_done_callback(self._responded)
        else:
            self._log_closure(self._socket.handshake_exc)

    def _take(self, frame: Frame) -> None:
        self._fragments += frame.data
        if not frame.fin or self._transport.is_closing():
            return
        self._queued_bytes += len(self._fragments) + _MESSAGE_OVERHEAD_BYTES
        if self._queued_bytes > 2 * self._route.body_bytes_max:
            self._log_closure("too many unread messages")
            self.abort()
        else:
            self._messages.put_nowait(bytes(self._fragments))
        self._fragments.clear()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        message = await self._messages.get()
        self._queued_bytes -= len(message) + _MESSAGE_OVERHEAD_BYTES
        return message

    # ---- responses

    async def _respond(self) -> None:
        headers = dict(self._request.headers)
        if token := _token_of(self._request):
            headers["authorization"] = token
        request = replace(self._request, method="POST", headers=headers, arriving=self)
        body = (await self._route.handler(request)).body
        if isinstance(body, bytes):
            self._send(body)
            return
        async with aclosing(body):
            async for line in body:
                self._send(line)
                await sleep(0)  # the generator may never yield to the event loop
                await self._can_write.wait()

    def _send(self, line: bytes) -> None:
        if self._socket.state is State.OPEN:
            self._socket.send_text(line.removesuffix(b"\n"))
            self._flush()

    def _responded(self, call: asyncio.Task[None]) -> None:
        self._call = None
        code = CloseCode.NORMAL_CLOSURE
        if call.cancelled():
            code = CloseCode.GOING_AWAY
            if self._route.stopped is not None:
                self._send(cast(bytes, self._route.stopped.body))
        elif error := call.exception():
            self._log_closure(f"failed to handle {self._request.path}", error)
            code = CloseCode.INTERNAL_ERROR
        if self._socket.state is State.OPEN:
            self._socket.send_close(code)
            self._flush()
        self._clients.changed()

    def _flush(self) -> None:
        output = self._socket.data_to_send()
        if self._transport.is_closing():
            return
        self._transport.write(b"".join(output))
        if self._socket.state is not State.OPEN and self._close_timer is None:
            self._close_timer = self._loop.call_later(_CLOSE_S_MAX, self.close)
        if b"" in output:  # the library's signal for the end of the stream
            self.close()

    # ---- closing

    def _log_closure(self, reason: object, error: BaseException | None = None) -> None:
        self._clients.log_closure(self._request.peer, f"WebSocket: {reason}", error)

    def drain(self) -> None:
        """End the call if it could run forever."""
        if self._route.is_endless:
            self.end_streams()

    def end_streams(self) -> None:
        """End the call if it is a stream, or could run forever."""
        can_end = self._route.is_endless or self._route.stopped is not None
        if self._call is not None and can_end and not self._call.cancelling():
            self._call.cancel()

    def close(self) -> None:
        """Close the connection when everything written has been sent."""
        close_when_sent(self._transport, self._clients)

    def abort(self) -> None:
        """Close the connection now."""
        self._transport.abort()


def _select_bearer(
    _: ServerProtocol, offered: Sequence[Subprotocol]
) -> Subprotocol | None:
    return _BEARER if _BEARER in offered else None


def _token_of(request: Request) -> str:
    """Return the token of a browser, which cannot set `Authorization` on a WebSocket.

    A browser instead sends the cookie `token`, or the subprotocols `Bearer, TOKEN`.
    """
    for cookie in request.headers.get("cookie", "").split(";"):
        name, _, value = cookie.strip().partition("=")
        if name == "token":
            return value
    first, _, token = request.headers.get("sec-websocket-protocol", "").partition(",")
    return token.strip() if first == _BEARER else ""
