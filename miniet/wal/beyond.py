"""Detects whether a record that looks torn was in fact written completely.

A disk may write the sectors of one write in any order, so intact records after a torn
record prove nothing by themselves. An intact state record is evidence, because its
commit index is written only after the entries up to that index were synced. If the
commit index is higher than the last readable entry, the unreadable entries were once on
disk and may have been acknowledged. The log is then damaged, not torn.
"""

from collections.abc import Iterator
from pathlib import Path

from miniet.common.checksum import crc32c
from miniet.raft.codec import decode_hard_state
from miniet.wal.record import LENGTH_BYTES, RecordType, parse, split_length
from miniet.wal.segment import first_data_after

_Record = tuple[int, int, bytes, int]
"""Type, CRC, data, and the position of the next record."""


def commit_beyond(path: Path, offset: int) -> int:
    """Return the highest commit index recorded after byte `offset`; 0 if none.

    Cost: a few microseconds per record, plus 1 microsecond per 8 bytes of other data.
    """
    with open(path, "rb") as file:
        start = first_data_after(file.fileno(), offset)
        if start is None:
            return 0
        file.seek(start - start % LENGTH_BYTES)
        rest = file.read().rstrip(b"\0")
    rest += bytes(-len(rest) % LENGTH_BYTES)
    commit = 0
    for kind, data in _proven(rest):
        if kind == RecordType.STATE:
            try:
                commit = max(commit, decode_hard_state(data).commit)
            except ValueError:
                continue
    return commit


def _proven(rest: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield (type, data) of each record that the running CRC proves to be intact.

    A record's CRC can be checked only if the record just before it is readable.
    """
    before: int | None = None
    position = 0
    while position < len(rest):
        record = _record_at(rest, position)
        if record is None:
            before = None
            position += LENGTH_BYTES
            continue
        kind, crc, data, position = record
        if before is not None and crc32c(data, before) == crc:
            yield kind, data
        before = crc


def _record_at(rest: bytes, position: int) -> _Record | None:
    start = position + LENGTH_BYTES
    length = int.from_bytes(rest[position:start], "little")
    if length == 0:
        return None
    try:
        size, padding = split_length(length)
        end = start + size + padding
        if end > len(rest):
            return None
        kind, crc, data = parse(rest[start:end], size)
    except ValueError:
        return None
    return kind, crc, b"" if data is None else bytes(data), end
