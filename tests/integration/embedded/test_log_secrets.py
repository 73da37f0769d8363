"""No logger receives a token or a password, at any level."""

import json
import logging

import hpack
from websockets.sync.client import connect

import miniet
from tests.conformance.gateway.client import Gateway
from tests.support.api_client import ApiClient

PASSWORD = "correct horse"


def test_debug_log_has_no_credentials(caplog):
    caplog.set_level(logging.DEBUG)
    silent = logging.Logger("the test's own WebSocket client", logging.ERROR)
    with (
        miniet.Server(users={"root": PASSWORD}) as etcd,
        ApiClient(etcd.endpoint) as client,
    ):
        token = client.log_in("root", PASSWORD)
        client.put(b"k")
        request = {"key": "aw=="}
        gateway = Gateway(etcd.endpoint)
        with gateway.open("/v3/kv/put", request, Authorization=token) as response:
            assert response.status == 200
        with connect(
            f"ws://{etcd.endpoint}/v3/kv/put",
            subprotocols=["Bearer", token],
            logger=silent,
            proxy=None,
        ) as socket:
            socket.send(json.dumps(request))
            assert "header" in json.loads(socket.recv())

    assert token not in caplog.text
    assert PASSWORD not in caplog.text
    # A header block has the token in Huffman code.
    assert not [each for each in caplog.records if each.name.startswith("hpack")]


def test_hpack_debug_logging_still_works_for_code_outside_miniet(caplog):
    caplog.set_level(logging.DEBUG)
    with miniet.Server() as etcd:
        etcd.client().put("k", "v")
        hpack.Decoder().decode(hpack.Encoder().encode([("name", "not a secret")]))

    assert "Decoded (b'name', b'not a secret')" in caplog.text
