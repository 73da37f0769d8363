"""One port for gRPC and HTTP/1.1: told apart by the first bytes, however they come."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import miniet
from tests.support.api_client import ApiClient
from tests.support.http2 import PREFACE, SETTINGS, Wire, frame
from tests.support.proc import needs_proc
from tests.support.served import wait_until

GET = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
VERSION = b'{"etcdserver":"3.6.14","etcdcluster":"3.6.0","storage":"3.6.0"}'
BAD_REQUEST = b"HTTP/1.1 400 Bad Request\r\n"


@pytest.fixture(scope="module")
def etcd() -> Iterator[miniet.Server]:
    with miniet.Server() as etcd:
        yield etcd


@pytest.fixture
def line(etcd: miniet.Server) -> Iterator[socket.socket]:
    with socket.create_connection(("127.0.0.1", etcd.port), timeout=10) as line:
        # Each `sendall` a packet of its own.
        line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        yield line


def read_all(line: socket.socket) -> bytes:
    """Read until the server closes."""
    answer = b""
    with suppress(ConnectionError):
        while received := line.recv(65536):
            answer += received
    return answer


@needs_proc
def test_idle_connection_has_a_tcp_keepalive_timer(etcd, line):
    ports = [f"{etcd.port:04X}", f"{line.getsockname()[1]:04X}"]

    def has_timer():
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        timers = [row[5] for row in rows if [row[1][-4:], row[2][-4:]] == ports]
        # Timer 2 is keepalive; the time left is in hundredths of a second.
        return any(each[:2] == "02" and int(each[3:], 16) <= 3000 for each in timers)

    wait_until(has_timer, "a keepalive probe is due within 30 s")


def test_grpc_and_http1_clients_are_served_concurrently(
    etcd: miniet.Server, line: socket.socket
) -> None:
    with ApiClient(etcd.endpoint) as client:
        client.put(b"k", b"v")
        line.sendall(GET)
        assert line.recv(1000).endswith(VERSION)
        assert client.get(b"k") == b"v"
        line.sendall(GET)
        assert line.recv(1000).endswith(VERSION)


def test_http1_request_sent_byte_by_byte_is_parsed(line: socket.socket) -> None:
    for byte in GET:
        line.sendall(bytes([byte]))
    assert line.recv(1000).endswith(VERSION)


def test_http2_preface_sent_byte_by_byte_is_parsed(etcd: miniet.Server) -> None:
    with Wire(etcd.port) as wire:
        for byte in PREFACE + frame(SETTINGS):
            wire.send(bytes([byte]))
        assert wire.wait_frame(SETTINGS, 0) is not None
        assert wire.is_open


@pytest.mark.parametrize(
    "begin",
    [b"PRI", b"PRI / HTTP/1.1\r\n", b"P", b"G", b"\0", b"\x16\x03\x01", b"\r\n"],
)
def test_bytes_that_differ_from_the_preface_are_parsed_as_http1(
    line: socket.socket, begin: bytes
) -> None:
    line.sendall(begin)
    line.sendall(b"?\r\n\r\n")
    assert read_all(line).startswith(BAD_REQUEST)


def test_connection_closed_before_protocol_detection_is_dropped(
    etcd: miniet.Server, line: socket.socket
) -> None:
    line.sendall(PREFACE[:10])
    line.shutdown(socket.SHUT_WR)
    assert read_all(line) == b""
    with ApiClient(etcd.endpoint) as client:
        client.put(b"k")


def test_incomplete_request_gets_400(line: socket.socket) -> None:
    line.sendall(b"GET /version HTTP/1.1\r\nHost:")
    line.shutdown(socket.SHUT_WR)
    assert read_all(line).startswith(BAD_REQUEST)


def test_pipelined_requests_get_responses_in_order(line: socket.socket) -> None:
    line.sendall(3 * (GET + GET.replace(b"/version", b"/nope")))
    line.shutdown(socket.SHUT_WR)
    answers = read_all(line).split(b"HTTP/1.1 ")[1:]
    assert [answer[:3] for answer in answers] == 3 * [b"200", b"404"]


def test_half_closed_connection_still_gets_its_response(line: socket.socket) -> None:
    line.sendall(GET.replace(b"/version", b"/health"))
    line.shutdown(socket.SHUT_WR)
    assert read_all(line).endswith(b'{"health":"true","reason":""}')


@pytest.mark.parametrize(
    "request_text",
    [
        b"POST /version HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999\r\n\r\n",
        b"GET /version HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc" + GET,
        b"GET /version HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n" + GET,
        b"GET /version HTTP/1.0\r\n\r\n" + GET,
        b"GET /version HTTP/3.0\r\nHost: x\r\n\r\n" + GET,
    ],
)
def test_connection_is_closed_after_the_response_to_a_final_request(
    line: socket.socket, request_text: bytes
) -> None:
    line.sendall(request_text)
    answer = read_all(line)
    assert answer.count(b"HTTP/1.1 ") == 1
    assert b"\r\nConnection: close\r\n" in answer


@pytest.mark.parametrize(
    "text",
    [b"GET /" + b"a" * 20_000, b"GET / HTTP/1.1\r\n" + b"a: b\r\n" * 4000],
    ids=["line", "headers"],
)
def test_oversized_headers_get_431(line: socket.socket, text: bytes) -> None:
    line.sendall(text)
    assert read_all(line).startswith(b"HTTP/1.1 431 ")


def test_stop_closes_connections_whose_protocol_is_not_yet_detected(
    etcd: miniet.Server,
) -> None:
    with miniet.Server() as other:
        lines = [socket.create_connection(("127.0.0.1", other.port)) for _ in range(3)]
        lines[1].sendall(PREFACE[:3])
        lines[2].sendall(GET[:3])
    for line in lines:
        with line:
            assert read_all(line) == b""


def test_unix_socket_serves_grpc_and_http(tmp_path: Path) -> None:
    path = tmp_path / "etcd.sock"
    with socket.socket(socket.AF_UNIX) as killed:  # leaves its file
        killed.bind(str(path))
    config = miniet.Config(listen_client_urls=(f"unix://{path}",))
    with miniet.Server(config=config) as server:
        with ApiClient(server.endpoint) as client:
            client.put(b"k", b"v")
            assert client.get(b"k") == b"v"
            assert server.capture().counts.connection_count == 1
        with socket.socket(socket.AF_UNIX) as browser:
            browser.connect(str(path))
            browser.sendall(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")
            assert browser.recv(100).startswith(b"HTTP/1.1 200 OK")
    assert not path.exists()


@pytest.mark.extended
def test_http_and_metrics_libraries_are_imported_lazily() -> None:
    code = """
import sys, urllib.request
import miniet

def loaded():
    return [name for name in ("httptools", "prometheus_client") if name in sys.modules]

with miniet.Server() as etcd:
    print(loaded())
    for path in ("/version", "/metrics"):
        urllib.request.urlopen(f"http://{etcd.endpoint}{path}").read()
        print(loaded())
"""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", code],
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert done.stderr == ""
    assert done.stdout.splitlines() == [
        "[]",
        "['httptools']",
        "['httptools', 'prometheus_client']",
    ]
