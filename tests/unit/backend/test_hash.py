"""The hash over all buckets."""

import threading

from crc32c import crc32c

from miniet.backend import Backend
from miniet.backend.hash import hash_buckets_steps
from miniet.common.schema import (
    BUCKETS,
    CONSISTENT_INDEX_KEY,
    KEY_BUCKET,
    LEASE_BUCKET,
    META_BUCKET,
)
from miniet.common.steps import finish


def hash_of(backend: Backend) -> int:
    backend.commit()
    with backend.read_tx() as tx:
        return finish(hash_buckets_steps(tx))


def test_hash_of_an_empty_store_covers_the_bucket_names(backend: Backend) -> None:
    assert hash_of(backend) == crc32c(b"".join(BUCKETS))
    names = b"alarmauthauthRolesauthUsersclusterkeyleasemembersmembers_removedmeta"
    assert hash_of(backend) == crc32c(names)


def test_hash_covers_names_keys_and_values_in_order(backend: Backend) -> None:
    backend.batch_tx.put(KEY_BUCKET, b"b", b"2")
    backend.batch_tx.put(KEY_BUCKET, b"a", b"1")
    backend.batch_tx.put(META_BUCKET, b"z", b"3")
    assert hash_of(backend) == crc32c(
        b"alarmauthauthRolesauthUsersclusterkeya1b2leasemembersmembers_removedmetaz3"
    )
    assert backend.statistics().uncommitted_operation_count == 0


def test_hash_excludes_only_the_consistent_index(backend: Backend) -> None:
    before = hash_of(backend)
    backend.batch_tx.put(META_BUCKET, CONSISTENT_INDEX_KEY, bytes(8))
    assert hash_of(backend) == before
    backend.batch_tx.put(LEASE_BUCKET, CONSISTENT_INDEX_KEY, bytes(8))
    assert hash_of(backend) != before


def test_hash_of_a_read_tx_can_run_in_a_thread_during_writes(backend: Backend) -> None:
    for i in range(3000):
        backend.batch_tx.append(KEY_BUCKET, b"%06d" % i, bytes(300))
    expected = hash_of(backend)
    results: list[int] = []
    with backend.read_tx() as tx:
        thread = threading.Thread(
            target=lambda: results.append(finish(hash_buckets_steps(tx)))
        )
        thread.start()
        for i in range(50):
            backend.batch_tx.put(KEY_BUCKET, b"%06d" % i, b"")
            backend.commit()
        thread.join()
    assert results == [expected]
    assert hash_of(backend) != expected
