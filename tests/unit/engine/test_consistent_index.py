import pytest

from miniet.common.schema import CONSISTENT_INDEX_KEY, META_BUCKET
from miniet.engine.consistent_index import ConsistentIndex
from miniet.errors import DataError
from miniet.raft import ConfState
from tests.support.memory_backend import MemoryBackend


def stored(backend: MemoryBackend) -> bytes | None:
    value = backend.crashed().batch_tx.get(META_BUCKET, CONSISTENT_INDEX_KEY)
    return None if value is None else bytes(value)


def test_index_is_saved_in_the_same_commit_as_the_applied_writes() -> None:
    backend = MemoryBackend()
    index = ConsistentIndex(backend, with_raft_state=False)
    index.value = 300
    backend.batch_tx.put(b"key", b"k", b"v")
    assert stored(backend) is None
    backend.commit()
    assert stored(backend) == (300).to_bytes(8, "big")


def test_index_is_written_only_when_changed() -> None:
    backend = MemoryBackend()
    index = ConsistentIndex(backend, with_raft_state=False)
    index.value = 3
    index.save()
    backend.commit()
    index.save()
    assert not backend.batch_tx.pending


def test_raft_state_is_written_as_etcd_writes_it() -> None:
    backend = MemoryBackend()
    index = ConsistentIndex(backend, with_raft_state=True)
    index.value, index.term, index.conf_state = 9, 2, ConfState((3, 5), (7,))
    backend.batch_tx.put(b"key", b"k", b"v")
    backend.commit()
    meta = backend.crashed().batch_tx
    assert meta.get(META_BUCKET, b"term") == bytes(7) + b"\2"
    state = meta.get(META_BUCKET, b"confState")
    assert state == b'{"voters":[3,5],"learners":[7],"auto_leave":false}'


def test_last_saved_consistent_index_is_restored_after_a_crash() -> None:
    backend = MemoryBackend()
    index = ConsistentIndex(backend, with_raft_state=False)
    index.value = 7
    index.save()
    backend.commit()
    index.value = 9
    restored = ConsistentIndex(backend.crashed(), with_raft_state=False)
    restored.restore()
    assert restored.value == 7


def test_empty_backend_restores_index_zero() -> None:
    index = ConsistentIndex(MemoryBackend(), with_raft_state=False)
    index.restore()
    assert index.value == 0


def test_index_of_the_wrong_length_raises_data_error() -> None:
    backend = MemoryBackend()
    index = ConsistentIndex(backend, with_raft_state=False)
    backend.batch_tx.put(META_BUCKET, CONSISTENT_INDEX_KEY, b"1234567")
    with pytest.raises(DataError, match="7 bytes"):
        index.restore()


@pytest.mark.parametrize(
    ("value", "said"), [(4, "before the raft snapshot at 5"), (9, "beyond the end")]
)
def test_check_log_rejects_an_index_outside_the_log(value: int, said: str) -> None:
    index = ConsistentIndex(MemoryBackend(), with_raft_state=False)
    index.value = value
    with pytest.raises(DataError, match=said):
        index.check_log(snapshot_index=5, last_index=8)


@pytest.mark.parametrize("value", [5, 6, 8])
def test_check_log_accepts_an_index_within_the_log(value: int) -> None:
    index = ConsistentIndex(MemoryBackend(), with_raft_state=False)
    index.value = value
    index.check_log(snapshot_index=5, last_index=8)
