"""A `Cluster` of real etcds starts a member that has to receive a snapshot."""

import pytest

import miniet
from tests.support.binaries import find_binary
from tests.support.served import wait_until

pytestmark = pytest.mark.etcd


@pytest.mark.parametrize(
    ("release", "settings"),
    [
        pytest.param("3.4", {}, marks=pytest.mark.slow),
        ("3.6", {}),
        ("3.6", {"tls": True, "users": {"app": "secret"}}),
        pytest.param("3.7", {}, marks=pytest.mark.slow),
    ],
    ids=["3.4", "3.6", "3.6-secured", "3.7"],
)
def test_member_serves_although_the_snapshot_includes_its_startup_proposal(
    release, settings
):
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    flags = ["--snapshot-count=100"]
    with miniet.Cluster(3, command=[binary], flags=flags, **settings) as cluster:
        follower = next(each for each in cluster.members if each is not cluster.leader)
        follower.stop()
        client = cluster.client()
        revision = client.put_all([(b"key", b"")] * 5500)
        index = client.status().raftAppliedIndex

        # The follower can connect to its peers, but they cannot send it a snapshot.
        port = cluster._addresses[cluster.members.index(follower)].peer_port
        cluster._gates.shut_out({port: [each.peer_url for each in cluster._addresses]})
        follower.spawn()
        wait_until(lambda: client.status().raftAppliedIndex > index, "its proposal")
        cluster.heal()

        follower.wait_serving()
        assert follower.client().put("key") == revision + 1
