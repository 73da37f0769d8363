"""`PendingRecords`: records of the log that are framed and not yet written."""

from collections.abc import Sequence
from typing import Final

from miniet.common.checksum import crc32c
from miniet.raft.codec import encode_entry, encode_entry_head
from miniet.raft.messages import Entry
from miniet.wal.record import RecordType, frame, frame_around

_LARGE_BYTES: Final = 64 * 1024
"""An entry's data of this size or more goes to the file without being copied first."""


class PendingRecords:
    """Records in the order of the log, and the running CRC after them.

    size_bytes: sum of the records, with their frames.
    Memory: keeps the data of entries; large data without a copy.
    """

    __slots__ = ("_parts", "crc", "size_bytes")

    def __init__(self) -> None:
        self._parts: list[bytes] = []  # one part a record, three if its data is large
        self.size_bytes = 0
        self.crc = 0

    def add_crc(self) -> None:
        """Add the record that begins a segment: the CRC of all before it."""
        self._add(frame(RecordType.CRC, self.crc, None))

    def add(self, kind: RecordType, data: bytes) -> None:
        """Add a record."""
        self.crc = crc32c(data, self.crc)
        self._add(frame(kind, self.crc, data))

    def _add(self, framed: bytes) -> None:
        self._parts.append(framed)
        self.size_bytes += len(framed)

    def add_entries(self, entries: Sequence[Entry]) -> None:
        """Add a record for each entry. Cost: 2 us an entry."""
        crc, kind = self.crc, RecordType.ENTRY
        parts: list[bytes] = []
        for entry in entries:
            data = entry.data
            if len(data) < _LARGE_BYTES:  # a copy costs less than more parts
                encoded = encode_entry(entry)
                crc = crc32c(encoded, crc)
                before, after = frame_around(kind, crc, len(encoded))
                parts.append(before + encoded + after)
                continue
            head = encode_entry_head(entry)
            crc = crc32c(data, crc32c(head, crc))
            before, after = frame_around(kind, crc, len(head) + len(data))
            parts += (before + head, data, after)
        self.crc = crc
        self._parts += parts
        self.size_bytes += sum(map(len, parts))

    def chunks(self) -> list[bytes]:
        """Return all bytes in order: small parts joined, each large part as it is."""
        chunks: list[bytes] = []
        start, parts = 0, self._parts
        for position, part in enumerate(parts):
            if len(part) >= _LARGE_BYTES:
                chunks += (b"".join(parts[start:position]), part)
                start = position + 1
        chunks.append(b"".join(parts[start:]))
        return chunks

    def clear(self) -> None:
        """Forget the records, which are written now."""
        self._parts.clear()
        self.size_bytes = 0
