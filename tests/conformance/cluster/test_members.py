"""Three servers with real connections between them, as their clients see them."""

import time
from collections.abc import Iterator

import pytest

from miniet.embedded.cluster.ports import free_ports
from miniet.pb import rpc_pb2
from tests.conformance.cluster.cluster import STEADY
from tests.support.api_client import ApiClient, CallRefused
from tests.support.served import wait_until
from tests.support.server_cluster import ServerCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerCluster]:
    # The strict check would want five seconds without a broken connection.
    directory = tmp_path_factory.mktemp("cluster")
    with ServerCluster(directory, strict_reconfig_check=False, **STEADY) as cluster:
        yield cluster


def test_write_on_any_member_is_readable_on_all_members(
    cluster: ServerCluster,
) -> None:
    for writer, client in cluster.clients.items():
        client.put(writer.encode(), b"v")
        for reader in cluster.clients.values():
            assert reader.get(writer.encode()) == b"v"
    assert len(cluster.hashes()) == 1


def test_every_member_lists_all_member_names_and_urls(cluster: ServerCluster) -> None:
    cluster.leader()
    for client in cluster.clients.values():
        members = client.call("MemberList", linearizable=True).members
        assert {m.name: list(m.peerURLs) for m in members} == {
            name: [url] for name, url in cluster.peer_urls.items()
        }
        assert all(member.clientURLs for member in members)


def test_a_lease_is_renewed_and_looked_up_at_any_member(cluster: ServerCluster) -> None:
    lease_id = cluster.clients[cluster.followers()[0]].grant(60)
    for client in cluster.clients.values():
        renewals, begun_s = client.keep_alive(), time.monotonic()
        renewals.send(rpc_pb2.LeaseKeepAliveRequest(ID=lease_id))
        assert renewals.receive().TTL == 60
        renewals.cancel()
        found = client.call("LeaseTimeToLive", ID=lease_id, keys=True)
        assert 59 - (time.monotonic() - begun_s) < found.TTL <= found.grantedTTL == 60
        assert client.call("LeaseTimeToLive", ID=lease_id + 1).TTL == -1


def test_leadership_moves_on_request(cluster: ServerCluster) -> None:
    first, target = cluster.leader(), cluster.followers()[0]
    refusal = cluster.clients[target].refusal(
        "MoveLeader", targetID=cluster.id_of(cluster.followers()[1])
    )
    assert refusal.text == "etcdserver: not leader"
    cluster.clients[first].call("MoveLeader", targetID=cluster.id_of(target))
    assert cluster.leader() == target


def test_a_learner_joins_is_promoted_and_leaves(cluster: ServerCluster) -> None:
    client = cluster.clients[cluster.followers()[0]]
    client.put(b"before", b"v")
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    added = client.call("MemberAdd", peerURLs=[url], isLearner=True)
    assert added.member.isLearner
    assert len(added.members) == 4
    cluster.peer_urls["m4"] = url
    cluster.join("m4")
    learner = cluster.clients["m4"]
    assert learner.status().isLearner
    refusal = learner.refusal("Put", key=b"k")
    assert refusal.text == "etcdserver: rpc not supported for learner"
    assert learner.range(b"before", serializable=True).count == 1
    refusal_text = "[-]non_learner failed: not supported for learner\n\n"
    assert cluster.page("m4", "/readyz/non_learner") == (503, refusal_text)
    assert cluster.page("m4", "/health") == (200, '{"health":"true","reason":""}')
    assert "\netcd_server_is_learner 1" in cluster.page("m4", "/metrics")[1]
    wait_until(
        lambda: _is_promoted(client, added.member.ID), "the learner has caught up"
    )
    wait_until(lambda: not learner.status().isLearner, "the learner knows")
    assert "\netcd_server_is_learner 0" in cluster.page("m4", "/metrics")[1]
    learner.put(b"m4", b"v")
    assert len(cluster.hashes()) == 1
    client.call("MemberRemove", ID=added.member.ID)
    cluster.stop("m4")
    del cluster.peer_urls["m4"]
    assert len(client.call("MemberList").members) == 3


def test_learner_added_with_the_wrong_peer_url_catches_up_and_logs_a_warning(
    tmp_path, caplog
):
    added_url, url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    with ServerCluster(tmp_path, 2, strict_reconfig_check=False, **STEADY) as cluster:
        client = cluster.clients[cluster.leader()]
        client.put(b"before", b"v")
        added = client.call("MemberAdd", peerURLs=[added_url], isLearner=True)
        cluster.peer_urls["new"] = added_url

        cluster.join("new", listen_peer_urls=(url,), initial_advertise_peer_urls=(url,))

        assert cluster.clients["new"].range(b"before", serializable=True).count == 1
        wait_until(lambda: _is_promoted(client, added.member.ID), "it is a voter")
    assert f"added={added_url} advertised={url}" in caplog.text


def _is_promoted(client: ApiClient, member_id: int) -> bool:
    try:
        client.call("MemberPromote", ID=member_id)
    except CallRefused as error:
        return "in sync with leader" not in error.refusal.text
    return True


def test_cluster_keeps_serving_when_the_leader_stops(cluster: ServerCluster) -> None:
    stopped = cluster.leader()
    cluster.stop(stopped)
    client = cluster.clients[cluster.leader()]
    revision = client.put(b"after", b"v")
    cluster.start([stopped])
    assert cluster.clients[stopped].get(b"after") == b"v"
    assert client.status().header.revision == revision
    assert len(cluster.hashes()) == 1
