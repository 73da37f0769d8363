"""The hash of all data in a backend, for comparing members."""

from typing import Final

from miniet.backend.long_names import etcd_pairs
from miniet.backend.read_tx import Reader
from miniet.common.checksum import crc32c
from miniet.common.schema import (
    BUCKETS,
    CONSISTENT_INDEX_KEY,
    META_BUCKET,
    STORAGE_VERSION_KEY,
    TERM_KEY,
)
from miniet.common.steps import Steps, cost

_OWN_KEYS: Final = (CONSISTENT_INDEX_KEY, TERM_KEY, STORAGE_VERSION_KEY)


def hash_buckets_steps(reader: Reader) -> Steps[int]:
    """Return the CRC-32C over every bucket: its name, then each key and value.

    Consistent index, term and storage version are left out: they may differ between
    members with equal data. Lengths and separators are not hashed.

    It yields after each record so that other work can run. Pass a `ReadTx`, which is
    not affected by writes between the steps.

    Source: etcd v3.4.9 mvcc/backend/backend.go, backend.Hash; mvcc/hash.go.
    """
    checksum = 0
    for bucket in BUCKETS:
        checksum = crc32c(bucket, checksum)
        for key, value in etcd_pairs(reader, bucket):
            if bucket == META_BUCKET and bytes(key) in _OWN_KEYS:
                continue
            checksum = crc32c(value, crc32c(key, checksum))
            yield cost(1, len(value))
    return checksum
