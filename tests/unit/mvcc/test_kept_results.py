"""A result that the caller keeps stays valid, whatever the store does next."""

import inspect

import pytest

import miniet
from miniet.backend import mapped_file, read_tx
from miniet.common.steps import finish
from miniet.mvcc import KeyValue, RangeQuery, Store, ports, records
from tests.support.lease_stub import LeaseStub
from tests.support.memory_backend import MemoryBackend
from tests.support.stores import ETCD_3_4, compact, put

QUERIES = {
    "get": RangeQuery(b"a"),
    "range": RangeQuery(b"a", b"z"),
    "filtered": RangeQuery(b"a", min_mod_revision=1),
}
READS = {
    "range": lambda txn, query: txn.range(query).kvs,
    "range_steps": lambda txn, query: finish(txn.range_steps(query)).kvs,
}


@pytest.fixture
def store():
    # This backend releases its views at the next write, where LMDB would crash.
    store = Store(MemoryBackend(), LeaseStub(), ETCD_3_4)
    store.restore()
    return store


@pytest.mark.parametrize("query", QUERIES)
@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("kind", ["read", "pin", "write"])
def test_read_result_stays_valid_after_overwrite_and_compaction(
    store, kind, read, query
):
    put(store, b"a", b"old")
    txn = getattr(store, kind)()
    kept = READS[read](txn, QUERIES[query])
    if kind == "write":
        txn.end()
    compact(store, put(store, b"a", b"new"))
    assert kept == [KeyValue(b"a", 2, 2, 1, b"old").encode()]


@pytest.mark.parametrize("put_count", [3, 40])  # a long history changes in place
def test_generations_read_from_the_key_index_are_unaffected_by_later_changes(
    store, put_count
):
    for _ in range(put_count):
        put(store, b"a")
    store.delete_keys([b"a"])
    for _ in range(put_count):
        put(store, b"a")
    kept = store.index.entry(b"a").generations()
    pairs = [each.pairs() for each in kept]
    put(store, b"a")
    compact(store, 3)
    assert [each.pairs() for each in kept] == pairs


@pytest.mark.patching
def test_server_copies_no_value_for_a_small_read(monkeypatch):
    monkeypatch.delattr("miniet.mvcc.range_query.RangeResult.own")
    monkeypatch.delattr("miniet.mvcc.range_query.RangeReader._copies")
    with miniet.Server() as etcd:
        client = etcd.client()
        client.put("a", "value")
        assert client.get("a") == client.range("", prefix=True).kvs[0].value == b"value"


@pytest.mark.traced  # compiled functions have no annotations
@pytest.mark.parametrize(
    "owner", [read_tx.Reader, mapped_file.Buckets, ports.ReadTx, records]
)
def test_methods_that_return_a_memoryview_say_so_in_their_docstring(owner):
    first_lines = {
        name: function.__doc__.splitlines()[0]
        for name, function in inspect.getmembers(owner, inspect.isfunction)
        if name[0] != "_" and "memoryview" in str(function.__annotations__["return"])
    }
    assert first_lines
    assert {n: line for n, line in first_lines.items() if "view" not in line} == {}
