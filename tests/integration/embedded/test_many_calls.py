"""Many calls at once on one connection."""

import asyncio

import grpc
import grpc.aio
import pytest

import miniet
from miniet.pb import rpc_pb2
from tests.support.http2 import (
    DATA,
    END_STREAM,
    HEADERS,
    RST_STREAM,
    Wire,
    frame,
    header_block,
    header_frames,
    message,
)

CALLS = 3_000
PUT = "/etcdserverpb.KV/Put"


async def codes_of_puts(endpoint: str) -> list[grpc.StatusCode]:
    async with grpc.aio.insecure_channel(endpoint) as channel:
        put = channel.unary_unary(
            PUT,
            request_serializer=rpc_pb2.PutRequest.SerializeToString,
            response_deserializer=rpc_pb2.PutResponse.FromString,
        )
        calls = [put(rpc_pb2.PutRequest(key=b"k%d" % n)) for n in range(CALLS)]
        return list(await asyncio.gather(*[call.code() for call in calls]))


@pytest.mark.extended
def test_many_concurrent_calls_all_succeed() -> None:
    with miniet.Server() as etcd:
        codes = asyncio.run(codes_of_puts(etcd.endpoint))
    assert codes == [grpc.StatusCode.OK] * CALLS


def test_interleaved_large_requests_all_get_responses() -> None:
    # As Go's client sends them: a frame of each call in turn, so that all are
    # incomplete until the last round.
    value, frame_bytes = bytes(1 << 20), 1 << 18
    body = message(rpc_pb2.PutRequest(key=b"k", value=value).SerializeToString())
    streams = range(1, 101, 2)
    with miniet.Server() as etcd:
        port = int(etcd.endpoint.rpartition(":")[2])
        with Wire.http2(port) as wire:
            for stream in streams:
                wire.send(header_frames(stream, header_block(PUT)))
            for start in range(0, len(body), frame_bytes):
                part = body[start : start + frame_bytes]
                flags = END_STREAM if start + frame_bytes >= len(body) else 0
                for stream in streams:
                    wire.send(frame(DATA, flags, stream, part))
            answers = (
                (kind, stream)
                for kind, flags, stream, _ in wire.frames()
                if kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM)
            )
            ended = [next(answers) for _ in streams]
    assert ended == [(HEADERS, stream) for stream in streams]
