"""How a graceful stop ends each kind of call, over gRPC and on the gateway.

The expectations hold for etcd too; its variant is slow because it waits for its request
timeout before it ends a watch.
"""

import hashlib
import json
import socket
from base64 import b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.client import HTTPResponse

import grpc
import pytest
from websockets.sync.client import connect

import miniet
from miniet.embedded.cluster.cluster import MINIET
from miniet.pb import rpc_pb2
from tests.conformance.gateway.client import Gateway, line_of
from tests.support.api_client import ApiClient
from tests.support.binaries import find_binary
from tests.support.served import wait_until

UNAVAILABLE = 14
WATCH = {"create_request": {"key": "dw=="}}
VALUE_COUNT = 12
"""Values of 1 MB: more than the buffers between server and client hold."""


@pytest.fixture(
    params=["miniet", pytest.param("etcd", marks=[pytest.mark.etcd, pytest.mark.slow])]
)
def member(request):
    command = MINIET if request.param == "miniet" else find_binary("etcd", "3.6")
    if command is None:
        pytest.skip("there is no etcd 3.6")
    # A long election timeout makes the request timeout, and so the grace period, long.
    flags = ["--election-timeout=5000"]
    with miniet.Cluster(1, command=command, flags=flags) as cluster:
        yield cluster.members[0]


def name(text):
    return b64encode(text.encode()).decode()


def response_of(connection):
    response = HTTPResponse(connection)
    response.begin()
    return response


def fill(client):
    for number in range(VALUE_COUNT):
        client.put(b"k%d" % number, bytes(1_000_000))
    client.commit()


def backup(stack, endpoint):
    """Open a snapshot stream that stalls while it is not read."""
    options = [("grpc.http2.bdp_probe", 0), ("grpc.max_receive_message_length", -1)]
    channel = stack.enter_context(grpc.insecure_channel(endpoint, options))
    call = channel.unary_stream(
        "/etcdserverpb.Maintenance/Snapshot",
        response_deserializer=rpc_pb2.SnapshotResponse.FromString,
    )
    return call(b"", timeout=60)


def is_refusing(member):
    with suppress(OSError), socket.create_connection((member.host, member.port)):
        return False
    return True


def is_whole(blobs):
    return hashlib.sha256(b"".join(blobs[:-1])).digest() == blobs[-1]


@pytest.mark.extended
def test_streams_and_blocked_calls_end_as_unavailable(member):
    gateway = Gateway(member.endpoint)
    with ExitStack() as stack:
        client = stack.enter_context(ApiClient(member.endpoint))
        client.call("Lock", name=b"lock", lease=client.grant(60))
        client.call("Campaign", name=b"led", lease=client.grant(60))
        streams = [
            stack.enter_context(gateway.open("/v3/watch", WATCH)),
            stack.enter_context(
                gateway.open("/v3/election/observe", {"name": name("led")})
            ),
        ]
        websocket = stack.enter_context(
            connect(f"ws://{member.endpoint}/v3/watch", proxy=None)
        )
        websocket.send(json.dumps(WATCH))
        for first in (*map(line_of, streams), json.loads(websocket.recv())):
            assert "result" in first
        silent, lock = (
            stack.enter_context(gateway.begin(path, json.dumps(body).encode()))
            for path, body in [
                ("/v3/election/observe", {"name": name("nobody leads")}),
                ("/v3/lock/lock", {"name": name("lock"), "lease": client.grant(60)}),
            ]
        )
        campaign = client.begin("Campaign", name=b"led", lease=client.grant(60))
        wait_until(lambda: client.everything().count == 4, "both contenders wait")

        member.stop()

        assert campaign.code() == grpc.StatusCode.UNAVAILABLE
        for stream in streams:
            # `read` raises if the last chunk is missing.
            assert json.loads(stream.read())["error"]["code"] == UNAVAILABLE
        assert json.loads(websocket.recv())["error"]["code"] == UNAVAILABLE
        with response_of(silent) as response:
            assert response.status == 503
            assert json.load(response)["error"]["code"] == UNAVAILABLE
        with response_of(lock) as response:
            assert response.status == 503
            assert json.load(response)["code"] == UNAVAILABLE


@pytest.mark.extended
def test_running_backups_finish_during_a_graceful_stop(member):
    with ExitStack() as stack:
        fill(stack.enter_context(ApiClient(member.endpoint)))
        parts = backup(stack, member.endpoint)
        blobs = [next(parts).blob]
        lines = stack.enter_context(
            Gateway(member.endpoint).open("/v3/maintenance/snapshot", {})
        )

        stopping = stack.enter_context(ThreadPoolExecutor()).submit(member.stop)
        wait_until(lambda: is_refusing(member), "the server is stopping")

        assert is_whole(blobs + [part.blob for part in parts])
        assert is_whole([b64decode(json.loads(x)["result"]["blob"]) for x in lines])
        stopping.result()


@pytest.mark.extended
def test_stalled_backup_ends_as_unavailable_after_the_grace_period():
    with ExitStack() as stack:
        etcd = stack.enter_context(miniet.Server())
        fill(stack.enter_context(ApiClient(etcd.endpoint)))
        parts = backup(stack, etcd.endpoint)
        next(parts)

        etcd.stop()

        with pytest.raises(grpc.RpcError) as end:
            list(parts)
        assert end.value.code() == grpc.StatusCode.UNAVAILABLE
