"""The client that lockstep calls servers with, against grpcio's words."""

from collections.abc import Iterator

import pytest

from miniet import Server
from miniet.pb import rpc_pb2
from tests.support.api_client import ApiClient, CallRefused
from tests.support.pipelined_client import PipelinedClient


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server() as each:
        yield each


@pytest.fixture
def client(server: Server) -> Iterator[PipelinedClient]:
    with PipelinedClient(server.endpoint) as each:
        yield each


def test_concurrent_calls_get_their_own_responses(
    client: PipelinedClient,
) -> None:
    # Together more than the server takes at once, on a stream or on the connection.
    values = [bytes([number]) * 300_000 for number in range(5)]
    for number, value in enumerate(values):
        put = rpc_pb2.PutRequest(key=b"%d" % number, value=value)
        client.begin("Put", put).answer()
    calls = [
        client.begin("Range", rpc_pb2.RangeRequest(key=b"%d" % number))
        for number in range(5)
    ]
    assert [call.answer().kvs[0].value for call in reversed(calls)] == values[::-1]


def test_error_code_and_message_match_grpcio(
    server: Server, client: PipelinedClient
) -> None:
    request = rpc_pb2.LeaseRevokeRequest(ID=5)
    with pytest.raises(CallRefused) as raised:
        client.begin("LeaseRevoke", request).answer()
    with ApiClient(server.endpoint) as other:
        assert raised.value.refusal == other.refusal("LeaseRevoke", ID=5)


def test_cancelling_a_stream_does_not_affect_other_streams(
    client: PipelinedClient,
) -> None:
    streams = [
        client.open_call("/etcdserverpb.Watch/Watch", rpc_pb2.WatchResponse)
        for _ in range(2)
    ]
    create = rpc_pb2.WatchCreateRequest(key=b"watched")
    for stream in streams:
        stream.send(rpc_pb2.WatchRequest(create_request=create))
        assert stream.receive().created
    streams[0].cancel()
    client.begin("Put", rpc_pb2.PutRequest(key=b"watched")).answer()
    assert streams[1].receive().events[0].kv.key == b"watched"
