"""Traffic to this machine never goes to the proxy that the environment names."""

import os
import socket
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib import request

import grpc
import pytest

import miniet
from miniet.client import NO_CREDENTIALS, Credentials, EtcdClient
from miniet.client.connections import is_proxied_by_grpc
from miniet.client.endpoint import Endpoint
from miniet.diagnosis.evidence.history.api import Api
from miniet.probe.capture import read_capture


class Recorder(BaseHTTPRequestHandler):
    """Acts as Prometheus, or as a proxy that forwards nothing."""

    def do_GET(self):
        self.server.requests.append((self.path, self.headers["Authorization"]))
        self.send_response(200 if self.command == "GET" else 403)
        self.end_headers()
        self.wfile.write(b'{"status": "success", "data": []}')

    do_CONNECT = do_POST = do_GET

    def log_message(self, *details):
        pass


def recording():
    with ThreadingHTTPServer(("127.0.0.1", 0), Recorder) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


prometheus = pytest.fixture(recording, name="prometheus")
recorder = pytest.fixture(recording, name="recorder")


@pytest.fixture
def proxy(recorder, monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name in "http_proxy", "https_proxy":
        monkeypatch.setenv(name, f"http://127.0.0.1:{recorder.server_port}")
    monkeypatch.setattr(request, "_opener", None)  # `urlopen` caches the variables
    return recorder


@pytest.mark.parametrize(
    "host",
    [
        *("127.0.0.1", "localhost", "LOCALHOST", "0.0.0.0", "0"),
        *("127.1", "2130706433", "0x7f.1", "0177.0.0.1"),
    ],
)
def test_password_of_a_local_prometheus_does_not_go_to_the_proxy(
    proxy, prometheus, host
):
    url = f"http://reader:secret@{host}:{prometheus.server_port}"
    Api(url, "", {}, NO_CREDENTIALS).get("series")
    assert prometheus.requests == [("/api/v1/series?", "Basic cmVhZGVyOnNlY3JldA==")]
    assert proxy.requests == []


@pytest.mark.parametrize(
    ("addresses", "is_direct"),
    [
        (["127.0.1.1", "::1"], True),
        (["::ffff:127.0.0.1"], True),
        (["192.0.2.1"], False),
        (["127.0.0.1", "192.0.2.1"], False),
    ],
)
def test_name_is_local_if_all_its_addresses_are(monkeypatch, addresses, is_direct):
    found = [(0, 0, 0, "", (address, 0)) for address in addresses]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
    assert Endpoint("prometheus", 9090).is_local == is_direct


def test_remote_prometheus_is_reached_through_the_proxy(proxy):
    Api("http://prometheus.invalid:9090", "", {}, NO_CREDENTIALS).get("series")
    assert proxy.requests == [("http://prometheus.invalid:9090/api/v1/series?", None)]


def test_server_restarts_and_resets_without_the_proxy(proxy):
    with miniet.Server() as etcd:
        etcd.client().put("key", "value")
        etcd.restart()
        with etcd.unreachable():
            pass
        etcd.reset()
        assert etcd.client().get("key") is None
        assert read_capture(etcd.endpoint).product.startswith("miniet")
    assert proxy.requests == []


@pytest.mark.parametrize("exempt", ["", "*", "127.0.0.1,localhost", ".invalid, ,"])
def test_tls_client_ignores_the_proxy_variables(proxy, monkeypatch, exempt):
    monkeypatch.setenv("no_proxy", exempt)
    with miniet.Server(tls=True) as etcd:
        credentials = Credentials(insecure_skip_tls_verify=True)
        with EtcdClient(etcd.url, credentials=credentials) as client:
            assert client.put("key") == 2
    assert proxy.requests == []


@pytest.mark.parametrize(
    "variables",
    [
        {},
        {"no_proxy": "*"},
        {"no_proxy": "localhost"},
        {"no_proxy": "localhost, 127.0.0.1"},
        {"no_proxy": "10.0.0.0/8,127.0.0.0/8"},
        {"no_proxy": "10.0.0.0/8,::1"},
        {"NO_PROXY": "127.0.0.1"},
        {"no_proxy": "127.0.0.1", "no_grpc_proxy": "example.com"},
        {"https_proxy": ""},
        {"grpc_proxy": ""},
    ],
    ids=str,
)
def test_rule_for_grpcs_use_of_a_proxy_agrees_with_grpcio(
    proxy, etcd, monkeypatch, variables
):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with grpc.insecure_channel(etcd.endpoint) as channel, suppress(grpc.RpcError):
        channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=30)
    assert is_proxied_by_grpc("127.0.0.1") == bool(proxy.requests)


@pytest.mark.extended
def test_reset_still_ends_the_shared_backoff_if_no_proxy_lists_loopback(
    proxy, etcd, monkeypatch
):
    def status(channel):
        return channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=10)

    monkeypatch.setenv("no_proxy", "localhost,127.0.0.1")
    with grpc.insecure_channel(etcd.endpoint) as unclosed:
        with etcd.unreachable(), pytest.raises(grpc.RpcError):
            status(unclosed)
        etcd.reset()
        with grpc.insecure_channel(etcd.endpoint) as new:
            assert status(new)
    assert proxy.requests == []
