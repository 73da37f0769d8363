"""Base64, oversized and malformed bodies get the same response as from etcd."""

import json
from base64 import b64encode, urlsafe_b64encode
from contextlib import closing
from http.client import HTTPConnection
from random import Random

import pytest

import miniet
from tests.conformance.gateway.client import Gateway
from tests.conformance.gateway.test_streams import server as server  # miniet and etcd
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd


def damaged_base64(random):
    encode = random.choice([b64encode, urlsafe_b64encode])
    text = encode(random.randbytes(random.randrange(9))).decode()
    if random.random() < 0.3:
        text = text.rstrip("=")
    for _ in range(random.choice([0, 1, 1, 2, 4])):
        at = random.choice([len(text), random.randint(0, len(text))])
        extra = random.choice(["\n", "\n", "\r\n", "=", "==", "-", "+", " ", "A"])
        text = text[:at] + extra + text[at:]
    return text


def stored(endpoint, text):
    """Return the status of a put with this value, and the value after it."""
    gateway = Gateway(endpoint)
    status, _ = gateway.post("kv/put", {"key": "YQ==", "value": text})
    _, found = gateway.post("kv/range", {"key": "YQ=="})
    return status, found["kvs"][0].get("value") if status == 200 else None


@pytest.mark.etcd
@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_base64_decoding_matches_the_emulated_release(tmp_path, release):
    binary, random = find_binary("etcd", release), Random(release)
    if binary is None:
        pytest.skip(f"needs etcd {release}")
    with (
        RealEtcd(tmp_path / "etcd", binary=binary) as real,
        miniet.Server(emulate=release) as ours,
    ):
        theirs = real.client_url.removeprefix("http://")
        for text in (damaged_base64(random) for _ in range(150)):
            expected = stored(theirs, text)
            # miniet accepts the forms of 3.6 for older releases, too.
            if expected[0] == 200 or release >= "3.6":
                assert stored(ours.endpoint, text) == expected, repr(text)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("YWJj\r\nZGVm\r\n", "YWJjZGVm"),
        ("YQ\n", "YQ=="),
        ("YQ==\n", None),
        ("YWJj====", None),
        ("+/-_", None),
    ],
)
def test_base64_line_breaks_and_padding_are_validated(server, text, value):
    assert stored(server.endpoint, text) == (200 if value else 400, value)


@pytest.mark.parametrize("is_chunked", [False, True])
@pytest.mark.parametrize("path", ["kv/put", "election/observe"])
def test_oversized_body_gets_an_error_and_keeps_its_connection(
    server, path, is_chunked
):
    large = 5_000_000 * "A"
    body = json.dumps({"value" if path == "kv/put" else "name": large}).encode()
    with closing(HTTPConnection(server.endpoint, timeout=20)) as connection:
        connection.request("POST", f"/v3/{path}", iter([body]) if is_chunked else body)
        response = connection.getresponse()
        assert (response.status, response.will_close) == (429, False)
        assert b"grpc: received message larger than max" in response.read()
        connection.request("POST", "/v3/kv/range", b'{"key":"YQ=="}')
        assert connection.getresponse().status == 200


@pytest.mark.parametrize("body", ["{bad", "[]", "null"])
@pytest.mark.parametrize("path", ["election/observe", "maintenance/snapshot"])
def test_malformed_request_of_a_server_stream_is_rejected(server, path, body):
    status, error = Gateway(server.endpoint).post(path, body)
    assert (status, error["code"]) == (400, 3)


def test_server_streaming_rpc_treats_an_empty_http_body_as_an_empty_request(server):
    gateway = Gateway(server.endpoint)
    assert gateway.post("election/campaign", {"value": "YQ=="})[0] == 200
    with gateway.open("/v3/election/observe", "") as response:
        assert json.loads(response.readline())["result"]["kv"]["value"] == "YQ=="
