"""Rebuild the index and the leases of keys from the backend's records at start-up.

This reads bucket `key` once, in revision order, one record at a time. (etcd reads
chunks of 10,000 records and hands them to a second worker.)

Source: etcd v3.4.9 mvcc/kvstore.go (restore, restoreIntoIndex).
"""

from dataclasses import dataclass, field

from miniet.errors import InvariantError
from miniet.mvcc.errors import StoreDamagedError
from miniet.mvcc.kv import KeyValue
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.revision import parse_revision_key
from miniet.mvcc.tree_index import TreeIndex
from miniet.schema import (
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
)


@dataclass(slots=True)
class Restored:
    """What `restore_index` found in the records, apart from the index.

    last_revision: main revision of the last record; 1 if there are no records.
    lease_of_key: lease id of each existing key that has a lease.
    """

    last_revision: int = 1
    lease_of_key: dict[bytes, int] = field(default_factory=dict)


def read_marks(tx: ReadTx) -> tuple[int, int]:
    """Return the revisions of the last finished and the last scheduled compaction.

    Each is -1 if there was none.

    Raises:
        StoreDamagedError: a stored value is not a revision.
    """
    return _read_mark(tx, FINISHED_COMPACT_KEY), _read_mark(tx, SCHEDULED_COMPACT_KEY)


def _read_mark(tx: ReadTx, mark: bytes) -> int:
    stored = tx.get(META_BUCKET, mark)
    if stored is None:
        return -1
    try:
        return parse_revision_key(stored)[0]
    except ValueError as error:
        raise StoreDamagedError(f"mark {mark.decode()}: {error}", mark) from error


def restore_index(tx: ReadTx, index: TreeIndex, compact_revision: int) -> Restored:
    """Fill an empty `index` from the records.

    Args:
        compact_revision: revision of the last accepted compaction. Up to this revision,
            keys may be deleted that were never put: a compaction leaves such
            deletions if it is interrupted, or if the index `keeps_deletes`.
    Raises:
        StoreDamagedError: a record cannot be decoded, or contradicts earlier records.
    """
    restored = Restored()
    last = b""
    for view, value in tx.range(KEY_BUCKET, b""):
        key = bytes(view)
        try:
            if key <= last:
                # Such a record can be read in a range, but not found by its key.
                raise ValueError("the record is out of order")
            last = key
            main, sub, is_tombstone = parse_revision_key(key)
            pair = KeyValue.decode(value)
            if (
                is_tombstone
                and main > compact_revision
                and index.entry(pair.key) is None
            ):
                raise ValueError("a key is deleted that was never put")
            if not len(value) and not is_tombstone and main <= compact_revision:
                # `etcdutl snapshot restore --bump-revision` writes an empty record.
                # etcd indexes it under the empty key, which no request can name. So it
                # survives compactions and is part of HashKV.
                pair = KeyValue(b"", main, main, 1)
            elif not pair.key:
                raise ValueError("the record has no key")
            _restore_record(index, restored, pair, main, sub, is_tombstone)
        except (ValueError, InvariantError) as error:
            raise StoreDamagedError(str(error), key) from error
        restored.last_revision = main
    return restored


def _restore_record(
    index: TreeIndex,
    restored: Restored,
    pair: KeyValue,
    main: int,
    sub: int,
    is_tombstone: bool,
) -> None:
    key, leases = pair.key, restored.lease_of_key
    if is_tombstone:
        if index.entry(key) is not None:
            index.tombstone(key, main, sub)
            leases.pop(key, None)
        elif index.keeps_deletes:
            index.restore_tombstone(key, main, sub)
        return
    if pair.mod_revision != main or pair.version < 1 or pair.create_revision > main:
        raise ValueError("the pair belongs to another revision")
    index.restore(
        key, main, sub, created_main=pair.create_revision, version=pair.version
    )
    if pair.lease:
        leases[key] = pair.lease
    else:
        leases.pop(key, None)
