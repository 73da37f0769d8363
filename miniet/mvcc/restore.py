"""Rebuild the index and the leases of keys from the backend's records at start-up.

This reads bucket `key` once, in revision order, one record at a time. (etcd reads
chunks of 10,000 records and hands them to a second worker.)

Source: etcd v3.4.9 mvcc/kvstore.go (restore, restoreIntoIndex).
"""

from dataclasses import dataclass, field

from miniet.errors import InvariantError
from miniet.mvcc.errors import StoreDamagedError
from miniet.mvcc.kv import decode_key_value
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.revision import parse_revision_key
from miniet.mvcc.tree_index import TreeIndex
from miniet.schema import (
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
)
from miniet.steps import Steps, step_bytes, step_items


@dataclass(slots=True)
class Restored:
    """What `restore_steps` found in the records, apart from the index.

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
        raise StoreDamagedError(
            f"cannot read the compaction mark {mark.decode()}: {error}", mark
        ) from error


def restore_steps(
    tx: ReadTx, index: TreeIndex, compact_revision: int
) -> Steps[Restored]:
    """Fill an empty `index` from the records.

    One cursor reads them all, because seeking could skip damaged records. So nothing
    may be written or committed between the steps.

    Args:
        compact_revision: revision of the last accepted compaction. Up to this revision,
            keys may be deleted that were never put: a compaction leaves such
            deletions if it is interrupted, or if the index `keeps_deletes`.
    Raises:
        StoreDamagedError: a record cannot be decoded, or contradicts earlier records.
    """
    leases: dict[bytes, int] = {}
    last, main = b"", 1
    count = size_bytes = 0
    count_max, bytes_max = step_items(), step_bytes()
    for view, value in tx.range(KEY_BUCKET, b""):
        key, pair = view.tobytes(), value.tobytes()
        try:
            if key <= last:
                # Such a record can be read in a range, but not found by its key.
                raise ValueError("the key-value record is out of order")
            main = _restore_record(index, leases, key, pair, compact_revision)
        except (ValueError, InvariantError) as error:
            raise StoreDamagedError(str(error), key) from error
        last = key
        count += 1
        size_bytes += len(pair)
        if count == count_max or size_bytes >= bytes_max:
            yield count_max
            count = size_bytes = 0
    return Restored(main, leases)


def _restore_record(
    index: TreeIndex,
    leases: dict[bytes, int],
    record_key: bytes,
    pair: bytes,
    compact_revision: int,
) -> int:
    """Add one record to `index` and `leases`; return its main revision."""
    main, sub, is_tombstone = parse_revision_key(record_key)
    key, created, modified, version, _, lease = decode_key_value(pair)
    if not pair and not is_tombstone and main <= compact_revision:
        # `etcdutl snapshot restore --bump-revision` writes an empty record.
        # etcd indexes it under the empty key, which no request can name. So it
        # survives compactions and is part of HashKV.
        created, modified, version = main, main, 1
    elif not key:
        raise ValueError("the key-value record has no key")
    if is_tombstone:
        if index.entry(key) is not None:
            index.tombstone(key, main, sub)
        elif main > compact_revision:
            raise ValueError(
                "the database has a tombstone for a key that was never created"
            )
        elif index.keeps_deletes:
            index.restore_tombstone(key, main, sub)
    elif modified != main or version < 1 or created > main:
        raise ValueError("the record is stored under the wrong revision")
    else:
        index.restore(key, main, sub, created_main=created, version=version)
    if lease and not is_tombstone:
        leases[key] = lease
    elif leases:
        leases.pop(key, None)
    return main
