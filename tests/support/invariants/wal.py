"""Invariants of the WAL."""

from collections.abc import Iterator

from miniet.common.checksum import crc32c
from miniet.errors import InvariantError
from miniet.raft.codec import decode_entry, decode_hard_state
from miniet.raft.messages import HardState
from miniet.wal.contents import decode_wal_snapshot
from miniet.wal.reader import RecordReader
from miniet.wal.record import LENGTH_BYTES, RecordType, parse, split_length
from miniet.wal.wal import Wal
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_wal(wal: Wal) -> None:
    """Read the segments and pending records again, and compare the counts."""
    reader = RecordReader([segment.path for segment in wal._segments])
    on_disk = list(reader)
    _expect("tail offset", wal._offset, reader.offset)
    pending = b"".join(wal._pending.chunks())
    _expect("pending bytes", wal._pending.size_bytes, len(pending))
    crc, state = reader.crc, HardState()
    last_entry = last_index = max(wal._segments[0].name.first_index - 1, 0)
    added = list(_records(pending))
    for kind, data in on_disk + added:
        if kind == RecordType.ENTRY:
            last_entry = last_index = decode_entry(data).index
        elif kind == RecordType.SNAPSHOT:
            last_index = max(last_index, decode_wal_snapshot(data).index)
        elif kind == RecordType.STATE:
            state = decode_hard_state(data)
    for _, data in added:
        crc = crc32c(data, crc)
    _expect("running CRC", wal._pending.crc, crc)
    if not wal._is_commit_held_back:
        _expect("hard state", wal._hard_state, state)
    # `_last_index` may equal either the last entry's index or the highest index
    # including snapshots. The two differ if the log was opened at an earlier
    # snapshot, and also has a snapshot record beyond its last entry.
    if wal._last_index != last_entry:
        _expect("last index", wal._last_index, last_index)


def _expect(what: str, kept: object, found: object) -> None:
    if kept != found:
        raise InvariantError(
            f"the WAL's {what} is {kept} in memory, but {found} in its records"
        )


def _records(framed: bytes) -> Iterator[tuple[int, memoryview]]:
    """Yield (type, data) of each record that `frame` has made."""
    start = 0
    while start < len(framed):
        body = start + LENGTH_BYTES
        size, padding = split_length(int.from_bytes(framed[start:body], "little"))
        start = body + size + padding
        kind, _, data = parse(framed[body:start], size)
        yield kind, memoryview(b"") if data is None else data
