"""A member counts the raft messages that a peer posts while it has no stream."""

from urllib.request import Request, urlopen

import pytest

from miniet.peer import Identity, encode_message
from miniet.raft import Message, MessageType
from tests.conformance.cluster.cluster import Cluster
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.integration.embedded.test_cluster import metrics
from tests.support.api_client import ApiClient

RECEIVED = "etcd_network_peer_received_bytes_total"


@pytest.mark.extended
@pytest.mark.parametrize(
    "product", [MINIET, pytest.param(ETCD, marks=pytest.mark.etcd)]
)
def test_raft_message_sent_by_http_post_increases_the_received_bytes_metric(
    product, tmp_path
):
    kind = Kind(product, "3.6")
    if not kind.is_here:
        pytest.skip(f"no {kind}")
    with Cluster(tmp_path, [kind, kind]) as cluster:
        receiver, sender = cluster.nodes
        with ApiClient(receiver.endpoint) as client:
            cluster_id = client.status().header.cluster_id
        ids = receiver.member_id, sender.member_id
        # Raft ignores a message from the first term.
        stale = Message(MessageType.HEARTBEAT_RESP, *ids, 1, context=bytes(500_000))
        identity = Identity(sender.member_id, cluster_id, "3.6.14", (sender.peer_url,))
        before = metrics(receiver).get(RECEIVED)
        url, headers = f"{receiver.peer_url}/raft", identity.request_headers()
        urlopen(Request(url, encode_message(stale), headers), timeout=20).close()
        assert 500_000 < metrics(receiver).get(RECEIVED) - before < 600_000
