"""The sizes of a log's entries, read without reading their data.

A running server may be writing the log. Nothing is locked, checked or changed, and
file pages that hold only entry data are not loaded into memory.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from miniet.common.protowire import read_varint
from miniet.raft.messages import EntryType
from miniet.wal.record import LENGTH_BYTES, RecordType, split_length
from miniet.wal.segment import list_segments, segments_from

_HEAD_BYTES: Final = 64
"""Maximum size of a record's frame and fields before the entry's data."""
_TYPE_TAG: Final = 0x08
_INDEX_TAG: Final = 0x18
_DATA_TAG: Final = 0x22


def entry_sizes(directory: str | os.PathLike[str], after: int) -> list[int]:
    """Return the data size, in bytes, of each entry after log index `after`.

    Raises:
        WalMissingError: the log begins after `after`, or a segment is missing.
        OSError: the log cannot be read.
    Cost: 5 to 10 us for an entry of any size.
    """
    sizes: list[int] = []
    for index, size, _ in entry_heads(directory, after, 0):
        # An entry replaces all earlier entries from its index on.
        del sizes[index - after - 1 :]
        sizes.append(size)
    return sizes


def entry_heads(
    directory: str | os.PathLike[str], after: int, data_bytes: int
) -> Iterator[tuple[int, int, bytes]]:
    """Yield (index, data size, first `data_bytes` of the data) in the order written.

    The data is empty for a membership change, which is not a request.
    It raises the same errors as `entry_sizes`. Consume the iterator, so that it closes
    its file.
    """
    path = Path(directory)
    for name in segments_from(list_segments(path), after, path):
        for entry in _entries(path / str(name), data_bytes):
            if entry[0] > after:
                yield entry


def _entries(path: Path, data_bytes: int) -> Iterator[tuple[int, int, bytes]]:
    wanted = _HEAD_BYTES + data_bytes
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        offset = 0
        while length := int.from_bytes(
            (head := os.pread(fd, wanted, offset))[:LENGTH_BYTES], "little"
        ):
            size, padding = split_length(length)
            if head[LENGTH_BYTES + 1] == RecordType.ENTRY:
                yield _entry(head, data_bytes)
            offset += LENGTH_BYTES + size + padding
    except ValueError, IndexError:
        return  # the server is still writing this record
    finally:
        os.close(fd)


def _entry(head: bytes, data_bytes: int) -> tuple[int, int, bytes]:
    """Read (index, data size, start of the data) from the beginning of a record.

    Raises:
        ValueError, IndexError: the record is not completely written yet.
    """
    _, position = read_varint(head, LENGTH_BYTES + 3)  # the CRC
    end, position = read_varint(head, position + 1)
    end += position
    index = 0
    while position < end:
        tag = head[position]
        value, position = read_varint(head, position + 1)
        if tag == _DATA_TAG:
            return index, value, head[position : position + min(value, data_bytes)]
        if tag == _INDEX_TAG:
            index = value
        elif tag == _TYPE_TAG and value != EntryType.NORMAL:
            data_bytes = 0
    return index, 0, b""
