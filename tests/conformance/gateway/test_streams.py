"""Streams, waiting calls and large messages, on miniet and on etcd 3.6."""

import hashlib
import json
from base64 import b64decode
from collections.abc import Iterator

import pytest

from miniet.pb import rpc_pb2
from tests.conformance.api.conftest import NEEDS_ETCD_3_6
from tests.conformance.api.targets import ETCD, MINIET, Target, running
from tests.conformance.gateway.client import Gateway, line_of
from tests.conformance.gateway.requests import b64
from tests.support.binaries import find_binary
from tests.support.served import wait_until

MESSAGE_BYTES_MAX = 2 * 1024 * 1024


@pytest.fixture(
    scope="module", params=[MINIET, pytest.param(ETCD, marks=NEEDS_ETCD_3_6)]
)
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Target]:
    directory = tmp_path_factory.mktemp("streams")
    binary = find_binary("etcd", "3.6")
    with running(request.param, directory, binary=binary, release="3.6") as target:
        yield target


def test_watch_events_are_streamed_one_message_per_chunk(server: Target) -> None:
    create = json.dumps({"create_request": {"key": b64("live")}}).encode()
    with Gateway(server.endpoint).begin("/v3/watch", create) as line:
        head, _, rest = line.recv(65536).partition(b"\r\n\r\n")
        assert b"Transfer-Encoding: chunked" in head
        for value in (b"one", b"two"):
            chunk = rest or line.recv(65536)
            rest = b""
            size, _, text = chunk.partition(b"\r\n")
            assert int(size, 16) == len(text) - 2
            assert "result" in json.loads(text)
            server.put(b"live", value)
        assert b64("two").encode() in line.recv(65536)


def test_snapshot_ends_with_its_checksum(server: Target) -> None:
    digest, blob = hashlib.sha256(), b""
    with Gateway(server.endpoint).open("/v3/maintenance/snapshot", {}) as response:
        for line in response:
            digest.update(blob)
            blob = b64decode(json.loads(line)["result"]["blob"])
    assert blob == digest.digest()


def test_disconnected_lock_waiter_is_removed_from_the_queue(server: Target) -> None:
    gateway = Gateway(server.endpoint)
    assert gateway.post("lock/lock", {"name": b64("busy")})[0] == 200

    def queue() -> int:
        return int(server.range(b"busy/", b"busy0", count_only=True).count)

    with gateway.begin("/v3/lock/lock", b'{"name":"YnVzeQ=="}'):
        wait_until(lambda: queue() == 2, "the second client waits")
    wait_until(lambda: queue() == 1, "the second client has left the queue")


def test_observer_of_an_election_gets_each_leader(server: Target) -> None:
    gateway, name = Gateway(server.endpoint), b64("jobs")
    won = gateway.post("election/campaign", {"name": name, "value": b64("one")})[1]
    with gateway.open("/v3/election/observe", {"name": name}) as response:
        assert line_of(response)["result"]["kv"]["value"] == b64("one")
        new = {"leader": won["leader"], "value": b64("two")}
        assert gateway.post("election/proclaim", new)[0] == 200
        assert line_of(response)["result"]["kv"]["value"] == b64("two")


def test_gateway_enforces_the_grpc_message_size_limit(server: Target) -> None:
    put = {"key": b64("large"), "value": b64(MESSAGE_BYTES_MAX * "x")}
    size = rpc_pb2.PutRequest(key=b"large", value=bytes(MESSAGE_BYTES_MAX)).ByteSize()
    status, answer = Gateway(server.endpoint).post("kv/put", put)
    text = f"grpc: received message larger than max ({size} vs. {MESSAGE_BYTES_MAX})"
    assert (status, answer["code"], answer["message"]) == (429, 8, text)


def test_large_response_is_not_truncated(server: Target) -> None:
    for number in range(20):
        server.put(b"many/%02d" % number, bytes(10_000))
    request = {"key": b64("many/"), "range_end": b64("many0")}
    status, answer = Gateway(server.endpoint).post("kv/range", request)
    assert (status, answer["count"]) == (200, "20")
    assert {b64decode(kv["value"]) for kv in answer["kvs"]} == {bytes(10_000)}
