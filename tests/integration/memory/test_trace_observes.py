"""A trace does not change the server, and each row shows only its own structure."""

import re
from contextlib import nullcontext
from itertools import islice

import pytest

import miniet
from miniet.client import SlowClient
from miniet.common.units import KIB, MIB
from miniet.pb import rpc_pb2

pytestmark = [pytest.mark.traced, pytest.mark.extended]

TXN_COUNT = 40


def fill(client, keys_per_txn, value_bytes):
    client.grant(6000, lease=1)
    for txn in range(TXN_COUNT):
        keys = (b"/k/%d/%d" % (txn, n) for n in range(keys_per_txn))
        client.put_together(((key, bytes(value_bytes)) for key in keys), lease=1)
    client.put("/k/last")


def ranged(**options):
    return lambda client: list(client.range("/k/", prefix=True, **options).kvs)


def watched(key, count):
    def call(client):
        with client.watch(key, prefix=True, start_revision=1) as events:
            return list(islice(events, count))

    return call


def hashed(client):
    request = rpc_pb2.HashKVRequest()
    return client.call("Maintenance/HashKV", request, rpc_pb2.HashKVResponse).hash


def deleted(client):
    request = rpc_pb2.DeleteRangeRequest(key=b"/k/1", range_end=b"/k/2", prev_kv=True)
    return [
        *client.call("KV/DeleteRange", request, rpc_pb2.DeleteRangeResponse).prev_kvs
    ]


CALLS = {
    "get": lambda client: client.get("/k/7/0"),
    "range": ranged(),
    "count": lambda client: client.range("/k/", prefix=True, count_only=True).count,
    "keys only": ranged(keys_only=True),
    "page of keys": ranged(keys_only=True, limit=10),
    "filtered": ranged(min_mod_revision=TXN_COUNT + 2),
    "newest": ranged(limit=1, sort_target="MOD", sort_order="DESCEND"),
    "by value": ranged(limit=1, sort_target="VALUE", sort_order="ASCEND"),
    "history": watched("/k/last", 1),
    "hash": hashed,
    "backup": lambda client: sum(len(each.blob) for each in client.snapshot()),
    "delete": deleted,
    "compaction": lambda client: client.compact(client.put("tick")),
    "defragmentation": lambda client: client.defragment(),
    "revocation": lambda client: client.revoke(1),
}


def effects(tracing):
    """Return each call's response, bytes read, entries and mapped growth."""
    found = {}
    with miniet.Server() as etcd:
        client = etcd.client()
        fill(client, 25, 15_000)
        for name, call in CALLS.items():
            client.defragment()  # no page of the new file is mapped
            before = etcd.capture().process.mapped_bytes
            with tracing(etcd):
                response = call(client)
            after = etcd.capture()
            exact = (
                response,
                after.counts.backend_read_bytes,
                after.counts.raft_last_index,
            )
            found[name] = exact, after.process.mapped_bytes - before
    return found


def test_calls_have_the_same_effects_with_and_without_a_trace(monkeypatch):
    monkeypatch.setattr("miniet.common.system._MADV_POPULATE_READ", -1)  # no preloading
    plain, traced = effects(nullcontext), effects(miniet.Server.trace_memory)
    assert plain["range"][1] > 10 * MIB
    assert [name for name in CALLS if plain[name][0] != traced[name][0]] == []
    for name in CALLS:
        assert traced[name][1] == pytest.approx(plain[name][1], abs=2.5 * MIB), name


def test_traced_index_and_lease_memory_does_not_depend_on_value_size():
    def maxima(value_bytes):
        with miniet.Server() as etcd, etcd.trace_memory() as trace:
            client = etcd.client()
            with SlowClient(etcd.endpoint) as slow, slow.watch("/k/", prefix=True):
                fill(client, 1, value_bytes)
                client.put_all([(b"/k/0/0", bytes(value_bytes))] * 8, in_flight=8)
            for call in (watched("/k/", TXN_COUNT + 9), *CALLS.values()):
                call(client)
        return [max(trace.timeline[row]) for row in ("keyIndex", "leases")]

    assert maxima(300_000) == pytest.approx(maxima(1), abs=16 * KIB)


@pytest.mark.parametrize("name", ["keys only", "filtered", "history"])
def test_estimate_of_the_bytes_that_etcd_loads_for_a_read_ignores_earlier_reads(name):
    with miniet.Server() as etcd:
        client = etcd.client()
        fill(client, 25, 10 * MIB // 1000)
        with etcd.trace_memory() as trace:
            for _ in range(5):
                client.range("/k/7/", prefix=True, keys_only=True)
            CALLS[name](client)
    noted_mib = float(re.search(r"load\s+about\s+([\d.]+)\s+MiB", str(trace))[1])
    assert noted_mib == pytest.approx(10, rel=0.15)


def test_tracer_bookkeeping_is_excluded_from_the_trace():
    with miniet.Server() as etcd:
        etcd.client().get("warm")
        with etcd.trace_memory() as trace:
            for n in range(570):
                etcd.client().get(f"/{n:0250}")
    assert trace.total_bytes < 24 * KIB


def test_trace_does_not_commit_the_backend_while_commits_are_paused():
    with miniet.Server() as etcd, etcd.hold("commit") as held:
        held.put("key", bytes(100_000))
        with etcd.trace_memory() as trace:
            trace.mark("applied")
        assert etcd.statistics().backend.uncommitted_bytes > 100_000


def test_trace_waits_for_a_follower_or_reports_its_lag():
    with miniet.Cluster() as cluster:
        client = cluster.leader.client()
        follower = next(m for m in cluster.members if m is not cluster.leader)
        with follower.trace_memory() as trace:
            client.revoke_all(client.grant_all(600, range(1, 601)))
        assert trace.after.counts.lease_count_max == 600
        assert trace.after.counts.lease_count == 0
        assert "caught up" not in str(trace)
        with follower.trace_memory() as trace:
            cluster.partition(follower)
        assert "At the end, the member had not caught up" in str(trace)
