"""The node commits in batches, and every reader of a size still sees all writes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import miniet
from miniet.common.schema import KEY_BUCKET
from miniet.common.units import KIB, MIB, parse_size


@pytest.fixture
def node():
    with miniet.ToyNode() as node:
        yield node


def committed_count(backend):
    with backend.read_tx() as tx:
        return len([*tx.keys(KEY_BUCKET, b"\0", b"\xff", 1000)])


@pytest.mark.parametrize(("value_bytes", "batch_count"), [(10, 100), (MIB, 8)])
def test_backend_commits_every_100_writes_or_8_mib(node, value_bytes, batch_count):
    before = node.backend.statistics().commit_count
    for _ in range(4 * batch_count):
        node.put("key", bytes(value_bytes))
        node.get("key")
    assert node.backend.statistics().commit_count - before in (4, 5)


@pytest.mark.parametrize(
    "read_size",
    [
        lambda backend: backend.size_bytes,
        lambda backend: backend.size_in_use_bytes,
        lambda backend: backend.statistics().size_bytes,
        lambda backend: backend.path.stat().st_size,
        lambda backend: parse_size(repr(backend).split(",")[0].split(" ", 1)[1]),
        lambda backend: committed_count(backend) * MIB,
    ],
)
def test_size_read_through_a_saved_backend_reference_includes_every_write(
    node, read_size
):
    backend = node.backend
    for count in 1, 2, 3:
        node.put("key", bytes(MIB))
        assert read_size(backend) // MIB == count


@pytest.mark.parametrize("call", [lambda n: n.advance(0), miniet.ToyNode.restart])
def test_advancing_the_clock_or_restarting_commits_the_backend(node, call):
    path = node.backend.path
    node.put("key", bytes(MIB))
    assert path.stat().st_size < MIB
    call(node)
    assert path.stat().st_size > MIB


def test_writes_after_a_compaction_reuse_its_pages(node):
    for _ in range(3):
        for _ in range(40):
            revision = node.put("key", bytes(100_000))
        node.compact(revision)
    assert node.backend.size_bytes < 1.2 * 40 * 100_000


def test_backend_size_read_from_another_thread_excludes_uncommitted_writes(node):
    node.put("key", bytes(MIB))
    with ThreadPoolExecutor() as pool:
        assert pool.submit(lambda: node.backend.size_bytes).result() < MIB
    assert node.backend.size_bytes > MIB


@pytest.mark.parametrize("lease_count", [1, 3])
@pytest.mark.parametrize("has_key", [False, True])
def test_granting_and_revoking_leases_keeps_the_file_small(node, lease_count, has_key):
    for _ in range(300):
        leases = [node.lease(5) for _ in range(lease_count)]
        if has_key:
            node.put("lock", lease=leases[0])
        for lease in leases:
            node.revoke(lease)
    assert node.backend.size_bytes < 128 * KIB


def test_revoking_the_last_lease_does_not_commit_a_large_file(node):
    """Frequent commits would make the whole file resident."""
    node.put("large", bytes(MIB))
    before = node.backend.statistics().commit_count
    for _ in range(100):
        node.revoke(node.lease(5))
    assert node.backend.statistics().commit_count - before <= 3
