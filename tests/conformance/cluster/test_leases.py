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


def renew(client, lease_id):
    call = client.keep_alive()
    call.send(rpc_pb2.LeaseKeepAliveRequest(ID=lease_id))
    call.half_close()
    return call


def test_leader_with_a_hung_disk_forwards_lease_calls_to_its_successor(cluster):
    name, other = cluster.leader(), cluster.clients[cluster.followers()[0]]
    stuck, old_id = cluster.clients[name], cluster.id_of(name)
    kept, revoked, granted = stuck.grant(700), stuck.grant(600), 12345
    log, resume = cluster.servers[name]._server._member.log, threading.Event()
    flush, is_hung = log.flush, threading.Event()

    def hang(sync):
        is_hung.set()
        resume.wait()
        flush(sync)

    with patch.object(log, "flush", hang):
        try:
            writing = stuck.begin("Put", key=b"its sync hangs")
            assert is_hung.wait(10)
            early = [renew(client, kept) for client in (stuck, other)]
            wait_until(lambda: other.status().leader not in (0, old_id), "a new leader")
            other.call("LeaseRevoke", ID=revoked)
            other.grant(900, granted)
            assert [call.receive().TTL for call in early] == [700, 700]
            for lease_id, ttl_s in ((revoked, 0), (granted, 900)):
                assert ttl_s == renew(stuck, lease_id).receive().TTL
                assert stuck.call("LeaseTimeToLive", ID=lease_id).grantedTTL == ttl_s
        finally:
            resume.set()
    writing.cancel()
