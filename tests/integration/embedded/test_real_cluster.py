"""A `Cluster` of real etcds unblocks a member's startup, and harms no other member."""

from functools import partial

import pytest

import miniet
from miniet.embedded.cluster.status import read_release
from tests.support.binaries import find_binary
from tests.support.served import wait_until

pytestmark = pytest.mark.etcd


@pytest.mark.parametrize(
    ("release", "settings"),
    [
        pytest.param("3.4", {}, marks=pytest.mark.slow),
        pytest.param("3.5", {}, marks=pytest.mark.slow),
        ("3.6", {}),
        ("3.6", {"tls": True, "users": {"app": "secret"}}),
        pytest.param("3.7", {}, marks=pytest.mark.slow),
    ],
    ids=["3.4", "3.5", "3.6", "3.6-secured", "3.7"],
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


@pytest.mark.parametrize(
    ("old", "new", "entry_count"),
    [
        ("3.4", "3.5", 0),
        pytest.param("3.5", "3.5", 0, marks=pytest.mark.slow),
        ("3.5", "3.6", 1),
    ],
)
def test_slow_start_in_a_rolling_upgrade_commits_an_entry_only_if_needed(
    tmp_path, monkeypatch, old, new, entry_count
):
    binaries = [find_binary("etcd", release) for release in (old, new)]
    if not all(binaries):
        pytest.skip(f"needs etcd {old} and {new}")
    monkeypatch.setattr("miniet.embedded.cluster.member.APPLY_LAG_MAX", 0)
    program = tmp_path / "etcd"
    program.symlink_to(binaries[0])
    with miniet.Cluster(3, command=[str(program)]) as cluster:
        for member in cluster.members:
            read = partial(read_release, member._peer_endpoint, of_cluster=True)
            wait_until(read, "the cluster version")
        program.unlink()
        program.symlink_to(binaries[1])
        first, second, _ = cluster.members
        first.restart()
        second.restart()
        client = cluster.client()
        client.put("before")
        index = client.status().raftIndex

        second._unblock_startup()

        client.put("after")
        assert client.status().raftIndex == index + entry_count + 1
        assert all(member.is_running for member in cluster.members)
