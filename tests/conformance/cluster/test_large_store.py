"""On 500,000 keys, no request causes an election or expires a renewed 2 s lease.

Three members with default timeouts; `make large` runs it in a few minutes.
"""

import json
import multiprocessing
import os
import time
import urllib.request
from base64 import b64encode
from contextlib import ExitStack, contextmanager

import pytest
from large_store import ALL, VALUE_BYTES, Client, key

from miniet.embedded.cluster.ports import free_ports
from miniet.pb import rpc_pb2
from tests.support.api_client import ApiClient
from tests.support.served import Served, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]

KEYS = int(os.environ.get("MINIET_TEST_KEYS", "500000"))
PATIENCE_S = 600
RENEWED, LARGE = 1, 2
"""Lease IDs."""


def renew(endpoint, granted):
    """Runs in its own process, where decoding large responses cannot delay it."""
    with ApiClient(endpoint) as client:
        stream = client.keep_alive()
        client.grant(2, RENEWED)
        granted.set()
        while True:
            stream.send(rpc_pb2.LeaseKeepAliveRequest(ID=RENEWED))
            stream.receive()
            time.sleep(0.5)


class Cluster:
    """Two members run; the third starts so late that it needs a snapshot."""

    def __init__(self, stack, directory):
        self.stack = stack
        urls = {f"m{port}": f"http://127.0.0.1:{port}" for port in free_ports(3)}
        members = [
            Served(
                directory / name,
                f"--name={name}",
                f"--listen-peer-urls={url}",
                f"--initial-advertise-peer-urls={url}",
                "--initial-cluster=" + ",".join(map("=".join, urls.items())),
                "--snapshot-catchup-entries=10",
            )
            for name, url in urls.items()
        ]
        self.late = members.pop()
        self.clients = self.start(*members)
        status = self.clients[0].status()
        leader = members[status.leader != status.header.member_id]
        self.term, self.endpoint = status.raftTerm, leader.endpoint
        self.leader = Client(self.endpoint)
        stack.enter_context(self.leader.channel)
        context = multiprocessing.get_context("spawn")
        granted = context.Event()
        renewing = context.Process(target=renew, args=(self.endpoint, granted))
        renewing.start()
        stack.callback(renewing.join)
        stack.callback(renewing.kill)
        assert granted.wait(PATIENCE_S)

    def start(self, *members):
        for member in members:
            member.spawn()
            self.stack.callback(member.kill)
        wait_until(
            lambda: all("serving version=" in each.log for each in members),
            "the members serve",
            PATIENCE_S,
            0.2,
        )
        return [self.stack.enter_context(ApiClient(each.endpoint)) for each in members]

    @contextmanager
    def survives(self, what):
        yield
        wait_until(self.is_applied, "all members are up to date", PATIENCE_S, 0.2)
        time.sleep(1)  # an overdue lease is revoked within 0.5 s
        assert {each.status().raftTerm for each in self.clients} == {self.term}, what
        assert RENEWED in self.clients[0].leases(), what

    def is_applied(self):
        return len({each.status().raftAppliedIndex for each in self.clients}) == 1

    def fill(self, lease=0):
        put = {"value": bytes(VALUE_BYTES), "lease": lease}
        with self.survives("filling"):
            for first in range(0, KEYS, 125):
                keys = map(key, range(first, min(first + 125, KEYS)))
                puts = [{"request_put": put | {"key": each}} for each in keys]
                self.leader.call("KV/Txn", success=puts)

    def watch(self, **options):
        request = rpc_pb2.WatchRequest(create_request=ALL | options)
        stream = self.leader.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            response_deserializer=rpc_pb2.WatchResponse.FromString,
        )(iter([request.SerializeToString()]), timeout=PATIENCE_S)
        assert next(stream).created
        return stream


@pytest.fixture
def cluster(tmp_path):
    with ExitStack() as stack:
        yield Cluster(stack, tmp_path)


def test_expensive_requests_on_a_large_store_cause_no_election(cluster):
    leader = cluster.leader
    cluster.fill()
    for options, length in [
        ({}, KEYS),
        ({"keys_only": True}, KEYS),
        ({"count_only": True}, 0),
        ({"limit": 500}, 500),
        ({"sort_target": "MOD", "sort_order": "DESCEND"}, KEYS),
        ({"sort_target": "VALUE", "sort_order": "ASCEND", "limit": 10}, 10),
    ]:
        with cluster.survives(f"range {options}"):
            response = leader.range(**options)
            assert (len(response.kvs), response.count) == (length, KEYS)
    with cluster.survives("read-only txn"):
        compare = ALL | {"target": "VERSION", "version": 1}
        body = leader.call(
            "KV/Txn", compare=[compare], success=[{"request_range": ALL}]
        )
        assert len(body) > KEYS * VALUE_BYTES
    with cluster.survives("gateway range"):
        request = json.dumps({name: b64encode(ALL[name]).decode() for name in ALL})
        url = f"http://{cluster.endpoint}/v3/kv/range"
        with urllib.request.urlopen(url, request.encode(), PATIENCE_S) as page:
            assert page.read().count(b'"key"') == KEYS
    for method in ("HashKV", "Hash", "Defragment"):
        with cluster.survives(method):
            leader.call(f"Maintenance/{method}")
    with cluster.survives("snapshot installation"):
        cluster.clients += cluster.start(cluster.late)
        assert "applied snapshot" in cluster.late.log
        assert cluster.clients[-1].range(**ALL, count_only=True).count == KEYS
    with cluster.survives("delete"):
        leader.call("KV/DeleteRange", **ALL)
    revision = leader.range().header.revision
    with cluster.survives("watch catch-up"):
        assert len(next(cluster.watch(start_revision=revision)).events) == KEYS
    with cluster.survives("compaction"):
        leader.call("KV/Compact", "CompactionRequest", revision=revision, physical=True)


def test_revoking_a_large_watched_lease_causes_no_election(cluster):
    cluster.clients[0].grant(3600, LARGE)
    cluster.fill(LARGE)
    with cluster.survives("keys of the lease"):
        cluster.leader.call("Lease/LeaseTimeToLive", ID=LARGE, keys=True)
    with cluster.survives("revocation"):
        stream = cluster.watch(prev_kv=True)
        cluster.leader.call("Lease/LeaseRevoke", ID=LARGE)
        events = next(stream).events
        assert (len(events), events[-1].prev_kv.key) == (KEYS, key(KEYS - 1))
