"""A miniet of the wrong release neither crashes etcd members nor changes them."""

import json
from urllib.request import urlopen

import pytest

from miniet.pb import auth_pb2, rpc_pb2
from tests.conformance.cluster.cluster import Cluster, retried
from tests.conformance.cluster.node import ETCD, MINIET, Kind, Node
from tests.support.api_client import ApiClient
from tests.support.served import wait_until

OLD, DEFAULT = Kind(ETCD, "3.4"), Kind(MINIET, "")

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(not OLD.is_here, reason="etcd 3.4 is not installed"),
]


def assert_all_serve(cluster):
    for node in cluster.nodes:
        with ApiClient(node.endpoint) as client:
            client.put(node.name.encode())
    assert cluster.running == cluster.nodes


@pytest.mark.parametrize("kinds", [[OLD, DEFAULT], [OLD, DEFAULT, DEFAULT]], ids=len)
def test_miniet_bootstraps_a_cluster_with_an_older_etcd(tmp_path, kinds):
    with Cluster(tmp_path, kinds) as cluster:
        assert_all_serve(cluster)


def test_miniet_rejects_rpcs_that_the_older_etcds_in_its_cluster_do_not_support(
    tmp_path,
):
    with Cluster(tmp_path, [OLD]) as cluster:
        first = cluster.add(DEFAULT)
        first.wait_answering()
        cluster.move_leader(first)
        cluster.add(DEFAULT).wait_answering()
        with ApiClient(first.endpoint) as client:
            assert client.refusal("AuthStatus").code == "UNIMPLEMENTED"
            refusal = client.refusal("Downgrade", action="ENABLE", version="3.3")
            assert refusal.code == "INVALID_ARGUMENT"
        assert_all_serve(cluster)


@pytest.mark.parametrize("kind", [OLD, Kind(ETCD, "3.6")], ids=["3.4", "3.6"])
def test_txn_denied_by_miniet_is_not_applied_by_an_etcd_with_weaker_auth_checks(
    tmp_path, kind
):
    if not kind.is_here:
        pytest.skip("that etcd is not installed")
    cluster = Cluster(tmp_path, [kind, DEFAULT])
    old, new = cluster.nodes
    with cluster, ApiClient(old.endpoint) as etcd, ApiClient(new.endpoint) as client:
        etcd.call("RoleAdd", name="writer")
        write = auth_pb2.Permission(permType="WRITE", key=b"k")
        etcd.call("RoleGrantPermission", name="writer", perm=write)
        for name in ("root", "writer"):
            etcd.call("UserAdd", name=name, password="pw")
            etcd.call("UserGrantRole", user=name, role=name)
        etcd.call("AuthEnable")
        etcd.log_in("root", "pw")
        client.log_in("writer", "pw")
        put = rpc_pb2.RequestOp(request_put={"key": b"k", "prev_kv": True})
        assert client.refusal("Txn", success=[put]).code == "PERMISSION_DENIED"
        # etcd would drop the range before it checks the permissions.
        branches = {
            "success": [{"request_put": {"key": b"k"}}],
            "failure": [{"request_range": {"key": b"k"}}],
        }
        assert client.refusal("Txn", **branches).code == "PERMISSION_DENIED"
        assert not etcd.everything().kvs


@pytest.mark.parametrize("release", ["3.5", "3.7"])
def test_miniet_rejects_a_cluster_of_a_newer_release(tmp_path, release):
    """3.5 is joined; 3.7, which has no version yet, is founded with this member."""
    newer = Kind(ETCD, release)
    if not newer.is_here:
        pytest.skip(f"etcd {release} is not installed")
    is_founder = release == "3.7"
    kinds = [newer, newer, Kind(MINIET, "3.4")]
    cluster = Cluster(tmp_path, kinds if is_founder else kinds[:2])
    node = cluster.nodes.pop() if is_founder else Node("late", kinds[2], tmp_path)
    with cluster, ApiClient(cluster.nodes[0].endpoint) as client:
        if not is_founder:
            wait_until(lambda: has_version(cluster.nodes, release), "a version", 30)
            retried(client, "MemberAdd", peerURLs=[node.peer_url], isLearner=True)
            assert_all_serve(cluster)
            node.configure([*cluster.nodes, node], "existing")
        node.server.spawn()
        try:
            advice = f"start with --emulate={release}."
            wait_until(lambda: advice in node.log, "miniet refuses", 30)
        finally:
            node.server.kill()
        assert_all_serve(cluster)


def has_version(nodes, release):
    for node in nodes:
        with urlopen(f"http://{node.endpoint}/version") as page:
            if json.load(page)["etcdcluster"] != f"{release}.0":
                return False
    return True
