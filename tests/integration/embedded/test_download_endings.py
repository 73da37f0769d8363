"""Each way to end a connection during a large response: what arrives, what stays open.

The clients keep sending while they read, as real ones do. A socket that is closed too
early responds to that with a reset, and discards what it has not sent.
"""

import asyncio
import hashlib
import json
import random
import socket
import ssl
import struct
import time
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import product

import pytest

import miniet
from miniet.pb import rpc_pb2
from miniet.server.node import NEW_EVENT_LOOP
from miniet.wire.headers import TRAILERS_OK
from tests.integration.embedded.test_closing import (
    WEBSOCKET,
    expect_new_sockets,
    last_call,
    sockets,
)
from tests.support import http2
from tests.support.proc import needs_proc
from tests.support.wire_clients import answers

pytestmark = needs_proc

VALUE = random.Random(1).randbytes(2**19)
COUNTS = {"small": 1, "large": 12}
"""Numbers of values: the kernel's send buffer holds all of the first response."""
READ_BYTES = 2**16


def grpc_request(method, body):
    window = 2**30
    return (
        http2.PREFACE
        + http2.frame(http2.SETTINGS, payload=http2.setting(4, window))
        + http2.frame(http2.WINDOW_UPDATE, payload=window.to_bytes(4))
        + http2.call(1, f"/etcdserverpb.{method}", body)
    )


def grpc_messages(data):
    body = b"".join(each.payload for each in answers(data) if each.kind == http2.DATA)
    while body:
        end = 5 + int.from_bytes(body[1:5])
        yield body[5:end]
        body = body[end:]


def values_in_backup(blobs):
    *parts, digest = blobs
    file = b"".join(parts)
    assert hashlib.sha256(file).digest() == digest
    return file.count(VALUE)


def grpc_range(data):
    (response,) = map(rpc_pb2.RangeResponse.FromString, grpc_messages(data))
    return sum(each.value == VALUE for each in response.kvs)


def grpc_backup(data):
    parts = map(rpc_pb2.SnapshotResponse.FromString, grpc_messages(data))
    return values_in_backup(each.blob for each in parts)


def json_range(data):
    response = json.loads(data.partition(b"\r\n\r\n")[2])
    return sum(b64decode(each["value"]) == VALUE for each in response["kvs"])


def json_backup(data):
    parts = data.split(b'"blob":"')[1:]
    return values_in_backup(b64decode(each.partition(b'"')[0]) for each in parts)


@dataclass
class Download:
    request: bytes
    chatter: bytes
    end: bytes
    count_values: Callable[[bytes], int]


ROOM = http2.frame(http2.WINDOW_UPDATE, payload=READ_BYTES.to_bytes(4))
DOWNLOADS = {
    "grpc_unary": Download(
        grpc_request("KV/Range", b"\n\1\0\x12\1\0"), ROOM, TRAILERS_OK, grpc_range
    ),
    "grpc_stream": Download(
        grpc_request("Maintenance/Snapshot", b""), ROOM, TRAILERS_OK, grpc_backup
    ),
    "http_whole": Download(
        last_call(b"kv/range", b'{"key":"AA==","range_end":"AA=="}'),
        b"\r\n",
        b'"count":',
        json_range,
    ),
    "http_stream": Download(
        last_call(b"maintenance/snapshot", b"{}"),
        b"\r\n",
        b"\r\n0\r\n\r\n",
        json_backup,
    ),
    "websocket": Download(
        WEBSOCKET.replace(b"watch", b"maintenance/snapshot"),
        b"\x8a\x80\0\0\0\0",  # a pong
        b"\x88\x02\x03\xe8",  # a normal closure
        json_backup,
    ),
}


class Reader:
    """A client that has received the beginning of its response."""

    def __init__(self, server, protocol, pace):
        self.download, self.pace = DOWNLOADS[protocol], pace
        self.data = bytearray()
        self.socket = socket.socket()
        self.socket.settimeout(60)
        if pace != "fast":
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, READ_BYTES)
        self.socket.connect((server.host, server.port))
        if server.certificates:
            context = ssl.create_default_context(cafile=server.certificates.ca)
            self.socket = context.wrap_socket(self.socket, server_hostname=server.host)
        self.socket.sendall(self.download.request)
        if protocol == "websocket":
            assert b" 101 " in self.socket.recv(READ_BYTES)
            self.socket.sendall(b"\x81\x82\0\0\0\0{}")
        self.read(until_bytes=READ_BYTES)

    @property
    def has_end(self):
        return self.download.end in self.data[-200:]

    def read(self, until_bytes=2**30):
        with suppress(ConnectionError, ssl.SSLError):
            while len(self.data) < until_bytes and not self.has_end:
                if not (received := self.socket.recv(READ_BYTES)):
                    return
                self.data += received
                if len(self.data) % READ_BYTES < len(received):
                    with suppress(OSError):
                        self.socket.sendall(self.download.chatter)
                    if self.pace == "slow":
                        time.sleep(0.003)


def cases():
    for case in product(
        ["stop", "completion", "drop", "close", "reset", "half_close"],
        DOWNLOADS,
        ["plain", "tls"],
        ["fast", "slow", "stalled"],
        COUNTS,
        ["asyncio", "uvloop"],
    ):
        is_in_ci = {"stop", "slow"} <= {*case} or {
            "stop",
            "stalled",
            "small",
            "uvloop",
        } <= {*case}
        yield pytest.param(
            *case, marks=pytest.mark.extended if is_in_ci else pytest.mark.slow
        )


@pytest.mark.parametrize(
    ("way", "protocol", "security", "pace", "size", "loop"), list(cases())
)
def test_large_response_leaks_no_socket_and_logs_no_error_however_it_ends(
    way, protocol, security, pace, size, loop, caplog
):
    must_arrive = way == "completion" or (way == "stop" and pace != "stalled")

    def client(server, on_server):
        before = sockets()
        reader = Reader(server, protocol, pace)
        stopping = on_server(server.stop()) if way == "stop" else None
        with reader.socket:
            if way == "drop":
                on_server(server.drop_connections()).result()
            elif way == "half_close":
                with suppress(OSError):
                    socket.socket.shutdown(reader.socket, socket.SHUT_WR)  # below TLS
            elif way == "reset":
                now = struct.pack("ii", 1, 0)
                reader.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, now)
            if pace == "stalled" and way in ("stop", "drop"):
                expect_new_sockets(1, before, way)
            elif pace == "stalled":
                time.sleep(0.3)  # all buffers fill
            if way not in ("close", "reset"):
                reader.read()
                if protocol.startswith("http") or way in ("drop", "half_close"):
                    expect_new_sockets(1, before, way)
        expect_new_sockets(0, before, way)
        if stopping:
            stopping.result(60)
        return reader

    async def main():
        server = miniet.AsyncServer(tls=security == "tls")
        server._stop_grace_s = 100 if must_arrive else 0.1
        running = asyncio.get_running_loop()
        async with server:
            await server.load({str(number): VALUE for number in range(COUNTS[size])})
            return await asyncio.to_thread(
                client,
                server,
                lambda work: asyncio.run_coroutine_threadsafe(work, running),
            )

    factory = NEW_EVENT_LOOP if loop == "uvloop" else None
    with asyncio.Runner(loop_factory=factory) as runner:
        reader = runner.run(main())

    assert reader.has_end or not must_arrive, f"cut after {len(reader.data)} bytes"
    # A response that is cut must not look complete.
    if reader.has_end and (must_arrive or b'"error"' not in reader.data[-200:]):
        assert reader.download.count_values(bytes(reader.data)) == COUNTS[size]
    assert not [each for each in caplog.records if each.exc_info]
