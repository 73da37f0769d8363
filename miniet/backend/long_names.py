"""Converts user and role keys between bbolt's form and the one that fits LMDB."""

from collections.abc import Iterable
from typing import Final

from miniet.backend.read_tx import Reader
from miniet.common.protowire import fields
from miniet.common.schema import AUTH_ROLES_BUCKET, AUTH_USERS_BUCKET, is_shortened

NAME_BUCKETS: Final = (AUTH_USERS_BUCKET, AUTH_ROLES_BUCKET)
"""Buckets whose keys come from `schema.name_key`. They are small enough to sort."""


def etcd_pairs(
    reader: Reader, bucket: bytes
) -> Iterable[tuple[bytes | memoryview, memoryview]]:
    """Return views of a bucket's key-value pairs, with etcd's keys and key order."""
    pairs = reader.range(bucket, b"")
    if bucket not in NAME_BUCKETS:
        return pairs
    return sorted([(_full_name(bytes(key), value), value) for key, value in pairs])


def _full_name(key: bytes, record: memoryview) -> bytes:
    # The name is field 1 of both `authpb.User` and `authpb.Role`.
    return bytes(dict(fields(record))[1]) if is_shortened(key) else key
