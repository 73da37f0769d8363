"""Invariants of the keyIndex and the store."""

from miniet.mvcc.key_index import KeyIndex
from miniet.mvcc.kv import KeyValue, encode_tombstone
from miniet.mvcc.packed import COPIED_BYTES_MAX
from miniet.mvcc.restore import read_marks
from miniet.mvcc.revision import parse_revision_key, revision_key
from miniet.mvcc.store import Store
from miniet.mvcc.tree_index import TreeIndex
from miniet.schema import KEY_BUCKET
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_key_index(entry: KeyIndex) -> None:
    """Verify the invariants."""
    flat: list[tuple[int, int]] = []
    for generation in entry.generations():
        pairs = generation.pairs()
        flat += pairs
        assert generation.dropped_count >= 0
        if pairs:
            assert generation.created_main <= pairs[0][0]
            assert generation.dropped_count or generation.created_main == (pairs[0][0])
        else:
            assert generation.created_main == generation.dropped_count == 0
    assert flat == sorted(set(flat)), f"revisions out of order: {flat}"
    assert entry.closed is None or entry.closed
    assert all(each.pairs() for each in entry.closed or ())
    if isinstance(entry.revisions, bytearray):
        assert len(entry.revisions) > COPIED_BYTES_MAX
    assert not entry.is_empty


@check_invariants.register
def _check_store(store: Store) -> None:
    """Verify that index, marks and backend agree; no write may be open."""
    store._refuse_inside_write()
    check_invariants(store.index)
    finished, scheduled = read_marks(store.batch_tx)
    assert finished == store.finished_compact_revision
    assert max(finished, scheduled) == store.compact_revision
    assert store.compact_revision <= store.current_revision
    if not any(job.is_inside_index for job in store._compactions):
        # Only a compaction removes revisions from the index.
        kept_count = store.index.compacted_revision_count
        assert kept_count <= store.index.revision_count
    waiting = [job.revision for job in store._compactions]
    assert waiting == sorted(set(waiting))
    assert store.compact_revision == (waiting[-1] if waiting else finished)
    _check_records(store, exactly=not waiting)


def _check_records(store, *, exactly: bool) -> None:
    """Verify that the backend has each revision of the index.

    Args:
        exactly: verify that it has no other puts either; they remain during a
            compaction.
    """
    expected = {}
    for entry in store.index.entries():
        for generation in entry.generations():
            for position, (main, sub) in enumerate(generation.pairs()):
                version = generation.dropped_count + position + 1
                expected[main, sub] = (entry, generation.created_main, version)
                assert main <= store.current_revision
    for key, value in store.batch_tx.range(KEY_BUCKET, revision_key(0, 0)):
        main, sub, is_tombstone = parse_revision_key(key)
        pair = KeyValue.decode(value)
        known = expected.pop((main, sub), None)
        if known is None:
            # Other releases leave a tombstone at the compaction revision.
            assert main <= store.compact_revision, f"{main}.{sub} is not known"
            assert is_tombstone or not exactly, f"{main}.{sub} was to be deleted"
            continue
        entry, created, version = known
        if is_tombstone:
            assert value == encode_tombstone(entry.key)
            continue
        assert bytes(value) == pair.encode()
        assert (pair.key, pair.create_revision, pair.mod_revision, pair.version) == (
            entry.key,
            created,
            main,
            version,
        )
    assert not expected, f"in the index, not stored: {sorted(expected)}"


@check_invariants.register
def _check_tree_index(index: TreeIndex) -> None:
    """Verify each entry and all counts."""
    entries = list(index._entries.items())
    assert list(index._keys) == sorted(index._entries)
    deleted = [key for key, entry in entries if not entry.revisions]
    assert list(index._counter._deleted_keys) == sorted(deleted)
    for key, entry in entries:
        assert entry.key == key
        check_invariants(entry)
        for generation in entry.generations():
            assert all(main <= index.newest_main for main, _ in generation.pairs())
    counted = (
        sum(bool(entry.revisions) for _, entry in entries),
        sum(entry.generation_count for _, entry in entries),
        sum(entry.revision_count for _, entry in entries),
        sum(len(key) for key, _ in entries),
    )
    kept = (
        index.live_count,
        index.generation_count,
        index.revision_count,
        index.key_bytes,
    )
    assert counted == kept, f"counted {counted}, kept {kept}"
