"""However a connection ends, the server closes its descriptor."""

import asyncio
import os
import socket
import ssl
import struct
from contextlib import suppress
from pathlib import Path

import pytest

import miniet
from miniet.server.node import NEW_EVENT_LOOP
from tests.support.proc import needs_proc
from tests.support.served import wait_until

DESCRIPTORS = Path("/proc/self/fd")
pytestmark = needs_proc

GET = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"
HTTP2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
WEBSOCKET = (
    b"GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n"
    b"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


def last_call(path, body):
    head = b"POST /v3/%b HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n" % path
    return head + b"Content-Length: %d\r\n\r\n%b" % (len(body), body)


PUT = last_call(b"kv/put", b'{"key":"YQ=="}')
WATCH = last_call(b"watch", b'{"create_request":{"key":"Yg=="}}')
LASTING = [GET, HTTP2, WEBSOCKET, WATCH]


@pytest.fixture(params=[False, True], ids=["plain", "tls"])
def tls(request):
    return request.param


@pytest.fixture(params=[None, NEW_EVENT_LOOP], ids=["asyncio", "uvloop"])
def serve(request, tls, caplog):
    """Runs a client function on a thread; returns its result after the server stops."""

    async def main(client, data=None):
        async with miniet.AsyncServer(tls=tls) as server:
            await server.load(data or {})
            return await asyncio.to_thread(client, server)

    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda *arguments: runner.run(main(*arguments))
    assert not [each for each in caplog.get_records("call") if each.exc_info]


def sockets():
    found = set()
    for each in DESCRIPTORS.iterdir():
        with suppress(OSError):
            found.add(os.readlink(each))
    return {each for each in found if each.startswith("socket:")}


def expect_new_sockets(count, before, case):
    wait_until(lambda: len(sockets() - before) == count, f"closed after {case}", 20)


def connect(server, request):
    """Send a request, and wait for the first byte of its response."""
    client = socket.create_connection((server.host, server.port), timeout=30)
    if server.certificates:
        context = ssl.create_default_context(cafile=server.certificates.ca)
        client = context.wrap_socket(client, server_hostname=server.host)
    client.sendall(request)
    assert client.recv(1)
    return client


def test_server_closes_a_finished_connection_without_waiting_for_the_client(serve):
    cases = {
        "Connection: close": (GET, PUT),
        "HTTP/1.0": (GET, b"GET /version HTTP/1.0\r\n\r\n"),
        "malformed request": (GET, b"\0\r\n\r\n"),
        "malformed frame": (HTTP2, bytes(9)),
        "WebSocket close frame": (WEBSOCKET, b"\x88\x80\0\0\0\0"),
    }

    def run(server):
        before = sockets()
        for case, (first, last) in cases.items():
            with connect(server, first) as client:
                client.sendall(last)
                expect_new_sockets(1, before, case)

    serve(run)


@pytest.mark.parametrize("way", ["close", "reset", "half-close"])
def test_server_closes_its_socket_when_the_client_disconnects(serve, way):
    def run(server):
        before = sockets()
        for case in [*((each, b"") for each in LASTING), (GET, PUT), (GET, PUT[:-1])]:
            with connect(server, case[0]) as client:
                client.sendall(case[1])
                if way == "reset":
                    linger = struct.pack("ii", 1, 0)
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                elif way == "half-close":
                    client.shutdown(socket.SHUT_WR)
                    expect_new_sockets(1, before, case)
            expect_new_sockets(0, before, case)

    serve(run)


def test_stop_closes_idle_connections(serve):
    def run(server):
        return sockets(), [connect(server, each) for each in LASTING]

    before, clients = serve(run)
    count = len(sockets() - before)
    for client in clients:
        client.close()
    assert count == len(clients)


@pytest.mark.parametrize("factory", [None, NEW_EVENT_LOOP], ids=["asyncio", "uvloop"])
def test_stopping_the_server_while_it_accepts_a_connection_logs_no_error(
    factory, caplog
):
    async def main():
        before = sockets()
        for rounds in range(6):
            async with miniet.AsyncServer() as server:
                with socket.create_connection((server.host, server.port)) as client:
                    client.sendall(GET)
                    for _ in range(rounds):
                        await asyncio.sleep(0)
                    await server._grpc.stop(1)
        assert sockets() <= before

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())
    assert not [each for each in caplog.records if each.exc_info]


@pytest.mark.parametrize(
    ("path", "end"),
    [(b"kv/range", b'"count":"8"}'), (b"maintenance/snapshot", b"\r\n0\r\n\r\n")],
    ids=["whole", "streamed"],
)
def test_large_final_response_is_fully_sent_before_closing(serve, path, end):
    def run(server):
        before = sockets()
        request = last_call(path, b'{"key":"AA==","range_end":"AA=="}')
        with connect(server, request) as client, client.makefile("rb") as response:
            connect(server, PUT).close()  # the server goes on while nothing is read
            assert response.read()[-len(end) :] == end
            expect_new_sockets(1, before, path)

    serve(run, {str(number): bytes(2**20) for number in range(8)})
