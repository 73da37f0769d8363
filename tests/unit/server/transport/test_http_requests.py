"""What a `RequestReader` makes of the bytes of a client, and what it refuses."""

import tracemalloc
from http import HTTPStatus

import pytest

from miniet.server.http.messages import Request, Response, Route
from miniet.server.transport.http_requests import (
    HEADERS_BYTES_MAX,
    BadRequestError,
    RequestReader,
)

POST = b"POST /v3/kv/put?a=1 HTTP/1.1\r\nHost: x\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"


async def answer(request: Request) -> Response:
    return Response(b"")


def reader() -> RequestReader:
    route = Route(handler=answer, methods=None, body_bytes_max=1_000_000)
    return RequestReader({"/v3/": route})


def refusal(client: RequestReader, data: bytes) -> HTTPStatus:
    client.receive(data)
    with pytest.raises(BadRequestError) as caught:
        client.next_request()
    return caught.value.status


def test_upgrade_header_is_ignored_and_the_body_is_read() -> None:
    upgrade = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"
    client = reader()
    client.receive(POST + upgrade + b"Content-Length: 4\r\n\r\nbodyGET")
    received = client.next_request()
    assert received is not None
    assert (received.request.body, received.is_last) == (b"body", False)
    assert received.request.query == {"a": ["1"]}
    client.receive(b" /v3/x HTTP/1.1\r\nHost: x\r\n\r\n")
    received = client.next_request()
    assert received is not None
    assert (received.request.method, received.request.path) == ("GET", "/v3/x")


def test_chunked_body_is_reassembled() -> None:
    client = reader()
    client.receive(CHUNKED + b"2\r\nab\r\n1\r\nc\r\n0\r\n\r\n")
    received = client.next_request()
    assert received is not None
    assert received.request.body == b"abc"


def test_trailers_are_not_merged_into_headers() -> None:
    client = reader()
    trailers = b"Authorization: other\r\nGrpc-Metadata-Token: other\r\n\r\n"
    client.receive(CHUNKED + b"0\r\n" + trailers)
    received = client.next_request()
    assert received is not None
    assert set(received.request.headers) == {"host", "transfer-encoding"}


@pytest.mark.parametrize(
    "text",
    [
        b"GET /v3/ HTTP/1.0\r\n",
        b"GET /v3/ HTTP/1.1\r\nHost: " + HEADERS_BYTES_MAX // 4 * 3 * b"x" + b"\r\n",
    ],
)
def test_upgrade_header_does_not_affect_http_version_handling(text: bytes) -> None:
    client = reader()
    client.receive(text + b"Connection: Upgrade\r\nUpgrade: h2c\r\n\r\n")
    received = client.next_request()
    assert received is not None
    assert received.takes_chunks == (b"HTTP/1.1" in text)


@pytest.mark.parametrize(
    "text",
    [
        b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        POST + b"Content-Length: 1, 2\r\n\r\n",
        POST + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
        CHUNKED + b"x\r\n",
    ],
)
def test_malformed_request_is_rejected_after_earlier_valid_requests(
    text: bytes,
) -> None:
    client = reader()
    client.receive(b"GET /v3/ HTTP/1.1\r\nHost: x\r\n\r\n" + text)
    assert client.next_request() is not None
    assert refusal(client, b"") is HTTPStatus.BAD_REQUEST


@pytest.mark.parametrize(
    "begin", [POST + b"a: ", CHUNKED + b"0\r\na: ", CHUNKED + b"1;", b"\r\n" * 16384]
)
def test_oversized_headers_and_trailers_are_rejected(begin: bytes) -> None:
    text = begin + HEADERS_BYTES_MAX * b"a"
    status = refusal(reader(), text)
    assert status is HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE


def test_pipelined_requests_use_memory_proportional_to_their_size() -> None:
    text = 10_000 * b"GET /v3/ HTTP/1.1\r\nHost:\r\n\r\n"
    client = reader()
    tracemalloc.start()
    try:
        client.receive(text)
        assert client.next_request() is not None
        assert tracemalloc.get_traced_memory()[1] < 3 * len(text)
    finally:
        tracemalloc.stop()
