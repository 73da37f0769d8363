"""The gateway's errors have the fields of the emulated release."""

import pytest

import miniet
from tests.conformance.gateway.client import Gateway
from tests.conformance.gateway.test_websocket import ask, connect
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

V1 = {"error", "code", "message"}, {"grpc_code", "http_code", "http_status", "message"}
V2 = {"code", "message"}, {"code", "message"}
FIELDS = {"3.4": V1, "3.5": V1, "3.6": V2, "3.7": V2}
"""The fields of a unary call's error, and of a stream's error."""
FUTURE = {"key": "aw==", "revision": 99}


def error_fields(server):
    """Make a unary call fail, then enable authentication so that a stream fails."""
    gateway = Gateway(server.endpoint)
    _, unary = gateway.post("kv/range", FUTURE)
    gateway.post("auth/user/add", {"name": "root", "options": {"no_password": True}})
    gateway.post("auth/role/add", {"name": "root"})
    gateway.post("auth/user/grant", {"user": "root", "role": "root"})
    assert gateway.post("auth/enable", {})[0] == 200
    _, stream = gateway.post("maintenance/snapshot", {})
    return set(unary), set(stream["error"])


@pytest.mark.etcd
@pytest.mark.parametrize("release", FIELDS)
def test_errors_of_etcd_have_the_expected_fields(release, tmp_path):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    with RealEtcd(tmp_path / "etcd", binary=binary) as etcd:
        assert error_fields(etcd) == FIELDS[release]


@pytest.mark.parametrize("release", FIELDS)
def test_errors_have_only_the_fields_of_the_emulated_release(release):
    with miniet.Server(emulate=release) as server:
        assert error_fields(server) == FIELDS[release]
        with connect(server, "kv/range") as socket:
            assert set(ask(socket, **FUTURE)) == FIELDS[release][0]
        with connect(server, "maintenance/snapshot") as socket:
            assert set(ask(socket)["error"]) == FIELDS[release][1]


def test_errors_have_the_fields_of_all_releases_by_default():
    with miniet.Server() as server:
        assert error_fields(server) == (V1[0] | V2[0], V1[1] | V2[1])
