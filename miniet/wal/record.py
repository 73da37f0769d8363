"""Encodes and parses one WAL record: length field, protobuf, padding. No I/O.

    0        8                                   8-aligned
    | length | 08 type 10 crc [1a size data] | 00.. |
      bits 0..55  bytes of the record, without padding
      bits 56..63 0, or 128 + number of padding bytes

The running CRC covers only the data. The other bytes have exactly one valid encoding,
and `split_length` and `parse` reject all others. So damage to a type, length or padding
is detected as reliably as damage to the data.

Source: etcd v3.4.9 wal/encoder.go, wal/decoder.go, wal/walpb/record.proto.
"""

from enum import IntEnum
from typing import Final

from miniet.common.checksum import crc32c
from miniet.common.protowire import rare_varint, read_varint, varint

LENGTH_BYTES: Final = 8
"""Size of the field before each record; also the alignment of records."""

SECTOR_BYTES: Final = 512
"""A disk writes a sector of this size completely or not at all."""


class RecordType(IntEnum):
    """What the data of a record contains."""

    METADATA = 1
    ENTRY = 2
    STATE = 3
    CRC = 4
    SNAPSHOT = 5


_HEADS: Final = (b"", *(b"\x08%c\x10" % kind for kind in RecordType))  # by type
_PADDING: Final = tuple(bytes(count) for count in range(LENGTH_BYTES))
_TOP_BYTES: Final = (0, *((0x80 | count) << 56 for count in range(1, LENGTH_BYTES)))
_SIZE_MASK: Final = (1 << 56) - 1


def frame(kind: RecordType, crc: int, data: bytes | None) -> bytes:
    """Frame one record, ready to be written.

    Args: as for `frame_around`; `data` is None for a CRC record only.
    """
    before, after = frame_around(kind, crc, None if data is None else len(data))
    return b"".join((before, data or b"", after))


def frame_around(
    kind: RecordType, crc: int, data_size: int | None
) -> tuple[bytes, bytes]:
    """Return the bytes of a record before its data, and the padding after it.

    Args:
        kind: type of the record.
        crc: running CRC after the data; for a CRC record, the value it carries.
        data_size: bytes of the data; None for a CRC record only.
    """
    # Fast path for a CRC whose varint takes five bytes, as 15 of 16 do. This unrolled
    # code is a third faster than the loop in `rare_varint`.
    if crc >= 1 << 28:
        crc_bytes = bytes(
            (
                crc & 127 | 128,
                crc >> 7 & 127 | 128,
                crc >> 14 & 127 | 128,
                crc >> 21 & 127 | 128,
                crc >> 28,
            )
        )
    else:
        crc_bytes = rare_varint(crc)
    head = _HEADS[kind] + crc_bytes
    if data_size is not None:
        head += b"\x1a" + varint(data_size)
    size = len(head) + (data_size or 0)
    padding = -size & 7
    length = (size | _TOP_BYTES[padding]).to_bytes(LENGTH_BYTES, "little")
    return length + head, _PADDING[padding]


def split_length(field: int) -> tuple[int, int]:
    """Decode a nonzero length field.

    Returns:
        (record bytes, padding bytes).
    Raises:
        ValueError: `field` is not a valid length field.
    """
    size = field & _SIZE_MASK
    padding = -size & 7
    if field - size != _TOP_BYTES[padding]:
        raise ValueError(f"a WAL record has an invalid length field {field:#018x}")
    return size, padding


def parse(body: bytes, size: int) -> tuple[int, int, memoryview | None]:
    """Split one record into its fields.

    Args:
        body: the record and its padding.
        size: bytes of the record without padding.
    Returns:
        (type, crc, data): data is a view into `body`, None for a CRC record.
    Raises:
        ValueError: `body` is not a record as `frame` and etcd write it.
    """
    kind, crc, start, data_size = _parse_head(body)
    end = start + (data_size or 0)
    if end != size:
        raise ValueError(f"WAL record size {end} does not match frame size {size}")
    if body[size:] != _PADDING[len(body) - size]:
        raise ValueError("a WAL record has nonzero padding")
    return kind, crc, None if data_size is None else memoryview(body)[start:end]


def intact_size(body: bytes, running_crc: int) -> int | None:
    """Return the size of the record at the start of `body`; None if its CRC is wrong.

    The size comes from the record itself, not from its length field. So a damaged
    length field can be distinguished from a record that was not completely written.
    """
    try:
        _, crc, start, data_size = _parse_head(body)
    except ValueError:
        return None
    data = memoryview(body)[start : start + (data_size or 0)]
    if len(data) != (data_size or 0) or crc32c(data, running_crc) != crc:
        return None
    return start + len(data)


def has_blank_sector(body: bytes, offset: int) -> bool:
    """Return whether `body` has only zeros in any of the sectors that it spans.

    A write that was interrupted by a power failure leaves such sectors: they still hold
    the zeros of the preallocated file.

    Args:
        body: a record with its padding.
        offset: position of `body` in the file.
    """
    start = 0
    while start < len(body):
        end = start + SECTOR_BYTES - (offset + start) % SECTOR_BYTES
        if not any(body[start:end]):
            return True
        start = end
    return False


def _parse_head(record: bytes) -> tuple[int, int, int, int | None]:
    """Return (type, crc, start of the data, size of the data or None)."""
    if len(record) < 4 or record[0] != 0x08 or record[2] != 0x10:
        raise ValueError("malformed WAL record")
    kind = record[1]
    crc, position = read_varint(record, 3)
    if kind == RecordType.CRC:
        return kind, crc, position, None
    if not 0 < kind < len(_HEADS):
        raise ValueError(f"the WAL has an unknown record type {kind}")
    if position == len(record) or record[position] != 0x1A:
        raise ValueError(f"a WAL record of type {kind} has no data")
    data_size, position = read_varint(record, position + 1)
    return kind, crc, position, data_size
