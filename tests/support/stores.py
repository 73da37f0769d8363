"""Helpers for tests that need a whole `Store`."""

from collections.abc import Iterable

from miniet.common.schema import KEY_BUCKET
from miniet.mvcc import KeyValue, RangeQuery, Store
from miniet.mvcc.revision import parse_revision_key
from miniet.releases import Release, release_of
from tests.support.invariants import check_invariants
from tests.support.lease_stub import LeaseStub
from tests.support.memory_backend import MemoryBackend
from tests.support.settling import rounds


def everything(revision: int = 0) -> RangeQuery:
    return RangeQuery(b"\x00", b"\x00", revision=revision)


ETCD_3_4 = release_of("3.4")
"""The release that the model, and therefore most core tests, follow by default."""


ETCD_3_6 = release_of("3.6")
"""The release that miniet emulates by default."""


def new_store(
    backend: MemoryBackend | None = None,
    lessor: LeaseStub | None = None,
    release: Release = ETCD_3_4,
) -> Store:
    """Return a restored store whose reads return memoryviews, as in a server."""
    backend = MemoryBackend() if backend is None else backend
    lessor = LeaseStub() if lessor is None else lessor
    store = Store(backend, lessor, release, returns_views=True)
    store.restore()
    return store


def put(store: Store, key: bytes, value: bytes = b"v", lease: int = 0) -> int:
    with store.write() as txn:
        revision = txn.put(key, value, lease)
    check_invariants(store)
    return revision


def delete(store: Store, key: bytes, range_end: bytes = b"") -> int:
    with store.write() as txn:
        deleted, _ = txn.delete_range(key, range_end)
    check_invariants(store)
    return deleted


def finish_compactions(store: Store, batch_limit: int = 1000) -> None:
    check_invariants(store)
    for _ in rounds(lambda: store.step_compaction(batch_limit), "the compaction"):
        check_invariants(store)
    check_invariants(store)


def compact(store: Store, revision: int, batch_limit: int = 1000) -> None:
    store.compact(revision)
    finish_compactions(store, batch_limit)


def stored_revisions(store: Store) -> list[str]:
    """Return the revisions in the `key` bucket, such as `3`, `8.1` and `5t`.

    `t` marks a tombstone, and a sub revision of 0 is omitted.
    """
    names = []
    for key, _ in store.batch_tx.range(KEY_BUCKET, b""):
        main, sub, is_tombstone = parse_revision_key(key)
        names.append(f"{main}{f'.{sub}' if sub else ''}{'t' if is_tombstone else ''}")
    return names


def decoded(kvs: Iterable[bytes | memoryview]) -> list[KeyValue]:
    return [KeyValue.decode(kv) for kv in kvs]


def pairs(store: Store, query: RangeQuery | None = None) -> dict[bytes, bytes]:
    """Return the result of a range query as a dict from key to value."""
    return {
        kv.key: kv.value
        for kv in decoded(store.read().range(query or everything()).kvs)
    }


def real_server_history(store: Store) -> None:
    """Write a history for which a real server's compaction results are known.

    a@2 b@3 a@4 b-del@5 b@6 lk@7, one txn c@8.0 d@8.1 a-del@8.2, c@9 c-del@10 c@11
    d-del@12 e@13.
    """
    put(store, b"a")
    put(store, b"b")
    put(store, b"a")
    delete(store, b"b")
    put(store, b"b")
    put(store, b"lk")
    with store.write() as txn:
        txn.put(b"c", b"v")
        txn.put(b"d", b"v")
        txn.delete_range(b"a")
    put(store, b"c")
    delete(store, b"c")
    put(store, b"c")
    delete(store, b"d")
    put(store, b"e")
