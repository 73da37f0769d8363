"""Invariants of the keyIndex and the store."""

from miniet.common.schema import KEY_BUCKET
from miniet.errors import InvariantError
from miniet.mvcc.key_index import KeyIndex
from miniet.mvcc.kv import KeyValue, encode_tombstone
from miniet.mvcc.packed import COPIED_BYTES_MAX
from miniet.mvcc.restore import read_marks
from miniet.mvcc.revision import parse_revision_key, revision_key
from miniet.mvcc.store import Store
from miniet.mvcc.tree_index import TreeIndex
from tests.support.invariants.dispatch import check_invariants
from tests.support.invariants.messages import check_count, difference, some


@check_invariants.register
def _check_key_index(entry: KeyIndex) -> None:
    _checked_revisions(entry, {})


def _checked_revisions(entry, found) -> None:
    """Verify an entry, and add (main, sub) -> (key, created, version) to `found`."""
    key, previous = entry.key, (-1, 0)
    for generation in entry.generations():
        pairs = generation.pairs()
        created, dropped = generation.created_main, generation.dropped_count
        first = pairs[0][0] if pairs else 0
        is_whole = dropped == 0 and created == first
        if not (is_whole or (dropped > 0 and pairs and created <= first)):
            raise InvariantError(
                f"a generation of key {key!r} was created at revision {created} and "
                f"has {dropped} compacted revisions, which contradicts its remaining "
                f"revisions [{some(pairs)}]"
            )
        for version, revision in enumerate(pairs, dropped + 1):
            if revision <= previous:
                raise InvariantError(
                    f"the revisions of key {key!r} are out of order: {revision} "
                    f"follows {previous}"
                )
            found[revision], previous = (key, created, version), revision
    if entry.closed is not None:
        if not entry.closed:
            raise InvariantError(f"key {key!r} keeps an empty list of generations")
        if not all(each.pairs() for each in entry.closed):
            raise InvariantError(f"key {key!r} keeps an empty closed generation")
    revisions = entry.revisions
    if isinstance(revisions, bytearray) and len(revisions) <= COPIED_BYTES_MAX:
        raise InvariantError(
            f"key {key!r} keeps {len(revisions)} bytes of revisions in a bytearray; up "
            f"to {COPIED_BYTES_MAX}, they must be bytes"
        )
    if entry.is_empty:
        raise InvariantError(f"key {key!r} has no revisions, but is still in the index")


@check_invariants.register
def _check_tree_index(index: TreeIndex) -> None:
    _checked_index(index)


def _checked_index(index):
    """Verify each entry and all counts.

    Return a map from each (main, sub) revision to (key, create revision, version).
    """
    entries, found = index._entries, {}
    keys = sorted(entries)
    deleted = [key for key in keys if not entries[key].revisions]
    for name, kept, expected in (
        ("keys", index._keys, keys),
        ("deleted keys", index._counter._deleted_keys, deleted),
    ):
        if list(kept) != expected:
            raise InvariantError(
                f"the index's sorted list of {name} {difference(kept, expected)}"
            )
    generation_count = revision_count = 0
    for key, entry in entries.items():
        if entry.key != key:
            raise InvariantError(f"key {key!r} maps to the entry of key {entry.key!r}")
        _checked_revisions(entry, found)
        generation_count += entry.generation_count
        revision_count += entry.revision_count
    _check_newest(found, index.newest_main, "the index's newest revision")
    check_count("live keys in the index", index.live_count, len(keys) - len(deleted))
    check_count("generations in the index", index.generation_count, generation_count)
    check_count("revisions in the index", index.revision_count, revision_count)
    check_count("key bytes in the index", index.key_bytes, sum(map(len, keys)))
    return found


def _check_newest(indexed, limit, name) -> None:
    if indexed and (newest := max(indexed))[0] > limit:
        raise InvariantError(
            f"key {indexed[newest][0]!r} has revision {newest[0]} in the index, but "
            f"{name} is {limit}"
        )


def check_key_logs(index: TreeIndex, revision: int) -> None:
    """Verify that the compaction at `revision` has trimmed both key logs."""
    counter = index._counter
    for name, log in (("created", counter._creations), ("deleted", counter._deletions)):
        if count := log.length_after(0) - log.length_after(revision):
            leaked = zip(log._keys[:count], log._revisions, strict=False)
            raise InvariantError(
                f"the key log of {name} keys leaks: after the compaction at revision "
                f"{revision}, it still has (key, revision) {some(leaked)}"
            )


@check_invariants.register
def _check_store(store: Store) -> None:
    """Verify that the index, the compaction marks and the backend agree.

    No write transaction may be open.
    """
    store._refuse_inside_write()
    index = store.index
    indexed = _checked_index(index)
    _check_newest(indexed, store.current_revision, "the store's revision")
    _check_marks(store)
    check_key_logs(index, store.finished_compact_revision)
    _check_records(store, indexed)


def _check_marks(store) -> None:
    finished, scheduled = read_marks(store.batch_tx)
    compacted = store.compact_revision
    if finished != store.finished_compact_revision:
        raise InvariantError(
            f"the last finished compaction is at revision {finished} in the backend, "
            f"but at {store.finished_compact_revision} in memory"
        )
    if max(finished, scheduled) != compacted:
        raise InvariantError(
            f"the compaction revision is {compacted} in memory, but the backend has "
            f"{scheduled} as scheduled and {finished} as finished"
        )
    if compacted > store.current_revision:
        raise InvariantError(
            f"the compaction revision, {compacted}, is beyond the store's revision, "
            f"{store.current_revision}"
        )
    waiting = [job.revision for job in store._compactions]
    if waiting != sorted(set(waiting)):
        raise InvariantError(f"the pending compactions do not ascend: {waiting}")
    if compacted != (waiting[-1] if waiting else finished):
        raise InvariantError(
            f"the compaction at revision {compacted} is neither the last pending one "
            f"({waiting}) nor the last finished one ({finished})"
        )


def _check_records(store, indexed) -> None:
    """Verify that the backend's records match `indexed`, which this call empties."""
    for name, value in store.batch_tx.range(KEY_BUCKET, revision_key(0, 0)):
        main, sub, is_tombstone = parse_revision_key(name)
        pair = KeyValue.decode(value)
        if (known := indexed.pop((main, sub), None)) is not None:
            problem = _mismatch(pair, value, main, is_tombstone, known)
        elif main > store.compact_revision:
            problem = "is missing from the index"
        elif is_tombstone or store._compactions:
            continue  # some releases keep a tombstone at the compaction revision
        else:
            problem = f"has survived the compaction at {store.compact_revision}"
        if problem:
            raise InvariantError(
                f"the backend's {'tombstone' if is_tombstone else 'put'} of key "
                f"{pair.key!r} at revision {main}.{sub} {problem}"
            )
    if indexed:
        lost = [(known[0], revision) for revision, known in sorted(indexed.items())]
        raise InvariantError(
            f"the backend lacks records of the index: (key, revision) {some(lost)}"
        )


def _mismatch(pair, value, main, is_tombstone, known) -> str | None:
    key, created, version = known
    encoded = encode_tombstone(key) if is_tombstone else pair.encode()
    if bytes(value) != encoded:
        return f"is encoded as {bytes(value)!r:.80} instead of {encoded!r:.80}"
    stored = pair.key, pair.create_revision, pair.mod_revision, pair.version
    if not is_tombstone and stored != (key, created, main, version):
        return (
            f"has (key, create_revision, mod_revision, version) {stored}, but the "
            f"index has {key, created, main, version}"
        )
    return None
