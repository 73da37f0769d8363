"""HashKV: a checksum of the history up to a revision, equal to etcd's.

It is the CRC-32C of the bucket's name, then of key and value of each record in order.
Records that a running compaction will delete are left out, and so are deletions at the
compaction revision, which some releases keep. So two members with the same history have
the same hash, even if one of them is still compacting or runs another release. There is
one exception, also in etcd: if no key exists at the revision, no other record is left
out, and the hash changes while a compaction runs.

Source: etcd v3.4.9 mvcc/kvstore.go (HashByRev), mvcc/hash.go.
"""

from dataclasses import dataclass
from itertools import chain
from typing import Final

from miniet.common.checksum import crc32c
from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import Steps
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.records import Record, scan_records
from miniet.mvcc.revision import is_deletion_at, revision_key

EMPTY_HASH: Final = crc32c(KEY_BUCKET)
"""Hash of an empty history."""

_IN_PLACE_RECORDS_MAX: Final = 256
"""Batches of up to this many records are hashed one record at a time. A batch with more
records is concatenated first, which is faster for small records. Large records are
never concatenated, because a batch holds few of them. That matters because copying a 1
MiB value takes twice as long as hashing it."""


def add_records(crc: int, records: list[Record]) -> int:
    """Return the hash `crc`, extended with a batch of records."""
    if len(records) > _IN_PLACE_RECORDS_MAX:
        return crc32c(b"".join(chain.from_iterable(records)), crc)
    for key, value in records:
        crc = crc32c(value, crc32c(key, crc))
    return crc


@dataclass(frozen=True, slots=True)
class KvHash:
    """A hash, and the revisions that determine whether two hashes may be compared.

    hash: CRC-32C.
    revision: last main revision in the hash; never 0.
    compact_revision: the store's compact revision at the request, -1 for none. Compare
        only hashes with equal compact revisions.
    current_revision: the store's current revision at the request.
    """

    hash: int
    revision: int
    compact_revision: int
    current_revision: int


class HashJob:
    """A prepared HashKV computation; `steps` reads the records and hashes them.

    Memory: `keep`, about 100 bytes per key that exists at the revision.

    Args:
        keep: the backend keys of the puts that a read at the revision sees.
        known: the hash, if it was computed before; `steps` then reads nothing.
    """

    __slots__ = (
        "_keep",
        "_known",
        "compact_revision",
        "current_revision",
        "revision",
    )

    def __init__(
        self,
        keep: set[bytes],
        *,
        revision: int,
        compact_revision: int,
        current_revision: int,
        known: int | None = None,
    ) -> None:
        self._keep = keep
        self._known = known
        self.revision = revision
        self.compact_revision = compact_revision
        self.current_revision = current_revision

    def __repr__(self) -> str:
        return f"<HashJob revision={self.revision} keep={len(self._keep)}>"

    def steps(self, tx: ReadTx) -> Steps[int]:
        """Return the hash; yield after each batch of records."""
        if self._known is not None:
            return self._known
        crc = EMPTY_HASH
        start = revision_key(0, 0)
        end = revision_key(max(self.revision + 1, 0), 0)
        sieved_end = min(end, revision_key(self.compact_revision + 1, 0))
        for records, items in scan_records(tx, start, sieved_end):
            crc = add_records(crc, self._kept(records))
            yield items
        for records, items in scan_records(tx, sieved_end, end):
            crc = add_records(crc, records)
            yield items
        return crc

    def _kept(self, records: list[Record]) -> list[Record]:
        """Given records at or below the compact revision, return those to hash."""
        keep, compacted = self._keep, self.compact_revision
        if keep:
            return [each for each in records if each[0].tobytes() in keep]
        return [each for each in records if not is_deletion_at(compacted, each[0])]

    def result(self, hash: int) -> KvHash:
        """Return `hash` together with the revisions of this job."""
        return KvHash(hash, self.revision, self.compact_revision, self.current_revision)
