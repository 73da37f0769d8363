"""Responses about leases come from the current leader, also through a follower."""

import threading
from unittest.mock import patch

import pytest

from miniet.pb import rpc_pb2
from miniet.server.peers import pool
from tests.support.served import wait_until
from tests.support.server_cluster import ServerCluster

PATIENT = {"heartbeat_interval_ms": 50, "election_timeout_ms": 1000}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ServerCluster(tmp_path_factory.mktemp("cluster"), **PATIENT) as cluster:
        yield cluster


def test_forwarded_renewals_keep_their_order_and_share_connections(cluster):
    client = cluster.clients[cluster.followers()[0]]
    ttls = {client.grant(ttl_s): ttl_s for ttl_s in (600, 700, 800)} | {404: 0}
    expected = list(ttls.items()) * 150
    with patch.object(pool, "connect", wraps=pool.connect) as connect:
        renewals = client.keep_alive()
        for lease_id, _ in expected:
            renewals.send(rpc_pb2.LeaseKeepAliveRequest(ID=lease_id))
        renewals.half_close()
        responses = [renewals.receive() for _ in expected]
    assert [(each.ID, each.TTL) for each in responses] == expected
    assert connect.call_count < len(expected) / 3
    with pytest.raises(EOFError):
        renewals.receive()


def test_a_leader_whose_disk_hangs_reports_no_stale_lease(cluster):
    name, other = cluster.leader(), cluster.clients[cluster.followers()[0]]
    stuck, old_id = cluster.clients[name], cluster.id_of(name)
    revoked, granted = stuck.grant(600), 12345
    log, resume = cluster.servers[name]._server._member.log, threading.Event()
    flush = log.flush

    def hang(sync):
        resume.wait()
        flush(sync)

    with patch.object(log, "flush", hang):
        try:
            writing = stuck.begin("Put", key=b"its sync hangs")
            wait_until(lambda: other.status().leader not in (0, old_id), "a new leader")
            other.call("LeaseRevoke", ID=revoked)
            other.grant(900, granted)
            renewals = stuck.keep_alive()
            for lease_id in (revoked, granted):
                renewals.send(rpc_pb2.LeaseKeepAliveRequest(ID=lease_id))
            lookups = [stuck.begin("LeaseTimeToLive", ID=i) for i in (revoked, granted)]
            assert stuck.status().leader == old_id  # it has not noticed yet
        finally:
            resume.set()
    writing.cancel()
    assert [renewals.receive().TTL, renewals.receive().TTL] == [0, 900]
    assert [lookup.result().grantedTTL for lookup in lookups] == [0, 900]
    renewals.cancel()
