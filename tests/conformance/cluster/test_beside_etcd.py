"""Two miniets and a real etcd in one cluster, each leading in turn."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.cluster.cluster import STEADY
from tests.support.api_client import ApiClient
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.server_cluster import ServerCluster

pytestmark = pytest.mark.etcd


@pytest.fixture(params=["3.4", "3.6"])
def etcd(request: pytest.FixtureRequest, tmp_path: Path) -> RealEtcd:
    binary = find_binary("etcd", request.param)
    if binary is None:
        pytest.skip(f"no etcd {request.param} on this machine")
    etcd = RealEtcd(tmp_path / "etcd", binary=binary)
    # A member that cannot vouch for its data ends.
    etcd.environment["ETCD_VERIFY"] = "all"
    return etcd


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, etcd: RealEtcd, tmp_path: Path
) -> Iterator[ServerCluster]:
    cluster = ServerCluster(
        tmp_path,
        2,
        {"test": etcd.peer_url},
        emulate=request.node.callspec.params["etcd"],
        max_raft_log_bytes=2 << 20,
        **STEADY,
    )
    etcd.flags = (
        f"--initial-cluster={cluster.initial_cluster}",
        f"--heartbeat-interval={STEADY['heartbeat_interval_ms']}",
        f"--election-timeout={STEADY['election_timeout_ms']}",
    )
    etcd.spawn()
    try:
        with cluster:
            etcd.wait_healthy()
            cluster.clients["test"] = ApiClient(etcd.client_url.partition("//")[2])
            yield cluster
    finally:
        etcd.stop()


def test_miniet_and_etcd_can_each_lead_a_mixed_cluster(cluster: ServerCluster) -> None:
    for leader in cluster.clients:
        present, target = cluster.leader(), cluster.id_of(leader)
        cluster.clients[present].call("MoveLeader", targetID=target)
        assert cluster.leader() == leader
        for name, client in cluster.clients.items():
            key = f"{leader} {name}".encode()
            lease_id = client.grant(60)
            client.put(key, b"v", lease=lease_id)
            for reader in cluster.clients.values():
                assert reader.get(key) == b"v"
                assert reader.call("LeaseTimeToLive", ID=lease_id).grantedTTL == 60
        cluster.clients[leader].delete(f"{leader} test".encode())
        assert len(cluster.hashes()) == 1


@pytest.mark.parametrize("behind", ["test", "m2"])
def test_follower_behind_the_truncated_log_catches_up(cluster, etcd, behind):
    cluster.clients[cluster.leader()].call("MoveLeader", targetID=cluster.id_of("m1"))
    if behind == "test":
        cluster.clients.pop(behind).close()
        etcd.stop()
    else:
        cluster.stop(behind)
    leader, missed = cluster.clients["m1"], cluster.clients["m1"].status().raftIndex
    for number in range(30):
        leader.put(b"key%d" % (number % 7), bytes([number]) * 100_000)
    log = cluster.servers["m1"].statistics().raft
    assert log.storage.first_index > missed + 1
    if behind == "test":
        etcd.spawn()
        etcd.wait_healthy()
        cluster.clients[behind] = ApiClient(etcd.client_url.partition("//")[2])
    else:
        cluster.start([behind])
    assert len(cluster.hashes()) == 1
    assert "is delayed" in str(cluster.servers["m1"].inspect())
