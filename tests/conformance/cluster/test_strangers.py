"""Strangers at the peer ports of a cluster are refused, and change nothing."""

import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from random import Random
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.conformance.cluster.cluster import Cluster
from tests.conformance.cluster.node import ETCD, MINIET, Kind, Node
from tests.support.api_client import ApiClient
from tests.support.served import wait_until

KIND = Kind(MINIET, "3.6")


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with Cluster(directory, [KIND, KIND, KIND]) as running:
        yield running


def ask(node: Node, path: str, body: bytes | None = None, **headers: str) -> str:
    """Send a request to a peer port as a member would; return status and body."""
    with ApiClient(node.endpoint) as client:
        cluster_id = client.status().header.cluster_id
    named = {
        "X-Server-From": "abc",
        "X-Server-Version": "3.6.14",
        "X-Min-Cluster-Version": "3.0.0",
        "X-Etcd-Cluster-ID": f"{cluster_id:x}",
        "X-PeerURLs": "http://127.0.0.1:1",
        "X-Raft-To": f"{node.member_id:x}",
    }
    named |= {name.replace("_", "-"): value for name, value in headers.items()}
    request = Request(node.peer_url + path, body, named)
    with pytest.raises(HTTPError) as refused, urlopen(request, timeout=20):
        pass
    with refused.value as answer:
        return f"{answer.code} {answer.read().decode().strip()}"


STREAM = "/raft/stream/msgapp/abc"
REQUESTS: dict[str, tuple[str, bytes | None, dict[str, str]]] = {
    "412 cluster ID mismatch": (STREAM, None, {"X_Etcd_Cluster_ID": "1234"}),
    "412 incompatible version": (STREAM, None, {"X_Server_Version": "2.3.0"}),
    "404 error sender not found": (STREAM, None, {}),
    "404 invalid path": ("/raft/stream/nothing/abc", None, {}),
    "404 invalid from": ("/raft/stream/msgapp/xyz", None, {}),
    "400 error unmarshalling raft message": ("/raft", b"\xff" * 1000, {}),
    "405 Method Not Allowed": ("/raft", None, {}),
}


def test_peer_requests_from_non_members_are_rejected(cluster: Cluster) -> None:
    for words, (path, body, headers) in REQUESTS.items():
        assert ask(cluster.nodes[0], path, body, **headers) == words
    cluster.check_equal()


@pytest.mark.etcd
def test_etcd_rejects_non_member_requests_with_the_same_errors(tmp_path: Path) -> None:
    kind = Kind(ETCD, "3.6")
    if not kind.is_here:
        pytest.skip(f"no {kind}")
    with Cluster(tmp_path, [kind]) as etcd:
        for words, (path, body, headers) in REQUESTS.items():
            assert ask(etcd.nodes[0], path, body, **headers) == words


def test_garbage_on_the_peer_port_does_not_disturb_the_cluster(
    cluster: Cluster,
) -> None:
    random = Random(1)
    terms = {client_term(node.endpoint) for node in cluster.nodes}
    host, _, port = cluster.nodes[0].peer_url.removeprefix("http://").partition(":")
    for size in (1, 100, 10_000, 1_000_000):
        with socket.create_connection((host, int(port)), timeout=20) as connection:
            try:
                connection.sendall(random.randbytes(size) + b"\r\n\r\n")
                while connection.recv(1 << 16):
                    pass
            except ConnectionError:  # closed before all of it was read
                pass
    garbage = ask(cluster.nodes[0], "/raft", random.randbytes(1000))
    assert garbage == "400 error unmarshalling raft message"
    with ApiClient(cluster.nodes[0].endpoint) as client:
        client.put(b"still", b"here")
    cluster.check_equal()
    assert {client_term(node.endpoint) for node in cluster.nodes} == terms
    assert "Traceback" not in cluster.nodes[0].log


def test_member_with_stale_data_exits_without_affecting_the_cluster(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.move_leader(cluster.nodes[0])
    node, data_dir = cluster.nodes[2], cluster.nodes[2].server.data_dir
    node.server.stop()
    shutil.copytree(data_dir, tmp_path / "older")
    cluster.start(node)
    with ApiClient(node.endpoint) as client:
        client.put(b"acknowledged", b"by this member")
    node.server.stop()
    data_dir.rename(tmp_path / "present")
    shutil.copytree(tmp_path / "older", data_dir)
    term = client_term(cluster.nodes[0].endpoint)
    node.server.spawn()
    node.wait_end()
    # What etcd says when it panics.
    assert "Was the raft log corrupted, truncated, or lost?" in node.log_end
    shutil.rmtree(data_dir)
    (tmp_path / "present").rename(data_dir)
    cluster.start(node)
    cluster.check_equal()
    assert client_term(cluster.nodes[0].endpoint) == term


def client_term(endpoint: str) -> int:
    """Return the raft term: a member that is disturbed starts an election."""
    with ApiClient(endpoint) as client:
        return int(client.status().raftTerm)


def test_restarted_removed_member_exits_without_affecting_the_cluster(
    cluster: Cluster,
) -> None:
    removed = cluster.nodes[2]
    cluster.remove(removed)
    removed.wait_end()
    cluster.leader()  # the removed member may have led
    with ApiClient(cluster.nodes[0].endpoint) as client:
        client.put(b"after", b"its removal")
    removed.server.spawn()
    removed.wait_end()
    assert "the member has been permanently removed from the cluster" in removed.log_end
    assert "Traceback" not in removed.log
    cluster.check_equal()
    # With its old name and URL, but without its data, it is refused at the door.
    shutil.rmtree(removed.server.data_dir)
    removed.configure([*cluster.nodes, removed], "existing")
    removed.server.spawn()
    removed.wait_end()
    assert "member count is unequal" in removed.log_end


def test_member_with_another_cluster_id_is_ignored(cluster: Cluster) -> None:
    stranger = Node("m9", KIND, cluster.nodes[0].server.data_dir.parent)
    token = "--initial-cluster-token=another"
    stranger.configure([*cluster.nodes, stranger], "new", token)
    stranger.server.spawn()
    try:
        words = "ignored by remote peer due to cluster ID mismatch"
        wait_until(lambda: words in stranger.log, words, 20)
    finally:
        stranger.server.kill()
    cluster.check_equal()
    assert "cluster ID mismatch" in cluster.nodes[0].log
