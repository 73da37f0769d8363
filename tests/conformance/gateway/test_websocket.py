"""Gateway calls over a WebSocket."""

import asyncio
import json

import pytest
from websockets.asyncio.client import connect as connect_async
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync import client as websockets

import miniet
from tests.conformance.gateway.requests import b64
from tests.conformance.gateway.test_streams import server as server  # miniet and etcd
from tests.support.api_client import ApiClient
from tests.support.served import wait_until
from tests.support.tls_files import Files


def connect(server, path, **options):
    url = f"ws://{server.endpoint}/v3/{path}"
    return websockets.connect(url, proxy=None, max_size=None, **options)


def ask(socket, **request):
    socket.send(json.dumps(request))
    return json.loads(socket.recv(10))


def config(**settings):
    return miniet.Config(listen_client_urls=("http://127.0.0.1:0",), **settings)


def test_watch_is_bidirectional(server):
    with connect(server, "watch") as socket:
        assert ask(socket, create_request={"key": b64("w")})["result"]["created"]
        server.put(b"w", b"v" * 1_000_000)
        [event] = json.loads(socket.recv(10))["result"]["events"]
        assert event["kv"]["value"] == b64("v" * 1_000_000)
        assert socket.ping().wait(10)
        socket.send(['{"cancel_', 'request": {}}'])  # one message in two frames
        assert json.loads(socket.recv(10))["result"]["canceled"]


def test_lease_can_be_renewed_repeatedly_on_one_socket(server):
    lease = server.grant(60)
    with connect(server, "lease/keepalive") as socket:
        for _ in range(3):
            assert ask(socket, ID=str(lease))["result"]["TTL"] == "60"


def test_watch_ends_when_the_client_or_the_server_closes(tmp_path):
    """The threaded client can hang in a TLS 1.3 handshake, so this uses asyncio's."""
    files = Files(tmp_path / "tls")

    async def check(etcd):
        url = f"wss://{etcd.endpoint}/v3/watch"
        async with connect_async(url, ssl=files.context(), proxy=None) as socket:
            await socket.send(json.dumps({"create_request": {"key": b64("w")}}))
            await socket.recv()
            assert etcd.statistics().watch.watcher_count == 1
        wait_until(lambda: not etcd.statistics().watch.watcher_count, "no watcher")
        async with connect_async(url, ssl=files.context(), proxy=None) as socket:
            await asyncio.to_thread(etcd.stop)
            assert json.loads(await socket.recv())["error"]["code"] == 14
            with pytest.raises(ConnectionClosed, match="going away"):
                await socket.recv()

    with miniet.Server(config=files.config()) as etcd:
        asyncio.run(check(etcd))


def test_token_comes_from_the_subprotocol_or_a_cookie():
    settings = config(bcrypt_cost=4)
    with miniet.Server(config=settings) as etcd, ApiClient(etcd.endpoint) as client:
        client.call("UserAdd", name="root", password="pw")
        client.call("UserGrantRole", user="root", role="root")
        client.call("AuthEnable")
        token = client.log_in("root", "pw")
        for options in (
            {},
            {"subprotocols": ["Bearer", token]},
            {"additional_headers": {"Cookie": f"a=b; token={token}"}},
        ):
            with connect(etcd, "kv/put", **options) as socket:
                assert ("header" in ask(socket, key=b64("k"))) == bool(options)


@pytest.mark.parametrize(
    "settings", [{"cors": ("https://a.test:443",)}, {"host_whitelist": "a.test"}]
)
def test_origin_and_host_are_checked(settings):
    with (
        miniet.Server(config=config(**settings)) as etcd,
        pytest.raises(InvalidStatus, match="403"),
        connect(etcd, "watch", origin="https://b.test"),
    ):
        pass


def test_oversized_message_closes_the_connection():
    with (
        miniet.Server() as etcd,
        connect(etcd, "watch") as socket,
        pytest.raises(ConnectionClosed),
    ):
        ask(socket, create_request={"key": "A" * 5_000_000})
