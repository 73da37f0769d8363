"""The parts of protobuf's wire format that the core and the file formats need.

The protobuf library keeps its messages in native memory, which tracemalloc cannot see.
So no component may keep such a message, and the core does not import the library.
This module encodes everything that is retained or stored in encoded form (`KeyValue`,
WAL records, raft entries). Requests and responses use `miniet.pb`. Tests check that
both produce the same bytes.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Final

VARINT: Final = 0
FIXED64: Final = 1
LENGTH_DELIMITED: Final = 2
FIXED32: Final = 5

NESTING_MAX: Final = 49
"""How deeply txns may nest. Python's protobuf cannot parse a deeper response."""
NESTED_TOO_DEEPLY: Final = f"txns are nested more than {NESTING_MAX} deep"

_UINT64_MASK: Final = (1 << 64) - 1
_LAST: Final = [bytes((value,)) for value in range(128)]
_CONTINUED: Final = [bytes((value | 128,)) for value in range(128)]


def varint(value: int) -> bytes:
    """Encode `value` as a varint; negative numbers as 64-bit two's complement."""
    if value < 128:
        if value >= 0:
            return _LAST[value]
        value &= _UINT64_MASK
    elif value < 16_384:
        return _CONTINUED[value & 127] + _LAST[value >> 7]
    # Revisions, indexes and ids count up, so the bits above the low seven often repeat:
    # `_upper` caches their encoding.
    return _CONTINUED[value & 127] + _upper(value >> 7)


def rare_varint(value: int) -> bytes:
    """Encode a non-negative varint without caching, for values such as checksums."""
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


_upper: Final = lru_cache(maxsize=256)(rare_varint)


def signed64(value: int) -> int:
    """Read an unsigned 64-bit varint value as a signed int64."""
    return value - (1 << 64) if value >> 63 else value


def read_varint(buffer: bytes | memoryview, position: int) -> tuple[int, int]:
    """Decode the varint at `position`.

    Returns:
        (value, position after the varint): value as an unsigned 64-bit number.
    Raises:
        ValueError: the buffer ends inside the varint, or it is longer than ten bytes.
    """
    try:
        value = buffer[position]
        position += 1
        if value < 128:
            return value, position
        value -= 128
        for shift in (7, 14, 21, 28, 35, 42, 49, 56, 63):
            byte = buffer[position]
            position += 1
            if byte < 128:
                return (value + (byte << shift)) & _UINT64_MASK, position
            value += (byte - 128) << shift
    except IndexError:
        raise ValueError(
            f"truncated protobuf: the buffer ends inside a varint at offset {position}"
        ) from None
    raise ValueError(
        f"invalid protobuf: varint longer than ten bytes at offset {position}"
    )


def fields(
    buffer: bytes | memoryview,
) -> Iterator[tuple[int, int | memoryview]]:
    """Yield the fields of an encoded message.

    Yields:
        (field number, value): an unsigned int for varint and fixed fields, a
        view into `buffer` for length-delimited fields.
    Raises:
        ValueError: the buffer is not a complete message.
    """
    view = memoryview(buffer)
    position, end = 0, len(view)
    while position < end:
        tag, position = read_varint(view, position)
        kind = tag & 7
        if tag < 8:
            raise ValueError(f"invalid protobuf: field number 0 at offset {position}")
        if kind == VARINT:
            value, position = read_varint(view, position)
            yield tag >> 3, value
            continue
        if kind == LENGTH_DELIMITED:
            length, position = read_varint(view, position)
        elif kind == FIXED64:
            length = 8
        elif kind == FIXED32:
            length = 4
        else:
            raise ValueError(
                f"invalid protobuf: unknown wire type {kind} at offset {position}"
            )
        if position + length > end:
            raise ValueError(
                f"truncated protobuf: the buffer ends inside field {tag >> 3}"
            )
        chunk = view[position : position + length]
        position += length
        yield (
            tag >> 3,
            chunk if kind == LENGTH_DELIMITED else int.from_bytes(chunk, "little"),
        )
