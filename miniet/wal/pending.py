"""`PendingRecords`: records of the log that are framed and not yet written."""

from collections.abc import Sequence
from typing import Final

from miniet.common.checksum import crc32c
from miniet.raft.codec import encode_entry, encode_entry_head
from miniet.raft.messages import Entry
from miniet.wal.record import RecordType, frame, frame_around

_LARGE_BYTES: Final = 64 * 1024
"""Entry data of this size or more is written to the file without being copied."""


class PendingRecords:
    """Framed records that wait to be written, in log order, and the running CRC.

    size_bytes: total size of the records, including their frames.

    Memory: retains the data of the entries. Large data is referenced, not copied.
    """

    __slots__ = ("_parts", "crc", "size_bytes")

    def __init__(self) -> None:
        # One item per record, or three if the record's data is large and so is not
        # copied.
        self._parts: list[bytes] = []
        self.size_bytes = 0
        self.crc = 0

    def add_crc(self) -> None:
        """Add the CRC record that begins a segment and carries the running CRC."""
        self._add(frame(RecordType.CRC, self.crc, None))

    def add(self, kind: RecordType, data: bytes) -> None:
        self.crc = crc32c(data, self.crc)
        self._add(frame(kind, self.crc, data))

    def _add(self, framed: bytes) -> None:
        self._parts.append(framed)
        self.size_bytes += len(framed)

    def add_entries(self, entries: Sequence[Entry]) -> None:
        """Add a record for each entry. Cost: 2 us per entry."""
        crc, kind = self.crc, RecordType.ENTRY
        parts: list[bytes] = []
        for entry in entries:
            data = entry.data
            # For small data, copying the record into one `bytes` is cheaper than
            # keeping its header, data and padding separate.
            if len(data) < _LARGE_BYTES:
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
        """Return all bytes in order, with consecutive small parts joined."""
        chunks: list[bytes] = []
        start, parts = 0, self._parts
        for position, part in enumerate(parts):
            if len(part) >= _LARGE_BYTES:
                chunks += (b"".join(parts[start:position]), part)
                start = position + 1
        chunks.append(b"".join(parts[start:]))
        return chunks

    def clear(self) -> None:
        """Discard the records after they have been written."""
        self._parts.clear()
        self.size_bytes = 0
