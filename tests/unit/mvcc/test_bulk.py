"""Batches of records give the same results and errors as single records."""

from dataclasses import replace

import pytest

from miniet.common.schema import KEY_BUCKET
from miniet.mvcc import KeyValue
from miniet.mvcc.bulk import BarePairs, decode_columns
from miniet.mvcc.errors import StoreDamagedError
from miniet.mvcc.revision import revision_key
from miniet.pb import rpc_pb2
from tests.support.lease_stub import LeaseStub
from tests.support.memory_backend import MemoryBackend
from tests.support.small_steps import small_steps
from tests.support.stores import new_store

PAIRS = [
    KeyValue(b"a", 2, 300, 7, b"\x30\x00" * 100),
    KeyValue(b"k" * 200, 2**40, 2**40, 1, b"", -5),
    KeyValue(b"c", 3, 4, 2, b"v", 2**62),
    KeyValue(b"d", 3, 4, 2, bytes(20_000)),
]


def test_decode_columns_returns_one_item_per_key_value():
    columns = decode_columns([pair.encode() for pair in PAIRS])
    assert columns.keys == [pair.key for pair in PAIRS]
    assert columns.create_revisions == [2, 2**40, 3, 3]
    assert columns.mod_revisions == [300, 2**40, 4, 4]
    assert columns.versions == [7, 1, 2, 2]
    assert columns.leases == [0, -5, 2**62, 0]


def test_batched_keys_only_encoding_strips_only_the_values():
    bare, expected = BarePairs(), []
    for batch in (PAIRS[:1], PAIRS[1:]):
        bare.add([memoryview(pair.encode()) for pair in batch])
        expected += [replace(pair, value=b"").encode() for pair in batch]
        assert (list(bare), len(bare)) == (expected, len(expected))
    response = rpc_pb2.RangeResponse.FromString(b"".join(bare.chunks))
    assert [pair.SerializeToString() for pair in response.kvs] == expected


def restored(backend, step_items):
    """Return what a startup finds; steps of one item read records singly."""
    lessor = LeaseStub(1, 2)
    try:
        with small_steps(step_items):
            store = new_store(backend, lessor)
    except StoreDamagedError as error:
        return str(error)
    entries = [
        (each.key, each.generations(), lessor.lease_of(each.key))
        for each in store.index.entries()
    ]
    return entries, store.statistics()


@pytest.mark.parametrize("position", [0, 4, 8])
def test_restore_of_a_corrupt_record_has_the_same_result_with_or_without_batching(
    position,
):
    records = [
        KeyValue(b"k%d" % number, 2, 2 + number, 1, b"val", number % 2).encode()
        for number in range(9)
    ]
    for bit in range(8 * len(records[position])):
        damaged = bytearray(records[position])
        damaged[bit // 8] ^= 1 << bit % 8
        backend = MemoryBackend()
        for number, record in enumerate(records):
            value = bytes(damaged) if number == position else record
            backend.batch_tx.put(KEY_BUCKET, revision_key(2 + number, 0), value)
        assert restored(backend, 64) == restored(backend, 1), bit
