"""The backend's bulk writes, batched reads and file formats, against plain lists."""

from contextlib import closing
from itertools import accumulate

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.backend import (
    Backend,
    BoltSnapshot,
    import_bolt_file,
    open_tree_file,
)
from miniet.backend.batch_tx import _BULK_COUNT, _KEPT_BYTES_MAX
from miniet.backend.bolt import BLOB_SIZE_BYTES
from miniet.backend.bolt_import import _BATCH_BYTES
from miniet.backend.committer import _EARLY_BYTES, _LARGE_BYTES
from miniet.backend.hash import hash_buckets_steps
from miniet.common.checksum import crc32c
from miniet.common.schema import (
    AUTH_ROLES_BUCKET,
    AUTH_USERS_BUCKET,
    BUCKETS,
    KEY_BUCKET,
    KEY_BYTES_MAX,
    name_key,
)
from miniet.common.steps import finish
from miniet.errors import InvariantError
from miniet.pb import auth_pb2
from tests.property.machines import effort
from tests.property.shortcuts.histories import HISTORIES, History, around
from tests.property.shortcuts.member import copied, open_backend, open_member
from tests.support.bolt_reader import BoltFile
from tests.support.invariants import check_invariants

KEY_BYTES = 8


def numbered(start, count, size):
    """Return distinct records in key order. Key and value total `size` bytes."""
    keys = [b"%08d" % number for number in range(start, start + count)]
    return [(key, key.ljust(size - KEY_BYTES)) for key in keys]


def contents(backend):
    return {bucket: copied(backend.batch_tx.range(bucket, b"")) for bucket in BUCKETS}


@effort(6)
@given(
    counts=st.lists(st.sampled_from([1, 0, *around(_BULK_COUNT), 200]), max_size=4),
    size=st.sampled_from([16, 3000]),
    is_committing=st.booleans(),
)
@example(counts=[2, _BULK_COUNT, 1], size=16, is_committing=True)
@example(counts=[15, 1, 1], size=_KEPT_BYTES_MAX // 16, is_committing=True)
def test_appended_records_are_read_back_in_order_after_reopening(
    counts, size, is_committing
):
    """Shortcuts:

    backend/batch_tx (_BULK_COUNT): all records are appended in one LMDB call.
    backend/batch_tx (_KEPT_BYTES_MAX): appends are buffered, or wait for a commit.
    """
    with open_backend() as backend:
        tx, expected = backend.batch_tx, numbered(0, 1, size)
        if is_committing:
            backend.commit_in_background()
        tx.append_all(KEY_BUCKET, expected)
        assert backend.step_commit(0.0)
        for count in counts:
            records = numbered(len(expected), count, size)
            tx.append_all(KEY_BUCKET, records)
            expected += records
            total, statistics = len(expected) - 1, backend.statistics()
            assert statistics.uncommitted_operation_count == total
            assert statistics.uncommitted_bytes == total * size
            # A background commit is counted only after an append has had to wait for
            # it.
            is_committing &= count < _BULK_COUNT and total * size <= _KEPT_BYTES_MAX
            assert statistics.commit_count == (0 if is_committing else 1)
        tx.delete(KEY_BUCKET, expected.pop()[0])
        backend.close()
        backend.open()
        assert copied(tx.range(KEY_BUCKET, b"")) == expected


@effort(3)
@given(st.sampled_from(around(_BULK_COUNT)))
def test_appends_out_of_order_are_rejected(count):
    with open_backend() as backend:
        backend.batch_tx.append_all(KEY_BUCKET, numbered(0, 1, 16))
        with pytest.raises(InvariantError, match="out of order"):
            backend.batch_tx.append_all(KEY_BUCKET, numbered(0, count, 16))


@effort(3)
@given(HISTORIES)
def test_store_matches_the_model_when_commits_run_in_the_background(history):
    with open_member(history) as member:
        member.backend.commit_in_background()
        for now_s, request in enumerate(member.requests):
            if member.rng.random() < 0.2:
                member.backend.wait_committed()
                member.backend.step_commit(now_s)
            member.apply(request)
        member.check()


@effort(3)
@given(count=st.sampled_from(around(50)), size=st.just(16), in_background=st.booleans())
@example(count=50, size=16, in_background=False)
@example(count=2, size=_LARGE_BYTES - 1, in_background=True)
@example(count=2, size=_LARGE_BYTES, in_background=True)
@example(count=2, size=_LARGE_BYTES, in_background=False)
@example(count=31, size=_EARLY_BYTES // 32, in_background=True)
@example(count=32, size=_EARLY_BYTES // 32, in_background=True)
def test_early_commit_stores_all_writes(count, size, in_background):
    """Shortcuts:

    backend/backend (the batch limit): early commit of many writes.
    backend/committer (_LARGE_BYTES): early commit of large values.
    backend/committer (_EARLY_BYTES): early commit of a large batch.
    """
    is_large = size >= _LARGE_BYTES or count * size >= _EARLY_BYTES
    is_due = count >= 50 or (in_background and is_large)
    with open_backend(batch_limit=50) as backend:
        if in_background:
            backend.commit_in_background()
        backend.step_commit(0.0)  # starts the timer, which never fires
        records = numbered(0, count, size)
        backend.batch_tx.append_all(KEY_BUCKET, records)
        assert backend.step_commit(0.0) == is_due
        backend.close(commit=False)
        backend.open()
        assert contents(backend)[KEY_BUCKET] == (records if is_due else [])


@effort(3)
@given(HISTORIES)
def test_limited_reads_return_a_prefix_of_the_range(history):
    """Shortcuts:

    backend/read_tx (the caller's limits): batch and get_all stop early.
    """
    with open_member(history) as member:
        member.apply_history()
        rng, tx = member.rng, member.backend.batch_tx
        records = member.expected_records()
        for _ in range(30):
            first, last = sorted(rng.sample(range(len(records)), 2))
            limit = rng.choice([1, 5, last - first, 1000])
            wanted = records[first:last][:limit]
            totals = list(accumulate(len(value) for _, value in wanted))
            bytes_max = rng.choice([*around(rng.choice(totals)), 1 << 30])
            expected = wanted[: 1 + sum(total < bytes_max for total in totals)]
            start, end, before = records[first][0], records[last][0], tx.read_bytes

            found, size = tx.batch(KEY_BUCKET, start, end, limit, bytes_max)
            assert (copied(found), size) == (expected, totals[len(expected) - 1])
            values = tx.get_all(KEY_BUCKET, [key for key, _ in wanted], bytes_max)
            assert list(map(bytes, values)) == [value for _, value in expected]
            assert tx.read_bytes - before == 2 * size


def read_pages(path):
    """Return the contents of a file of either format, read without LMDB."""
    with closing(open_tree_file(path)) as file:
        found = {bucket: list(file.pairs(bucket))[::-1] for bucket in BUCKETS}
        assert file.damages == []
        return found, file.in_use_bytes


def check_lmdb_file(backend, expected):
    check_invariants(backend)
    assert contents(backend) == expected
    assert read_pages(backend.path) == (expected, backend.size_in_use_bytes)
    for bucket, records in expected.items():
        extents = backend.extents(bucket)
        for key, value in records:
            assert extents.read(*extents.find(key)) == value
        assert extents.find(b"missing") is None


def check_snapshot(backend, expected):
    """Check the export to bbolt, its hash and its import; return the file's bytes."""
    with backend.read_tx() as tx:
        snapshot = BoltSnapshot(tx)
        blobs = list(snapshot)
        parts = [name + b"".join(map(b"".join, expected[name])) for name in BUCKETS]
        assert finish(hash_buckets_steps(tx)) == crc32c(b"".join(parts))
    assert {len(blob) for blob in blobs[:-1]} <= {BLOB_SIZE_BYTES}
    data, path = b"".join(blobs), backend.path.with_name("snapshot")
    assert path.write_bytes(data) == snapshot.size_bytes
    assert read_pages(path) == (expected, snapshot.size_bytes)
    import_bolt_file(path, {}, sync=False)
    with closing(Backend(path, quota_bytes=1 << 26, durable=False)) as imported:
        imported.open()
        assert contents(imported) == contents(backend)
    return data


@effort(3)
@given(HISTORIES)
@example(History(step_items=8, large_bytes=70_000))  # sizes beyond 16 bits
def test_snapshot_and_defragmentation_preserve_all_records(history):
    """Shortcuts:

    backend/defragment (step size): the copy takes several transactions.
    backend/lmdb_pages (half a page; 64 KiB): a value uses overflow pages; its size
        spans two fields.
    backend/extents (half a page; 64 KiB): such a value is located in the file.
    backend/pages (half a page; a page): overflow and branch pages are checked.
    backend/bolt (BLOB_SIZE_BYTES): pages are split across blobs.
    """
    with open_member(history) as member:
        member.apply_history()
        backend = member.backend
        backend.commit()
        expected = contents(backend) | {KEY_BUCKET: member.expected_records()}
        check_lmdb_file(backend, expected)
        assert BoltFile(check_snapshot(backend, expected)).buckets == expected
        backend.defragment()
        check_lmdb_file(backend, expected)


# The headers of a bbolt page with one record take 32 bytes.
@effort(3)
@given(count=st.integers(1, 20), size=st.sampled_from(around(2 * 4096 - 32)))
@example(count=3, size=4096 - 32)
@example(count=3, size=4096 - 31)
@example(count=230, size=2100)  # two levels of branch pages
@example(count=6, size=_BATCH_BYTES // 4)  # an import in two batches
def test_defragmentation_and_snapshots_preserve_records_at_page_boundaries(count, size):
    """Shortcuts:

    backend/bolt (_LEAF_FILL_BYTES): a new leaf page begins.
    backend/bolt (_BRANCH_FILL_BYTES): a new branch page or tree level begins.
    backend/bolt (PAGE_SIZE_BYTES): overflow pages are written without joining their
        parts.
    backend/bolt_pages (a page): overflow pages are read.
    backend/bolt_import (_BATCH_BYTES): the import takes several transactions.
    """
    records = numbered(0, count, size)
    expected = {bucket: [] for bucket in BUCKETS} | {KEY_BUCKET: records}
    with open_backend() as backend:
        backend.batch_tx.append_all(KEY_BUCKET, records)
        backend.defragment()
        check_lmdb_file(backend, expected)
        assert BoltFile(check_snapshot(backend, expected)).buckets == expected


@effort(3)
@given(st.lists(st.sampled_from([9, *around(KEY_BYTES_MAX), 5000]), max_size=12))
@example([*around(KEY_BYTES_MAX), 5000] * 12)  # branch pages that overflow
def test_snapshot_exports_long_user_and_role_names_like_short_ones(lengths):
    """Shortcuts:

    backend/long_names (512 bytes): a name is stored under its hash.
    """
    # The names differ only in their last bytes, which a truncated key would lose.
    names = [(b"%d" % n).rjust(length, b"n") for n, length in enumerate(lengths)]
    expected = {bucket: [] for bucket in BUCKETS}
    kinds = {AUTH_USERS_BUCKET: auth_pb2.User, AUTH_ROLES_BUCKET: auth_pb2.Role}
    with open_backend() as backend:
        for bucket, kind in kinds.items():
            for name in sorted(names):
                value = kind(name=name).SerializeToString()
                backend.batch_tx.put(bucket, name_key(name), value)
                expected[bucket].append((name, value))
        backend.commit()
        check_lmdb_file(backend, contents(backend))
        check_snapshot(backend, expected)
