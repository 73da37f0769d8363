"""Unusual entries have the same outcome on etcd and miniet in one cluster."""

from base64 import b64encode
from contextlib import suppress
from types import SimpleNamespace

import bcrypt
import pytest

from miniet.pb import rpc_pb2
from tests.conformance.cluster.cluster import Cluster
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.support.api_client import ApiClient, CallRefused, path_of

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module", params=["3.4", "3.6"])
def pair(request, tmp_path_factory):
    """Root clients of an etcd and a miniet member, with authentication enabled."""
    kinds = [Kind(ETCD, request.param), Kind(MINIET, request.param)]
    if not kinds[0].is_here:
        pytest.skip(f"etcd {request.param} is not installed")
    cluster = Cluster(tmp_path_factory.mktemp("pair"), kinds)
    for node in cluster.nodes:
        node.server.flags += ("--bcrypt-cost=4",)
    endpoints = [node.endpoint for node in cluster.nodes]
    with cluster, ApiClient(endpoints[0]) as etcd, ApiClient(endpoints[1]) as miniet:
        miniet.call("UserAdd", name="root", password="pw")
        miniet.call("UserGrantRole", user="root", role="root")
        etcd.call("AuthEnable")
        etcd.log_in("root", "pw")
        miniet.log_in("root", "pw")
        yield SimpleNamespace(
            etcd=etcd, miniet=miniet, endpoints=endpoints, is_old=request.param == "3.4"
        )


def assert_password(pair, user, password):
    for client in (pair.etcd, pair.miniet):
        for tried in ("", "old", "new"):
            login = rpc_pb2.AuthenticateRequest(name=user, password=tried)
            refusal = client.attempt(path_of("Authenticate"), login)
            assert (refusal is None) == (tried == password)


def assert_in_sync(pair):
    """A write is rejected by a member whose auth revision is ahead of its sender's."""
    for client in (pair.etcd, pair.miniet):
        client.get(b"probe")
        client.put(b"probe")
    assert list(pair.etcd.everything().kvs) == list(pair.miniet.everything().kvs)


@pytest.mark.parametrize("member", ["etcd", "miniet"])
def test_etcd_and_miniet_apply_password_changes_identically(pair, member):
    client = getattr(pair, member)
    client.call("UserAdd", name=member, password="old")
    assert_password(pair, member, "old")
    client.call("UserChangePassword", name=member, password="new")
    assert_password(pair, member, "new")
    client.call("UserChangePassword", name=member)
    assert_password(pair, member, "" if pair.is_old else None)


def test_etcd_and_miniet_apply_a_hashed_password_change_identically(pair):
    pair.miniet.call("UserAdd", name="ann", password="old")
    hashed = b64encode(bcrypt.hashpw(b"new", bcrypt.gensalt(4, b"2a"))).decode()
    change = {"name": "ann", "hashedPassword": hashed}
    if pair.is_old:
        pair.miniet.refusal("UserChangePassword", **change)
    else:
        pair.miniet.call("UserChangePassword", **change)
        change["hashedPassword"] = "not base64"
        expected = pair.etcd.refusal("UserChangePassword", **change)
        assert pair.miniet.refusal("UserChangePassword", **change) == expected
    assert_password(pair, "ann", "old" if pair.is_old else "new")


def test_etcd_and_miniet_apply_long_user_and_role_names_identically(pair):
    names = ["r" * 600 + suffix for suffix in "abc"]
    for name in names:
        pair.etcd.call("RoleAdd", name=name)
    pair.etcd.call("UserAdd", name=names[0], password="old")
    pair.etcd.call("RoleDelete", role=names.pop())
    assert pair.miniet.refusal("RoleAdd", name="r" * 32_769).code == "INVALID_ARGUMENT"
    assert_in_sync(pair)
    assert pair.miniet.call("RoleList").roles[-2:] == names
    assert_password(pair, names[0], "old")


def test_deeply_nested_txn_from_etcd_is_applied_by_miniet(pair):
    request = inner = rpc_pb2.TxnRequest()
    for _ in range(127):
        inner = inner.success.add().request_txn
    inner.success.add().request_put.key = b"deep"
    send = pair.etcd.channel.unary_unary(path_of("Txn"))  # too deep to parse
    send(request.SerializeToString(), metadata=pair.etcd.metadata)
    assert pair.miniet.get(b"deep") == b""


def test_members_stay_in_sync_after_requests_that_only_old_releases_accept(pair):
    unknown_order = {"request_range": {"key": b"a", "sort_order": 7}}
    with suppress(CallRefused):
        pair.etcd.call("Txn", success=[unknown_order, {"request_put": {"key": b"a"}}])
    pair.etcd.call("RoleAdd", name="backwards")
    with suppress(CallRefused):
        backwards = {"key": b"b", "range_end": b"a"}
        pair.etcd.call("RoleGrantPermission", name="backwards", perm=backwards)
    assert_in_sync(pair)


def test_unauthorized_nested_txn_keeps_members_in_sync(pair):
    pair.etcd.call("UserAdd", name="guest", password="pw")
    nested = [{"request_txn": {"success": [{"request_put": {"key": b"nested"}}]}}]
    with ApiClient(pair.endpoints[0]) as etcd, ApiClient(pair.endpoints[1]) as miniet:
        miniet.log_in("guest", "pw")
        assert miniet.refusal("Txn", success=nested).code == "PERMISSION_DENIED"
        assert pair.etcd.get(b"nested") is None
        etcd.log_in("guest", "pw")
        with suppress(CallRefused):
            etcd.call("Txn", success=nested)
    assert_in_sync(pair)
