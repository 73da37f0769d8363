"""Rebuild the index and the key-to-lease map from the backend's records at startup.

This reads bucket `key` once, in revision order, in batches of one step. (etcd reads
chunks of 10,000 records and hands them to a second worker.)

Source: etcd v3.4.9 mvcc/kvstore.go (restore, restoreIntoIndex).
"""

from dataclasses import dataclass, field
from itertools import groupby
from operator import le
from typing import Final

from miniet.common.schema import (
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
)
from miniet.common.steps import Steps, step_bytes, step_items
from miniet.errors import InvariantError
from miniet.mvcc.bulk import decode_columns
from miniet.mvcc.errors import StoreDamagedError
from miniet.mvcc.kv import decode_key_value
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.revision import parse_put_keys, parse_revision_key
from miniet.mvcc.tree_index import TreeIndex

_BULK_COUNT_MIN: Final = 8
"""Minimum number of records to restore in bulk; fewer are faster one by one."""


@dataclass(slots=True)
class Restored:
    """The results of `restore_steps`, other than the index itself.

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
            a tombstone may have no earlier put. A compaction leaves such tombstones if
            it is interrupted, or if the index `keeps_deletes`.
    Raises:
        StoreDamagedError: a record cannot be decoded, or contradicts earlier records.
    """
    restored = Restored()
    last = b""
    keys: list[bytes] = []
    pairs: list[memoryview] = []
    left_count, left_bytes = step_items(), step_bytes()
    for view, pair in tx.range(KEY_BUCKET, b""):
        key = view.tobytes()
        if key <= last:
            # Reject an out-of-order record: a range scan finds it, but a lookup by key
            # would miss it.
            raise StoreDamagedError("the key-value record is out of order", key)
        last = key
        keys.append(key)
        pairs.append(pair)
        left_count -= 1
        left_bytes -= len(pair)
        if not left_count or left_bytes <= 0:
            _restore_batch(index, restored, keys, pairs, compact_revision)
            keys, pairs = [], []
            yield step_items()
            left_count, left_bytes = step_items(), step_bytes()
    _restore_batch(index, restored, keys, pairs, compact_revision)
    return restored


def _restore_batch(
    index: TreeIndex,
    restored: Restored,
    keys: list[bytes],
    pairs: list[memoryview],
    compact_revision: int,
) -> None:
    """Add consecutive puts in bulk; add deletions and unusual records one by one."""
    start = 0
    for _, run in groupby(map(len, keys)):
        end = start + len(list(run))
        run_keys, run_pairs, start = keys[start:end], pairs[start:end], end
        if len(run_keys) >= _BULK_COUNT_MIN and _restore_puts(
            index, restored, run_keys, run_pairs
        ):
            continue
        for key, pair in zip(run_keys, run_pairs, strict=True):
            try:
                restored.last_revision = _restore_record(
                    index, restored.lease_of_key, key, pair.tobytes(), compact_revision
                )
            except (ValueError, InvariantError) as error:
                raise StoreDamagedError(str(error), key) from error


def _restore_puts(
    index: TreeIndex, restored: Restored, keys: list[bytes], pairs: list[memoryview]
) -> bool:
    """Add records in bulk if all of them are ordinary, valid puts.

    The checks are those of `_restore_record`. If a record fails them, add nothing and
    return False.

    Args:
        keys: the backend keys of the records, all of the same length.
    """
    revisions = parse_put_keys(keys)
    puts = decode_columns(pairs) if revisions is not None else None
    if revisions is None or puts is None:
        return False
    mains, subs = revisions
    if not (
        puts.mod_revisions == mains
        and all(puts.keys)
        and min(puts.versions) >= 1
        and min(puts.create_revisions) >= 0
        and all(map(le, puts.create_revisions, mains))
    ):
        return False
    index.restore_all(puts, subs)
    restored.last_revision = mains[-1]
    leases = restored.lease_of_key
    if leases or any(puts.leases):
        for key, lease in zip(puts.keys, puts.leases, strict=True):
            if lease:
                leases[key] = lease
            else:
                leases.pop(key, None)
    return True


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
        # Accept the empty record that `etcdutl snapshot restore --bump-revision`
        # writes. etcd indexes the record under the empty key. No request can name that
        # key, so the record survives compactions and is part of HashKV.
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
