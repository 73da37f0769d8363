"""Counts revisions as the index and the lessor would hold them after startup.

Records are read newest first. The first record of a key is its current value, and all
later records are its history. So it is enough to remember which keys were seen
(`KeySet`).
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from miniet.common.protowire import read_varint
from miniet.memory.array_bounds import TOMBSTONE, ArrayBounds
from miniet.memory.datadir.key_set import KeySet
from miniet.memory.datadir.visitor import Visitor
from miniet.memory.etcd_sizes import GENERATION_BYTES
from miniet.memory.go_sizes import go_of
from miniet.memory.prefixes import PrefixCounts, PrefixTally
from miniet.mvcc.revision import parse_revision_key
from miniet.releases import Release

_KEY_TAG: Final = 0x0A
_TOMBSTONE_KEY_BYTES: Final = 18
_MAIN_BYTES: Final = 8
_SUB: Final = slice(_MAIN_BYTES + 1, None)

_AFTER_KEY: Final = re.compile(
    rb"\x10(NUMBER)\x18NUMBER\x20(NUMBER)(?:\x2a(NUMBER))?".replace(
        b"NUMBER", rb"[\x80-\xff]*[\x00-\x7f]"
    )
)
"""Matches the fields of `mvccpb.KeyValue` after the key: `create_revision`,
`mod_revision`, `version`, and the size of the value."""
_LEASE_TAG: Final = 0x30
_KUBERNETES_KEY = b"compact_rev_key"
"""Marks a store as that of Kubernetes: kube-apiserver writes it at each compaction."""


@dataclass(slots=True)
class KeyCounts:
    """The key counts of a server after startup. The fields are as in `Counts`."""

    key_count: int = 0
    index_key_count: int = 0
    index_key_bytes: int = 0
    index_generation_count: int = 0
    index_revision_count: int = 0
    array_bytes_min: int = 0
    restarted_array_bytes_max: int = 0
    running_array_bytes_max: int = 0
    """These three bound `Counts.index_array_bytes`; see `ArrayBounds`."""
    newest_revision: int = 1
    keyed_lease_count: int = 0
    attached_key_count: int = 0
    attached_key_bytes: int = 0


class RevisionCounter:
    """Counts the records of the `key` bucket, which must be added newest first.

    Args:
        compacted: revision of the last finished compaction; -1 if there is none. A key
            that was deleted at or before this revision may have only its tombstone
            left.
        release: has the rule for whether startup adds such tombstones to the index.
        leases: IDs of the existing leases, 8 bytes each.
    """

    def __init__(
        self,
        compacted: int,
        *,
        release: Release,
        leases: KeySet,
        tally: PrefixTally | None,
        visitor: Visitor | None = None,
    ) -> None:
        self._visitor = visitor
        self.counts = KeyCounts()
        self._compacted = compacted
        self._keeps_deletes = release.keeps_deletes_at_compaction
        self._arrays = ArrayBounds(go_of(release.go), compacted)
        self._deleted_keys = KeySet()
        self._last_put_sub = b""
        self._is_kubernetes = False
        self._leases = leases
        self._tally = tally
        self._keys = KeySet()
        self._keyed_leases = KeySet()

    def add(self, revision: bytes, record: bytes) -> None:
        """Count one record.

        Raises:
            ValueError: `record` is not a valid record of a key.
        """
        if not record and len(revision) != _TOMBSTONE_KEY_BYTES:
            return  # written by `etcdutl snapshot restore --bump-revision`
        name, end = _read_name(record)
        if len(revision) == _TOMBSTONE_KEY_BYTES:
            is_last = self._add_deletion(revision, name)
            if self._visitor is not None:
                self._visitor.record(revision, record, name, is_last)
            return
        found = _AFTER_KEY.match(record, end)
        if found is None:
            raise ValueError("the database record is not a key-value pair")
        value_bytes = 0 if found[3] is None else read_varint(found[3], 0)[0]
        value_end = found.end() + value_bytes
        if value_end > len(record):
            raise ValueError("the key-value record is truncated inside its value")
        counts = self.counts
        counts.index_revision_count += 1
        is_newest = self._keys.add(name)
        if is_newest:
            if counts.newest_revision == 1:
                counts.newest_revision = _main(revision)
            counts.key_count += 1
            self._add_index_key(name)
        is_leased = is_newest and value_end < len(record)
        if is_leased:
            is_leased = self._attach(name, record, value_end)
        if self._visitor is not None:
            self._visitor.record(revision, record, name, is_newest)
        created, version = read_varint(found[1], 0)[0], read_varint(found[2], 0)[0]
        is_deleted = not is_newest and name in self._deleted_keys
        shares = self._arrays.of_put(created, _main(revision), version, is_deleted)
        self._last_put_sub = max(self._last_put_sub, revision[_SUB])
        row = self._add_arrays(name, shares, is_newest)
        if self._tally is None or row is None:
            return
        if is_newest:
            row.key_count += 1
            row.key_bytes += len(name)
            row.value_bytes += value_bytes
            row.leased_key_count += is_leased
            self._tally.note_value(name, value_bytes, version)
        else:
            self._tally.note_history(name, value_bytes)
            row.old_revision_count += 1
            row.old_revision_bytes += len(name) + value_bytes

    def _add_deletion(self, revision: bytes, name: bytes) -> bool | None:
        """Count a tombstone; return whether it is the key's newest record.

        Returns None for a compacted tombstone that startup leaves out of the index.
        """
        counts = self.counts
        main = _main(revision)
        if counts.newest_revision == 1:
            counts.newest_revision = main
        if main <= self._compacted and not self._keeps_deletes:
            return None
        counts.index_revision_count += 1
        counts.index_generation_count += 1
        is_newest = self._keys.add(name)
        if is_newest:
            self._add_index_key(name)
        self._deleted_keys.add(name)
        if row := self._add_arrays(name, TOMBSTONE, is_newest):
            row.deleted_key_count += is_newest
            row.deleted_key_bytes += is_newest * len(name)
            row.old_revision_count += 1
            row.old_revision_bytes += len(name)
        return is_newest

    def _add_arrays(
        self, name: bytes, shares: tuple[int, int, int], is_new_key: bool
    ) -> PrefixCounts | None:
        """Add a record's share of the keyIndex's arrays; return its prefix's row."""
        counts, first_bytes = self.counts, is_new_key * GENERATION_BYTES
        least, restarted, running = shares
        counts.array_bytes_min += first_bytes + least
        counts.restarted_array_bytes_max += first_bytes + restarted
        counts.running_array_bytes_max += first_bytes + running
        if self._tally is None:
            return None
        row = self._tally.row(name)
        row.index_array_bytes_min += first_bytes + least
        row.index_array_bytes_max += first_bytes + running
        return row

    def finish(self) -> KeyCounts:
        """Add what no single record shows, and return the counts."""
        txn_puts_max = int.from_bytes(self._last_put_sub, "big") + 1
        recreated_bytes = self._arrays.recreated_bytes_max(
            txn_puts_max, is_kubernetes=self._is_kubernetes
        )
        self.counts.running_array_bytes_max += recreated_bytes
        if self._tally is not None:
            self._tally.recreated_bytes_max = recreated_bytes
        return self.counts

    def _add_index_key(self, name: bytes) -> None:
        counts = self.counts
        self._is_kubernetes |= name == _KUBERNETES_KEY
        counts.index_key_count += 1
        counts.index_key_bytes += len(name)
        counts.index_generation_count += 1

    def _attach(self, name: bytes, record: bytes, position: int) -> bool:
        """Count a key with a lease; return False if the lease no longer exists."""
        if record[position] != _LEASE_TAG:
            raise ValueError("the key-value record has an unknown field")
        lease = read_varint(record, position + 1)[0].to_bytes(8, "big")
        if lease not in self._leases:
            return False
        counts = self.counts
        counts.keyed_lease_count += self._keyed_leases.add(lease)
        counts.attached_key_count += 1
        counts.attached_key_bytes += len(name)
        return True


def lease_set(ids: Iterable[bytes]) -> tuple[KeySet, int]:
    """Return a set of the lease ids, and their number."""
    leases = KeySet()
    return leases, sum(map(leases.add, ids))


def is_revision(key: bytes) -> bool:
    """Return whether `key` is an encoded revision, as used in the `key` bucket."""
    try:
        parse_revision_key(key)
    except ValueError:
        return False
    return True


def _read_name(record: bytes) -> tuple[bytes, int]:
    """Return the key of a record, and the position after it."""
    if len(record) < 3 or record[0] != _KEY_TAG:
        raise ValueError("the key-value record has no key")
    size, start = record[1], 2
    if size > 127:
        size, start = read_varint(record, 1)
    end = start + size
    if end > len(record):
        raise ValueError("the key-value record is truncated inside its key")
    return record[start:end], end


def _main(revision: bytes) -> int:
    return int.from_bytes(revision[:_MAIN_BYTES], "big")
