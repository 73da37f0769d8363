"""The HTTP/2 headers and trailers of each kind of response, in their order."""

import hpack
import pytest

from tests.support.http2 import END_STREAM, HEADERS, Wire
from tests.support.wire_clients import call, with_headers

KEY = b"\n\x01k"
OK = [("grpc-status", "0"), ("grpc-message", "")]


def header_blocks(server, method, body, **headers):
    request = call(
        1, body, with_headers(colon_path=f"/etcdserverpb.{method}", **headers)
    )
    decoder, blocks = hpack.Decoder(), []
    with Wire.http2(int(server.endpoint.rpartition(":")[2]), request) as wire:
        for kind, flags, _, payload in wire.frames():
            if kind == HEADERS:
                blocks.append(decoder.decode(payload))
                if flags & END_STREAM:
                    break
    return blocks


@pytest.mark.parametrize("content_type", ["application/grpc", "application/grpc+proto"])
def test_responses_have_the_expected_headers_and_trailers(server, content_type):
    head = [(":status", "200"), ("content-type", content_type)]

    def failure(code, text):
        return [[*head, ("grpc-status", code), ("grpc-message", text)]]

    server.put(b"k", bytes(40_000))  # a response of several frames
    for method, body, expected in [
        ("KV/Range", KEY, [head, OK]),
        ("KV/Put", KEY, [head, OK]),
        ("Lease/LeaseKeepAlive", b"\x08\x01", [head, OK]),
        ("KV/Put", b"", failure("3", "etcdserver: key is not provided")),
        ("KV/X", b"", failure("12", "unknown method X for service etcdserverpb.KV")),
    ]:
        found = header_blocks(server, method, body, content_type=content_type)
        assert found == expected, method


def test_invalid_call_gets_an_http_and_a_grpc_status(server):
    if server.release.line == "3.4":
        pytest.skip("etcd 3.4 resets the stream")
    for headers, status, code in [
        ({"grpc_timeout": "x"}, "400", "13"),
        ({"colon_method": "GET"}, "405", "13"),
        ({"content_type": "text/plain"}, "415", "3"),
    ]:
        (block,) = header_blocks(server, "KV/Put", KEY, **headers)
        assert block[:-1] == [
            (":status", status),
            ("content-type", "application/grpc"),
            ("grpc-status", code),
        ]
        assert block[-1][0] == "grpc-message"
