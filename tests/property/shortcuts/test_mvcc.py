"""The store's bulk and stepped paths, against the model."""

from itertools import product

from hypothesis import example, given
from hypothesis import strategies as st

from miniet.common.checksum import crc32c
from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import finish
from miniet.mvcc import KvHash
from miniet.mvcc.bulk import BarePairs
from miniet.mvcc.hash import _IN_PLACE_RECORDS_MAX, add_records
from miniet.mvcc.key_index import VERSION
from miniet.mvcc.packed import COPIED_BYTES_MAX, REVISION_BYTES
from miniet.mvcc.restore import _BULK_COUNT_MIN
from miniet.mvcc.revision import parse_revision_key
from miniet.mvcc.store import _HASHES_KEPT
from miniet.pb import rpc_pb2
from miniet.testing.api import Compact, DeleteRange, Put, Range, SortOrder, SortTarget
from tests.property.machines import effort
from tests.property.shortcuts.histories import (
    ALL_KEYS,
    HISTORIES,
    LEASE_IDS,
    History,
    around,
)
from tests.property.shortcuts.member import message, open_member, record
from tests.support.model_bridge import query

LONG_HISTORY = COPIED_BYTES_MAX // REVISION_BYTES + 2
"""A key with at least this many revisions stores them in a `bytearray`."""


def check_range(member, request):
    expected = member.model.range(request)
    messages = [message(pair) for pair in expected.pairs]
    result = member.store.read().range(query(request))
    assert list(map(bytes, result.kvs)) == [
        each.SerializeToString() for each in messages
    ], request
    assert (len(result.kvs), result.count, result.more, result.revision) == (
        len(messages),
        expected.count,
        expected.more,
        expected.revision,
    ), request
    # Compare the exact type: in the compiled build, `isinstance(x, BarePairs)` is true
    # for any sequence.
    if type(result.kvs) is BarePairs:  # the server sends the chunks as they are
        encoded = rpc_pb2.RangeResponse(kvs=messages).SerializeToString()
        assert b"".join(result.kvs.chunks) == encoded, request
    return result


@effort(5)
@given(HISTORIES)
@example(History(key_count=150))  # deletes enough keys for a bulk append
def test_writes_and_compactions_match_the_model(history):
    """Shortcuts:

    mvcc/txn (step size): range deletion in batches.
    mvcc/store (step size): a lease's keys are deleted in batches.
    lease/lease (step size): a lease's keys are sorted by merging.
    lease/lease (1 key): the set of keys is allocated and freed.
    mvcc/compaction (_KEYS_PER_ITEM steps): the index is compacted in several steps.
    mvcc/compaction (the batch limit): records are deleted in several batches.
    mvcc/tree_index (2 revisions): keys without history skip compaction.
    """
    with open_member(history) as member:
        for request in member.requests:
            if not isinstance(request, Compact):
                member.apply(request)
                continue
            member.check()
            before, old = member.retained(), member.store.statistics()
            member.apply(request)
            after, new = member.retained(), member.store.statistics()
            dropped = {
                key: len(before[key]) - len(after.get(key, ())) for key in before
            }
            deleted = new.compaction_deleted_total - old.compaction_deleted_total
            assert deleted == sum(dropped.values())
            assert new.index_revision_count == sum(map(len, after.values()))
        member.check()


@effort(4)
@given(HISTORIES)
@example(History(step_items=_BULK_COUNT_MIN - 1))
@example(History(step_items=_BULK_COUNT_MIN, large_bytes=200))
@example(History(seed=1))
@example(History(seed=2, release="3.4"))
def test_restored_store_matches_the_model(history):
    """Shortcuts:

    mvcc/restore (_BULK_COUNT_MIN): puts are decoded and indexed in bulk.
    mvcc/restore (step size): records are loaded in batches.
    mvcc/tree_index (at startup): all keys are sorted at the end.
    """

    def restart(bulk):
        member.restart(bulk=bulk)
        member.check()
        revisions = member.readable_revisions()
        for at in (revisions[0], *revisions[-2:]):
            check_range(member, Range(*ALL_KEYS, limit=3, revision=at))

    with open_member(history) as member:
        for request in member.requests:
            member.apply(request)
            if isinstance(request, Compact):
                restart(bulk=member.rng.random() < 0.5)
        restart(bulk=False)
        restart(bulk=True)


@effort(3)
@given(count=st.integers(2, 2 * LONG_HISTORY), kept=st.integers(0, LONG_HISTORY + 2))
@example(count=LONG_HISTORY - 1, kept=0)
@example(count=LONG_HISTORY, kept=1)
# Versions and revisions above 127 also need two-byte varints.
@example(count=130, kept=LONG_HISTORY + 1)
def test_key_with_many_revisions_matches_the_model(count, kept):
    """Shortcuts:

    mvcc/packed (COPIED_BYTES_MAX): revisions are appended in place.
    mvcc/packed (2 revisions): revisions are bisected.
    """
    puts = [Put(b"k", b"%d" % n, (0, *LEASE_IDS)[n % 4]) for n in range(count)]
    with open_member(History()) as member:
        member.apply(*puts)
        revisions = member.store.index.entry(b"k").revisions
        assert isinstance(revisions, bytearray) == (count >= LONG_HISTORY)
        first = max(member.model.revision - kept, 2)
        for requests in (
            [Compact(first)],
            [*puts[:LONG_HISTORY], DeleteRange(b"k"), puts[0]],
            [Compact(first + 1)],  # now within a closed generation
        ):
            member.apply(*requests)
            member.check()
            for at in member.readable_revisions():
                check_range(member, Range(*ALL_KEYS, revision=at))
                pair = member.model.pair(b"k", at)
                found = pair and (at, pair.sub, pair.create_revision, pair.version)
                assert member.store.index.get(b"k", at) == found


@effort(5)
@given(HISTORIES)
@example(History(step_items=2, release="3.7"))  # serves keys_only from the index
@example(History(step_items=8, large_bytes=20_000))  # steps end at their byte limit
def test_ranges_match_the_model(history):
    """Shortcuts:

    mvcc/tree_index (the limit, or the step size): a scan resumes, in either direction.
    mvcc/range_query (the limit): the scan ends early, and keys are counted separately.
    mvcc/range_query (step size): values are copied in batches.
    mvcc/range_query (step size): keys_only results stay encoded.
    mvcc/range_query (step size): sorted runs are truncated and merged.
    mvcc/txn (step size): a comparison reads in batches.
    mvcc/key_index (2 generations): generations are bisected.
    """
    with open_member(history) as member:
        member.apply_history()
        rng, revisions = member.rng, member.readable_revisions()
        # Most keys are live at the last revisions, so those reads take several steps.
        for key in rng.sample(history.keys, history.key_count * 7 // 8):
            value = rng.randbytes(rng.choice([1, 1, history.large_bytes]))
            member.apply(Put(key, value, rng.choice([0, *LEASE_IDS])))
        now = member.model.revision
        limits = [0, 0, 0, 1, history.key_count // 2, *around(history.step_items)]
        filters = [
            f"{a}_{b}_revision" for a in ("min", "max") for b in ("mod", "create")
        ]
        for order, target, keys_only in product(SortOrder, SortTarget, [False, True]):
            bound = {rng.choice(filters): rng.choice([0, 0, rng.randint(2, now)])}
            request = Range(
                *rng.choice([ALL_KEYS, history.some_range(rng)]),
                limit=rng.choice(limits),
                revision=rng.choice([0, now - 1, rng.choice(revisions)]),
                sort_order=order,
                sort_target=target,
                keys_only=keys_only,
                **bound,
            )
            check_range(member, request)
        check_range(member, Range(*ALL_KEYS))
        bare = check_range(member, Range(*ALL_KEYS, keys_only=True))
        if member.release.reads_values_for_keys:
            assert (type(bare.kvs) is BarePairs) == (bare.count > history.step_items)
        versions = finish(member.store.read().find_steps(*ALL_KEYS, VERSION))
        assert versions == [pair.version for pair in member.model.pairs(now)]


@effort(4)
@given(HISTORIES)
@example(History(step_items=4))  # the logs of created and deleted keys overflow
@example(History(seed=1, key_count=9, step_items=2))
@example(History(key_count=40))  # the logs do not overflow; narrow ranges are scanned
def test_key_counts_of_range_requests_match_the_model(history):
    """Shortcuts:

    mvcc/counting (_LOGGED_PER_ITEM): keys are counted from the logs of created and
        deleted keys, or by a scan.
    mvcc/key_log (step size or more): a full log drops its older half.
    """

    def check_counts(revisions):
        for at in revisions:
            bounds = history.some_range(member.rng)
            check_range(member, Range(*bounds, revision=at, count_only=True))

    def check_where_the_logs_begin():
        counter = member.store.index._counter
        first = max(
            counter._creations.complete_after, counter._deletions.complete_after
        )
        for at in around(first):
            if at in member.readable_revisions():
                check_range(member, Range(*ALL_KEYS, revision=at, count_only=True))

    with open_member(history) as member:
        for request in member.requests:
            member.apply(request)
            if not isinstance(request, Put):
                check_counts(member.readable_revisions()[-2:])
                check_where_the_logs_begin()
        check_counts(member.readable_revisions())


def plain_hash(member, revision, *, compacting=False):
    """Compute HashKV from the model, one record at a time."""
    compacted = member.model.compact_revision
    visible = {record(pair)[0] for pair in member.model.pairs(revision)}
    if compacting:  # a compaction also keeps the tombstones at its revision
        changes = member.model.changes()
        visible |= {record(each)[0] for each in changes if each.revision == revision}
    crc = crc32c(KEY_BUCKET)
    for key, value in member.expected_records():
        main, _, is_tombstone = parse_revision_key(key)
        is_kept = key in visible if visible else not is_tombstone
        if main <= revision and (main > compacted or is_kept):
            crc = crc32c(key + value, crc)
    return KvHash(crc, revision, compacted, member.model.revision)


@effort(3)
@given(HISTORIES)
@example(History(key_count=_IN_PLACE_RECORDS_MAX + 1))
# Reaches the byte limit of a compaction batch.
@example(History(step_items=1, large_bytes=9000))
def test_hashes_match_the_model(history):
    """Shortcuts:

    mvcc/hash (_IN_PLACE_RECORDS_MAX): records are joined before hashing.
    mvcc/records (step size): a scan of records resumes.
    mvcc/compaction (_HASH_SPEEDUP steps): a batch of large values is split.
    """
    with open_member(history) as member:
        hash_at = member.store.hash_by_revision
        for request in member.requests:
            if not isinstance(request, Compact):
                member.apply(request)
                continue
            assert hash_at(request.revision) == plain_hash(member, request.revision)
            expected = plain_hash(member, request.revision, compacting=True)
            member.apply(request)
            if member.release.keeps_compaction_hashes:
                assert hash_at(request.revision) == expected
        assert hash_at(0) == plain_hash(member, member.model.revision)


@effort(3)
@given(st.sampled_from(around(_IN_PLACE_RECORDS_MAX)))
def test_batched_record_hash_equals_crc_of_the_concatenation(count):
    records = [(memoryview(b"%d" % n), memoryview(bytes(n % 3))) for n in range(count)]
    joined = b"".join(map(b"".join, records))
    assert add_records(crc32c(b"before"), records) == crc32c(b"before" + joined)


@effort(3)
@given(st.sampled_from(around(_HASHES_KEPT)))
def test_hashes_of_the_last_compactions_are_kept(count):
    """Shortcuts:

    mvcc/store (_HASHES_KEPT): the oldest hash is dropped.
    """
    with open_member(History()) as member:
        member.apply(*[Put(b"k", b"v", LEASE_IDS[0]), DeleteRange(b"k")] * count)
        expected = []
        for revision in range(2, 2 + count):
            expected.insert(0, plain_hash(member, revision, compacting=True))
            member.apply(Compact(revision))
        kept = map(member.store.hash_by_revision, member.store.hashed_revisions)
        assert list(kept) == expected[:_HASHES_KEPT]
