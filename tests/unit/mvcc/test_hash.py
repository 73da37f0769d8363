from contextlib import suppress

import pytest

from miniet.mvcc import CompactedError, FutureRevisionError, Store
from miniet.mvcc.hash import add_records
from miniet.releases import release_of
from tests.support.memory_backend import MemoryBackend
from tests.support.stores import (
    compact,
    delete,
    new_store,
    put,
    real_server_history,
)


def hash_of(store: Store, revision: int = 0) -> int:
    return store.hash_by_revision(revision).hash


def test_hashes_of_a_growing_history_match_etcd() -> None:
    store = new_store()
    hashes = [hash_of(store)]
    for key, value in [(b"a", b"1"), (b"b", b"2"), (b"a", b"3"), (b"b", None)]:
        if value is None:
            delete(store, key)
        else:
            put(store, key, value)
        hashes.append(hash_of(store))
    put(store, b"b", b"4")
    hashes.append(hash_of(store))
    assert hashes == [
        1084519789,
        2587454935,
        1827592406,
        2069675932,
        1125682900,
        1755817298,
    ]
    assert [hash_of(store, revision) for revision in range(1, 7)] == hashes


def test_hashes_before_and_after_compactions_match_etcd() -> None:
    store = new_store()
    put(store, b"a", b"b")
    delete(store, b"a")
    put(store, b"b", b"x")
    put(store, b"b", b"y")
    assert hash_of(store) == 3329272321
    assert hash_of(store, 3) == 2765545382
    compact(store, 3)
    assert hash_of(store) == 2004935383
    assert hash_of(store, 4) == 3966414695
    compact(store, 5)
    assert hash_of(store) == 3473285360
    delete(store, b"b")
    assert hash_of(store) == 3295600495


def test_hash_does_not_depend_on_compaction_progress() -> None:
    store = new_store()
    real_server_history(store)
    store.compact(10)
    hashes = {(hash_of(store), hash_of(store, 11))}
    while store.step_compaction(1):
        hashes.add((hash_of(store), hash_of(store, 11)))
    hashes.add((hash_of(store), hash_of(store, 11)))
    assert len(hashes) == 1


def test_hash_result_includes_the_hashed_revision_and_the_stores_revisions() -> None:
    store = new_store()
    real_server_history(store)
    compact(store, 5)
    answer = store.hash_by_revision(0)
    assert (answer.revision, answer.compact_revision) == (13, 5)
    answer = store.hash_by_revision(9)
    assert (answer.revision, answer.current_revision) == (9, 13)
    assert new_store().hash_by_revision(0).compact_revision == -1


def test_hash_rejects_compacted_and_future_revisions() -> None:
    store = new_store()
    real_server_history(store)
    compact(store, 5)
    for revision in (1, 4, 5):
        with pytest.raises(CompactedError):
            store.hash_by_revision(revision)
    with pytest.raises(FutureRevisionError):
        store.hash_by_revision(14)


def compacted_revisions_with_a_hash(store: Store) -> list[int]:
    found = []
    for revision in range(1, store.compact_revision + 1):
        with suppress(CompactedError):
            found.append(store.hash_by_revision(revision).revision)
    return found


@pytest.mark.parametrize(
    ("version", "running", "restarted"),
    [
        ("3.4.26", [], []),
        ("3.4.27", [5], [5]),
        ("3.5.4", [], []),
        ("3.5.5", [3, 5], []),
        ("3.5.9", [3, 5], []),
        ("3.5.10", [3, 5], [5]),
    ],
)
def test_patch_release_decides_which_compactions_have_a_hash(
    version: str, running: list[int], restarted: list[int]
) -> None:
    release, backend = release_of(version), MemoryBackend()
    store = new_store(backend, release=release)
    real_server_history(store)
    compact(store, 3)
    compact(store, 5)
    assert compacted_revisions_with_a_hash(store) == running
    backend.commit()
    store = new_store(backend.crashed(), release=release)
    assert compacted_revisions_with_a_hash(store) == restarted


def test_negative_revision_returns_the_hash_of_an_empty_store() -> None:
    store = new_store()
    real_server_history(store)
    assert hash_of(store, -5) == hash_of(new_store())
    compact(store, 5)
    assert hash_of(store, -5) == hash_of(new_store())


def test_hash_does_not_depend_on_the_size_of_the_steps():
    records = [(memoryview(b"%d" % n), memoryview(bytes(n))) for n in range(1000)]
    crc = 0
    for record in records:
        crc = add_records(crc, [record])
    assert add_records(0, records) == crc
