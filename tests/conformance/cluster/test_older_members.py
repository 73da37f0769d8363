"""A miniet without `--emulate` proposes nothing that would crash an etcd 3.4."""

import pytest

from tests.conformance.cluster.cluster import Cluster
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.support.api_client import ApiClient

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
def test_bootstrap(tmp_path, kinds):
    with Cluster(tmp_path, kinds, election_ms=1000) as cluster:
        assert_all_serve(cluster)


def test_join_and_newer_requests(tmp_path):
    with Cluster(tmp_path, [OLD], election_ms=1000) as cluster:
        first = cluster.add(DEFAULT)
        first.wait_answering()
        cluster.move_leader(first)
        cluster.add(DEFAULT).wait_answering()
        with ApiClient(first.endpoint) as client:
            assert client.refusal("AuthStatus").code == "UNIMPLEMENTED"
            refusal = client.refusal("Downgrade", action="ENABLE", version="3.3")
            assert refusal.code == "INVALID_ARGUMENT"
        assert_all_serve(cluster)
