"""Clients that ask for more than they read: the server holds what its limits say."""

import os
import signal
from pathlib import Path

import pytest

import miniet
from miniet.pb import rpc_pb2
from tests.conformance.gateway.client import Gateway
from tests.support.api_client import ApiClient
from tests.support.bystander import anonymous_bytes
from tests.support.http2 import DATA, Wire, call
from tests.support.nursery import ForkedServed
from tests.support.proc import needs_proc
from tests.support.served import Served

MIB = 1 << 20
VALUE_BYTES = MIB // 4
RESPONSES_MAX = 128
"""Responses that wait in a watch stream."""

pytestmark = needs_proc


@pytest.mark.parametrize("watchers", [1, 5])
def test_watcher_that_never_reads_holds_a_bounded_number_of_responses(
    tmp_path: Path, watchers: int
) -> None:
    # The log's own memory must not be mistaken for the watchers'.
    flags = ("--snapshot-count=10", "--experimental-snapshot-catchup-entries=5")
    create = rpc_pb2.WatchRequest()
    create.create_request.key = b"a"
    with (
        ForkedServed(tmp_path / "data", *flags) as server,
        ApiClient(server.endpoint) as calls,
        ApiClient(server.endpoint) as slow,
    ):
        value = bytes(VALUE_BYTES)
        for _ in range(40):
            calls.put(b"a", value)
        before_bytes = anonymous_bytes(server.pid)
        streams = [
            slow.stream("/etcdserverpb.Watch/Watch", iter([create.SerializeToString()]))
            for _ in range(watchers)
        ]
        for stream in streams:
            next(stream)  # the watcher is there; nothing is read after this
        for _ in range(2 * RESPONSES_MAX):
            calls.put(b"a", value)
        full_bytes = anonymous_bytes(server.pid)
        for _ in range(2 * RESPONSES_MAX):
            calls.put(b"a", value)
        after_bytes = anonymous_bytes(server.pid)
        # Watchers of one key share their events.
        assert full_bytes - before_bytes < RESPONSES_MAX * VALUE_BYTES + 24 * MIB
        assert after_bytes - full_bytes < 16 * MIB  # they were 64 MiB more to tell
        assert server.log.count("saved raft snapshot") > 10


@pytest.mark.parametrize(
    ("path", "request_bytes"),
    [
        (
            "/etcdserverpb.Watch/Watch",
            rpc_pb2.WatchRequest(
                create_request=rpc_pb2.WatchCreateRequest(key=b"a", start_revision=1)
            ).SerializeToString(),
        ),
        ("/etcdserverpb.KV/Range", rpc_pb2.RangeRequest(key=b"a").SerializeToString()),
    ],
    ids=["watch", "range"],
)
def test_disconnect_with_unread_responses_logs_no_error(
    server: Served, calls: ApiClient, path: str, request_bytes: bytes
) -> None:
    for _ in range(3):
        calls.put(b"a", bytes(4 * VALUE_BYTES))
    for _ in range(20):
        request = call(1, path, request_bytes, end_stream=False)
        with Wire.http2(server.port, request) as wire:
            wire.wait_frame(DATA, 1)
    calls.put(b"a")
    assert "ERROR" not in server.log


def test_paused_http_clients_do_not_block_maintenance():
    with miniet.Server() as server, ApiClient(server.endpoint) as calls:
        gateway = Gateway(server.endpoint)
        for number in range(10):
            calls.put(b"a%d" % number, bytes(MIB))
        span = b'"key":"YQ==","range_end":"Yg=="'
        watch = b'{"create_request":{%b,"start_revision":1}}' % span
        with (
            gateway.begin("/v3/watch", watch) as watcher,
            gateway.begin("/v3/kv/range", b"{%b}" % span) as reader,
        ):
            assert watcher.recv(12) == reader.recv(12) == b"HTTP/1.1 200"
            calls.call("Compact", revision=calls.put(b"a0"), physical=True)
            calls.call("Defragment")
            server.stop()
            assert not server.is_running


@pytest.mark.slow
def test_connection_stays_open_when_many_calls_time_out_on_a_frozen_server(
    server, calls
):
    create = rpc_pb2.WatchRequest(create_request={"key": b"stalled"})
    watch = calls.stream(
        "/etcdserverpb.Watch/Watch", iter([create.SerializeToString()])
    )
    next(watch)
    put = calls.channel.unary_unary("/etcdserverpb.KV/Put")
    body = rpc_pb2.PutRequest(key=b"a").SerializeToString()
    server.signal(signal.SIGSTOP)
    try:
        for future in [put.future(body, timeout=3) for _ in range(20_000)]:
            assert future.code().name == "DEADLINE_EXCEEDED"
    finally:
        os.kill(server.pid, signal.SIGCONT)
    calls.put(b"stalled")
    assert next(watch)
    assert "closed connection" not in server.log
