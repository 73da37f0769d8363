"""Encode revisions as keys of bucket `key`, and decode them.

    main, 8 bytes big-endian | `_` | sub, 8 bytes big-endian            17 bytes, a put
    main, 8 bytes big-endian | `_` | sub, 8 bytes big-endian | `t`      18, a deletion

main: number of the write transaction that made the change; the first is 2.
sub: position of the change in its transaction, from 0.

The keys sort in the order of the revisions.

Source: etcd v3.4.9 mvcc/revision.go, mvcc/kvstore.go.
"""

import struct
from itertools import chain
from typing import Final

_FORMAT: Final = struct.Struct(">qBq")
_SEPARATOR: Final = 0x5F
TOMBSTONE_MARK: Final = b"t"
_PUT_KEY_BYTES: Final = 17
_TOMBSTONE_KEY_BYTES: Final = 18

_pack: Final = _FORMAT.pack


def revision_key(main: int, sub: int) -> bytes:
    """Encode the backend key of a put; also used as the bound of a range.

    A `KeyIndex` stores its first revision as these bytes; etcd stores two integers.
    """
    return _pack(main, _SEPARATOR, sub)


def tombstone_key(main: int, sub: int) -> bytes:
    """Encode the backend key of a deletion."""
    return _pack(main, _SEPARATOR, sub) + TOMBSTONE_MARK


def is_deletion_at(main: int, key: bytes | memoryview) -> bool:
    """Return whether a backend key belongs to a deletion at main revision `main`."""
    return len(key) == _TOMBSTONE_KEY_BYTES and int.from_bytes(key[:8], "big") == main


def parse_revision_key(key: bytes | bytearray | memoryview) -> tuple[int, int, bool]:
    """Decode a backend key as (main, sub, whether it is a deletion).

    Raises:
        ValueError: `key` is not the key of a put or a deletion.
    """
    size = len(key)
    is_tombstone = size == _TOMBSTONE_KEY_BYTES and key[17:] == TOMBSTONE_MARK
    if not is_tombstone and size != _PUT_KEY_BYTES:
        raise ValueError(f"a database key has an invalid revision length: {size} bytes")
    main, separator, sub = _FORMAT.unpack_from(key)
    if separator != _SEPARATOR or main < 0 or sub < 0:
        raise ValueError("a database key has an invalid revision encoding")
    return main, sub, is_tombstone


def parse_put_keys(keys: list[bytes]) -> tuple[list[int], list[int]] | None:
    """Decode keys of equal length as (main revisions, sub revisions).

    Return None unless all of them are keys of puts.
    """
    if len(keys[0]) != _PUT_KEY_BYTES:
        return None
    numbers = list(chain.from_iterable(_FORMAT.iter_unpack(b"".join(keys))))
    if set(numbers[1::3]) != {_SEPARATOR} or min(numbers) < 0:
        return None
    return numbers[::3], numbers[2::3]
