"""Time and pressure on a connection of HTTP/1.1, on a loop that does not wait.

What is said over real sockets is in `embedded/test_port.py`.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from dataclasses import replace
from typing import Any

import pytest

from miniet.server.http.messages import Request, Response, Route
from miniet.server.transport.clients import LOG_LINES_BURST, Clients
from miniet.server.transport.http_protocol import (
    PROGRESS_BYTES,
    REQUEST_S_MAX,
    HttpProtocol,
)
from miniet.server.transport.port import BEGIN_S_MAX, PortProtocol, ProtocolChoice
from miniet.server.transport.tls import Tls
from tests.simulation.loop import VirtualLoop

DAY_S = 86_400


class Line(asyncio.Transport):
    """A transport that keeps what is written and has no other end."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__({"sslcontext": None, "peername": ("10.0.0.1", 7)})
        self.protocol = protocol
        self.written = b""
        self.is_reading_now = True
        self.is_full = False
        self.end: str | None = None

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data
        if self.is_full:
            self.protocol.pause_writing()

    def pause_reading(self) -> None:
        self.is_reading_now = False

    def resume_reading(self) -> None:
        self.is_reading_now = True

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self.protocol = protocol

    def is_closing(self) -> bool:
        return self.end is not None

    def close(self) -> None:
        self.end = self.end or "closed"

    def abort(self) -> None:
        self.end = "aborted"
        self.protocol.connection_lost(None)

    @property
    def statuses(self) -> list[bytes]:
        """The status of each answer."""
        return [answer[:3] for answer in self.written.split(b"HTTP/1.1 ")[1:]]


def get(path: str) -> bytes:
    return f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode()


async def page(request: Request) -> Response:
    return Response(b"page")


async def slow_page(request: Request) -> Response:
    await asyncio.sleep(5)
    return Response(b"late")


async def endless_page(request: Request) -> Response:
    await asyncio.Event().wait()
    raise AssertionError


async def failing_page(request: Request) -> Response:
    raise ZeroDivisionError("no such number")


HANDLERS: dict[str, Callable[[Request], Awaitable[Response]]] = {
    "/page": page,
    "/slow": slow_page,
    "/endless": endless_page,
    "/failing": failing_page,
}
PAGE_S_MAX = 8.0
ROUTES = {
    path: Route(handler=handler, seconds_max=PAGE_S_MAX)
    for path, handler in HANDLERS.items()
} | {"/stream": Route(handler=endless_page, seconds_max=None, is_endless=True)}


def run(scene: Callable[[], Coroutine[Any, Any, None]]) -> None:
    loop = VirtualLoop()
    try:
        loop.run_until_complete(scene())
    finally:
        loop.close()


def connect(clients: Clients) -> Line:
    protocol = HttpProtocol(clients, ROUTES)
    line = Line(protocol)
    protocol.connection_made(line)
    return line


@pytest.mark.parametrize("sent", [b"", get("/page"), get("/page") + b"\r\n"])
def test_idle_connection_is_kept(sent):
    async def scene():
        line = connect(Clients(1))
        line.protocol.data_received(sent[:5])
        line.protocol.data_received(sent[5:])
        await asyncio.sleep(DAY_S)
        assert line.end is None

    run(scene)


@pytest.mark.parametrize("before", [b"", get("/slow")])
def test_unfinished_request_is_closed_and_logged(before, caplog):
    async def scene():
        line = connect(Clients(1))
        line.protocol.data_received(before + b"GET /pa")
        await asyncio.sleep(REQUEST_S_MAX - 1)
        assert line.end is None
        await asyncio.sleep(7)
        assert line.end == "aborted"

    run(scene)
    assert caplog.messages == [
        "closed connection client=10.0.0.1:7 "
        "error='the request is incomplete after 30 s'"
    ]


@pytest.mark.parametrize(("step", "end"), [(PROGRESS_BYTES, None), (1000, "aborted")])
def test_slow_upload_does_not_time_out_while_it_makes_progress(step, end):
    async def scene():
        line = connect_to(echo=replace(ECHO, body_bytes_max=1 << 20))
        text = post(bytes(10 * PROGRESS_BYTES))
        for start in range(0, len(text), step):
            if line.end is None:
                line.protocol.data_received(text[start : start + step])
                await asyncio.sleep(REQUEST_S_MAX - 1)
        assert (line.statuses, line.end) == ([] if end else [b"200"], end)

    run(scene)


def test_closed_connections_are_logged_at_a_bounded_rate(caplog):
    async def scene():
        clients = Clients(1)
        for pause_s in (*500 * [0], 1.5):
            await asyncio.sleep(pause_s)
            line = connect(clients)
            line.protocol.data_received(b"nonsense\r\n")
            line.abort()

    run(scene)
    assert len(caplog.messages) == LOG_LINES_BURST + 1
    assert caplog.messages[-1].endswith("'400 Bad Request' unlogged-closures=480")


def test_trickled_bytes_do_not_extend_the_request_timeout() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        for byte in get("/page"):
            await asyncio.sleep(2)
            if line.end is None:
                line.protocol.data_received(bytes([byte]))
        assert line.end == "aborted"
        assert line.written == b""

    run(scene)


def test_each_response_resets_the_request_timeout() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        for _ in range(5):
            await asyncio.sleep(REQUEST_S_MAX - 1)
            line.protocol.data_received(get("/page"))
        await asyncio.sleep(1)
        assert line.statuses == 5 * [b"200"]
        assert line.end is None

    run(scene)


def test_closing_connection_is_not_aborted_while_its_last_response_is_unread() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.protocol.data_received(
            get("/page").replace(b"Host", b"Connection: close\r\nHost")
        )
        await asyncio.sleep(1)
        assert (line.statuses, line.end) == ([b"200"], "closed")
        await asyncio.sleep(DAY_S)
        assert line.end == "closed"

    run(scene)


def test_reading_pauses_while_a_pipelined_request_is_pending() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.protocol.data_received(get("/slow") + get("/page"))
        await asyncio.sleep(1)
        assert (line.is_reading_now, line.written) == (False, b"")
        await asyncio.sleep(5)
        assert line.is_reading_now
        assert line.statuses == [b"200", b"200"]

    run(scene)


def test_reading_pauses_when_data_arrives_during_a_response() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.protocol.data_received(get("/slow"))
        line.protocol.data_received(get("/page"))
        assert not line.is_reading_now
        await asyncio.sleep(6)
        assert (line.statuses, line.is_reading_now) == ([b"200", b"200"], True)

    run(scene)


def test_reading_pauses_when_the_client_does_not_read_its_response() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.is_full = True
        line.protocol.data_received(get("/page"))
        await asyncio.sleep(1)
        assert not line.is_reading_now

    run(scene)


def test_half_closed_client_still_gets_its_response() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.protocol.data_received(get("/slow"))
        assert line.protocol.eof_received()  # keeps the connection open
        await asyncio.sleep(6)
        assert (line.statuses, line.end) == ([b"200"], "closed")

    run(scene)


def test_next_request_waits_until_the_client_reads_the_response() -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.is_full = True
        line.protocol.data_received(3 * get("/page"))
        for count in (1, 2, 3):
            await asyncio.sleep(1)
            assert (len(line.statuses), line.is_reading_now) == (count, False)
            line.protocol.resume_writing()
        assert line.is_reading_now
        line.protocol.eof_received()
        assert line.end == "closed"

    run(scene)


@pytest.mark.parametrize(
    ("path", "status"), [("/endless", b"503"), ("/failing", b"500")]
)
def test_handler_that_fails_or_times_out_produces_an_http_error_status(
    path: str, status: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    async def scene() -> None:
        line = connect(Clients(1))
        line.protocol.data_received(get(path) + get("/page"))
        await asyncio.sleep(PAGE_S_MAX + 1)
        assert line.statuses == [status, b"200"]

    run(scene)
    levels = [record.levelno for record in caplog.records]
    assert levels == ([logging.ERROR] if status == b"500" else [])


# ---- requests with a body, responses that are made while they are sent


async def echo(request: Request) -> Response:
    return Response(repr((request.method, request.query, request.body)).encode())


class Counting:
    """A response of three chunks, the last after a minute.

    fails_at: the chunk that cannot be made.
    """

    def __init__(self, fails_at: int = 0) -> None:
        self.fails_at = fails_at
        self.made = 0
        self.is_closed = False

    async def __call__(self, request: Request) -> Response:
        return Response(self._chunks())

    async def _chunks(self) -> AsyncGenerator[bytes]:
        try:
            for self.made in (1, 2, 3):
                if self.made == 3:
                    await asyncio.sleep(2 * REQUEST_S_MAX)
                if self.made == self.fails_at:
                    raise ZeroDivisionError
                yield b"chunk %d;" % self.made
        finally:
            self.is_closed = True


def post(body: bytes, *headers: str) -> bytes:
    head = ["POST /echo?a=1&a=%20&b HTTP/1.1", "Host: x", *headers]
    head.append(f"Content-Length: {len(body)}")
    return "\r\n".join([*head, "", ""]).encode() + body


def connect_to(**routes: Route) -> Line:
    protocol = HttpProtocol(
        Clients(1), {f"/{name}": route for name, route in routes.items()}
    )
    line = Line(protocol)
    protocol.connection_made(line)
    return line


ECHO = Route(handler=echo, methods=("POST",), body_bytes_max=10)


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_handler_gets_the_whole_request_in_any_chunk_size(size: int) -> None:
    async def scene() -> None:
        line = connect_to(echo=ECHO)
        text = 2 * post(b"0123456789")
        for start in range(0, len(text), size):
            line.protocol.data_received(text[start : start + size])
            await asyncio.sleep(0.01)
        expected = "('POST', {'a': ['1', ' '], 'b': ['']}, b'0123456789')"
        assert line.statuses == [b"200", b"200"]
        assert line.written.count(expected.encode()) == 2
        assert line.end is None

    run(scene)


def test_body_over_the_limit_is_rejected_with_413() -> None:
    async def scene() -> None:
        line = connect_to(echo=ECHO)
        line.protocol.data_received(post(b"0123456789a"))
        assert (line.statuses, line.end) == ([b"413"], "closed")

    run(scene)


def test_expect_100_continue_gets_an_interim_response() -> None:
    async def scene() -> None:
        line = connect_to(echo=ECHO)
        text = post(b"body", "Expect: 100-continue")
        line.protocol.data_received(text[:-4])
        assert line.statuses == [b"100"]
        line.protocol.data_received(text[-4:])
        await asyncio.sleep(1)
        assert line.statuses == [b"100", b"200"]

    run(scene)


def test_streamed_response_is_exempt_from_the_request_timeout() -> None:
    async def scene() -> None:
        line = connect_to(count=Route(handler=Counting()))
        line.protocol.data_received(2 * get("/count"))
        await asyncio.sleep(1)
        assert line.written.endswith(b"8\r\nchunk 2;\r\n")
        await asyncio.sleep(4 * REQUEST_S_MAX + 1)
        assert line.written.endswith(b"8\r\nchunk 3;\r\n0\r\n\r\n")
        assert (line.statuses, line.end) == ([b"200", b"200"], None)

    run(scene)


def test_streamed_response_respects_client_backpressure() -> None:
    async def scene() -> None:
        handler = Counting()
        line = connect_to(count=Route(handler=handler))
        line.is_full = True
        line.protocol.data_received(get("/count"))
        await asyncio.sleep(DAY_S)
        assert (handler.made, line.end) == (1, None)
        line.protocol.resume_writing()
        await asyncio.sleep(1)
        assert handler.made == 2
        line.abort()
        await asyncio.sleep(1)
        assert handler.is_closed

    run(scene)


def test_unread_stream_is_aborted_after_the_timeout_of_its_route(caplog):
    async def scene():
        handler = Counting()
        line = connect_to(count=Route(handler=handler, unread_s_max=100))
        line.is_full = True
        line.protocol.data_received(get("/count"))
        await asyncio.sleep(99)
        line.protocol.resume_writing()
        await asyncio.sleep(99)
        assert (handler.made, line.end) == (2, None)
        await asyncio.sleep(2)
        assert (line.end, handler.is_closed) == ("aborted", True)

    run(scene)
    assert "the response is unread after 100 s" in caplog.text


@pytest.mark.parametrize("is_endless", [False, True])
def test_paused_client_does_not_delay_a_stop(is_endless):
    async def scene():
        handler, clients = Counting(), Clients(1)
        route = Route(handler=handler, is_endless=is_endless)
        line = Line(HttpProtocol(clients, {"/count": route}))
        line.protocol.connection_made(line)
        line.is_full = True
        line.protocol.data_received(get("/count"))
        await asyncio.sleep(DAY_S)
        await asyncio.wait_for(clients.leave(1), 3)
        await asyncio.sleep(1)
        assert (line.end, handler.is_closed) == ("aborted", True)

    run(scene)


def test_failed_streamed_response_is_aborted_without_a_final_chunk(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scene() -> None:
        line = connect_to(count=Route(handler=Counting(fails_at=2)))
        line.protocol.data_received(get("/count"))
        await asyncio.sleep(1)
        assert line.written.endswith(b"chunk 1;\r\n")
        assert line.end == "aborted"

    run(scene)
    assert [record.levelno for record in caplog.records] == [logging.ERROR]


def test_drain_completes_only_the_request_in_progress() -> None:
    async def scene() -> None:
        clients = Clients(2)
        idle, busy = connect(clients), connect(clients)
        busy.protocol.data_received(get("/slow") + get("/page"))
        await asyncio.sleep(1)
        leaving = asyncio.ensure_future(clients.leave(10))
        await asyncio.sleep(1)
        assert (idle.end, busy.end) == ("closed", None)
        await asyncio.sleep(5)
        assert (busy.statuses, busy.end) == ([b"200"], "closed")
        assert b"Connection: close" in busy.written
        await leaving

    run(scene)


def test_client_disconnect_cancels_its_handler() -> None:
    async def scene() -> None:
        clients = Clients(1)
        line = connect(clients)
        line.protocol.data_received(get("/endless"))
        await asyncio.sleep(1)
        line.abort()
        await asyncio.sleep(1)
        assert len(asyncio.all_tasks()) == 1
        assert connect(clients).end is None

    run(scene)


def test_client_that_floods_the_server_during_a_streamed_response_is_dropped() -> None:
    async def scene() -> None:
        clients = Clients(1)
        line = connect(clients)
        line.protocol.data_received(get("/stream"))
        await asyncio.sleep(1)
        line.protocol.data_received(get("/page"))
        assert (line.is_reading_now, line.end) == (True, None)
        line.protocol.data_received(bytes(100_000))
        assert line.end == "aborted"
        await asyncio.sleep(1)
        assert len(asyncio.all_tasks()) == 1

    run(scene)


def test_connection_over_the_limit_is_rejected_until_another_closes() -> None:
    async def scene() -> None:
        clients = Clients(1)
        first, second = connect(clients), connect(clients)
        assert (first.end, second.end) == (None, "aborted")
        first.abort()
        assert connect(clients).end is None

    run(scene)


class Listening(asyncio.Protocol):
    """Keeps what it hears."""

    def __init__(self) -> None:
        self.heard = b""

    def data_received(self, data: bytes) -> None:
        self.heard += data


def serve_http(clients: Clients) -> HttpProtocol:
    return HttpProtocol(clients, ROUTES)


@pytest.mark.parametrize("size", [1, 2, 5, 13, 14, 15, 24])
def test_protocol_detection_passes_all_bytes_it_read_to_the_chosen_protocol(
    size: int,
) -> None:
    """However it comes: in pieces of `size` bytes."""

    async def scene() -> None:
        preface, request = (
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            b"PRI" + get("/page")[3:],
        )
        grpc = Listening()
        choice = ProtocolChoice(clients=Clients(2), http=serve_http, grpc=lambda: grpc)
        lines = []
        for text in (preface, request):
            port = PortProtocol(choice)
            lines.append(line := Line(port))
            port.connection_made(line)
            for start in range(0, len(text), size):
                line.protocol.data_received(text[start : start + size])
        await asyncio.sleep(1)
        assert grpc.heard == preface
        assert [line.statuses for line in lines] == [[], [b"400"]]

    run(scene)


class PortLoop(VirtualLoop):
    """A loop that makes a `Line` of a socket, or never has shaken hands with it."""

    line: Line | None = None

    async def connect_accepted_socket(  # type: ignore[override]
        self,
        factory: Callable[[], asyncio.Protocol],
        sock: socket.socket,
        *,
        ssl: Any,
        **_: Any,
    ) -> None:
        protocol = factory()
        if ssl is not None:
            await asyncio.Event().wait()
        sock.close()
        self.line = Line(protocol)
        protocol.connection_made(self.line)


class EndlessTls(Tls):
    """TLS with a client that says no hello."""

    def context(self) -> ssl.SSLContext:
        return ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)


@pytest.mark.parametrize("tls", [None, EndlessTls(cert_file="", key_file="")])
def test_unfinished_handshake_is_closed_and_logged(tls: Tls | None, caplog) -> None:
    async def scene() -> None:
        clients = Clients(1)
        ours, theirs = socket.socketpair()
        port = PortProtocol(
            ProtocolChoice(clients=clients, http=serve_http, grpc=asyncio.Protocol)
        )
        port.connect(ours, "client", tls)
        assert connect(clients).end == "aborted"  # it counts from the beginning
        await asyncio.sleep(1)
        if loop.line is not None:
            await asyncio.sleep(DAY_S)
            assert loop.line.end is None
            loop.line.protocol.data_received(b"PRI * HT")
        await asyncio.sleep(BEGIN_S_MAX + 1)
        assert loop.line is None or loop.line.end == "aborted"
        assert theirs.recv(1) == b""
        theirs.close()
        assert connect(clients).end is None

    loop = PortLoop()
    try:
        loop.run_until_complete(scene())
    finally:
        loop.close()
    [message] = caplog.messages
    assert "the handshake took more than 30 s" in message
