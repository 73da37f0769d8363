"""A call that has ended is freed without the cyclic garbage collector.

A reference cycle would keep each request body, up to several MiB, until a collection.
"""

import gc
import json
from collections import Counter

import grpc
import pytest

import miniet
from miniet.pb import rpc_pb2
from miniet.server.http.messages import Request
from miniet.server.transport.stream_call import StreamCall
from miniet.watch import WatchStream
from tests.conformance.gateway.client import Gateway
from tests.conformance.gateway.requests import ENDLESS, MALFORMED, REQUESTS
from tests.support.served import eventually

# Large bodies are parsed on a thread.
PADDINGS = pytest.mark.parametrize("padding", [0, 100_000], ids=["small", "large"])


def call_objects():
    kinds = (Request, StreamCall, WatchStream)
    return Counter(type(each) for each in gc.get_objects() if type(each) in kinds)


@pytest.fixture
def server():
    with miniet.Server() as server:
        yield server


@pytest.fixture
def assert_calls_freed(server):
    gc.collect()
    gc.disable()
    before = call_objects()

    def check():
        assert eventually(lambda: call_objects() <= before), call_objects() - before

    yield check
    gc.enable()


@PADDINGS
def test_gateway_calls_are_freed_without_the_cyclic_gc(
    server, assert_calls_freed, padding
):
    gateway = Gateway(server.endpoint)
    for name, (path, body) in REQUESTS.items():
        text = body if isinstance(body, str) else json.dumps(body)
        with gateway.open(f"/v3/{path}", text + padding * " ") as response:
            if name in ENDLESS:
                response.readline()
            else:
                response.read()
    assert_calls_freed()


@PADDINGS
@pytest.mark.parametrize("path", ["kv/put", "watch", "lease/keepalive"])
def test_malformed_calls_are_freed_without_the_cyclic_gc(
    server, assert_calls_freed, path, padding
):
    for name in ("text", "unfinished", "deep", "not UTF-8"):
        with Gateway(server.endpoint).begin(
            f"/v3/{path}",
            (MALFORMED[name] + padding * " ").encode(errors="surrogateescape"),
        ) as connection:
            if path != "watch":  # a malformed watch gets no response
                assert connection.recv(100).startswith(b"HTTP/1.1")
    Gateway(server.endpoint).post("kv/range", {"key": "YQ=="})
    assert_calls_freed()


def test_grpc_watch_is_freed_without_the_cyclic_gc(server, assert_calls_freed):
    request = rpc_pb2.WatchRequest(create_request={"key": b"a"})
    with grpc.insecure_channel(server.endpoint) as channel:
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")
        responses = watch(iter([request.SerializeToString()]))
        assert rpc_pb2.WatchResponse.FromString(next(responses)).created
    assert_calls_freed()
