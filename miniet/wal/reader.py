"""Reads records from segments, checks their CRCs, and detects torn writes.

Only the end of the last segment may be torn, and only in a way that a power failure
causes: a sector is blank (`has_blank_sector`), or the file ends too soon. Every other
error is damage, even in these cases, where etcd would see a torn write or the end of
the log:

- a length field that is wrong although the record after it is intact;
- a length field of zero with more data after it in the same sector;
- a segment that does not begin with its CRC and metadata: both were synced before
  the segment got its final name.

Zeros followed by data in later sectors count as a torn write, so that `repair` keeps a
copy; etcd would overwrite that data silently. The module `beyond` then uses later
records to decide whether the log is in fact damaged.

Source: etcd v3.4.9 wal/decoder.go.
"""

import os
from collections.abc import Generator, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final

from miniet.common.checksum import crc32c
from miniet.wal.errors import REPLACE_MEMBER, TornWriteError, WalDamagedError
from miniet.wal.record import (
    LENGTH_BYTES,
    SECTOR_BYTES,
    RecordType,
    has_blank_sector,
    intact_size,
    parse,
    split_length,
)
from miniet.wal.segment import first_data_after

_BUFFER_BYTES: Final = 1 << 18
_FIRST_RECORDS: Final = (RecordType.CRC, RecordType.METADATA)


class RecordReader:
    """Reads the records of consecutive segments in a single pass.

    Keeps one buffer of 256 KiB while it reads.
    """

    __slots__ = ("_paths", "_segment_bytes", "crc", "offset", "path")

    def __init__(self, paths: Sequence[Path]) -> None:
        self._paths = paths
        # Length of the current file when it was opened.
        self._segment_bytes = 0
        # The segment being read, and the offset in it after its last good record.
        self.path = paths[0]
        self.offset = 0
        # Running CRC over the data of all records so far.
        self.crc = 0

    def __repr__(self) -> str:
        return f"<RecordReader of {len(self._paths)} files at {self.offset}>"

    def __iter__(self) -> Generator[tuple[int, memoryview]]:
        """Yield (type, data) of every record; a CRC record has empty data.

        Close the generator if you stop early. In the compiled build, dropping the
        generator leaves the file open.

        Raises:
            TornWriteError: the last write is incomplete; all records before it were
                yielded.
            WalDamagedError: the record at `offset` is damaged.
        """
        for path in self._paths:
            with open(path, "rb", buffering=_BUFFER_BYTES) as file:
                self.path, self.offset = path, 0
                self._segment_bytes = os.fstat(file.fileno()).st_size
                yield from self._segment(file)

    def has_grown(self) -> bool:
        """Return whether the record that could not be read is now complete.

        If so, it was not torn: a running server was still writing it.
        """
        with open(self.path, "rb") as file:
            file.seek(self.offset + LENGTH_BYTES)
            return intact_size(file.read(), self.crc) is not None

    def damaged(self, message: str) -> WalDamagedError:
        """Make the error for damage at, or just before, the current offset."""
        return WalDamagedError(
            message, path=str(self.path), offset=self.offset, remedy=REPLACE_MEMBER
        )

    def _segment(self, file: BinaryIO) -> Iterator[tuple[int, memoryview]]:
        for expected in _FIRST_RECORDS:
            record = self._next(file, at_start=True)
            if record is None or record[0] != expected:
                raise self.damaged("the WAL segment's header records are missing")
            yield record
        while (record := self._next(file)) is not None:
            if record[0] == RecordType.CRC:
                raise self.damaged(
                    "the WAL has an unexpected CRC record inside a segment"
                )
            yield record

    def _next(
        self, file: BinaryIO, at_start: bool = False
    ) -> tuple[int, memoryview] | None:
        """Read one record; None at the end of the segment's data."""
        head = file.read(LENGTH_BYTES)
        length = int.from_bytes(head, "little")
        if length == 0:
            if head:
                self._check_end(file.fileno(), at_start)
            return None
        if len(head) < LENGTH_BYTES:
            raise self._unreadable(
                "the WAL file ends inside a length field", True, at_start
            )
        try:
            size, padding = split_length(length)
        except ValueError as error:
            raise self.damaged(str(error)) from error
        room = self._segment_bytes - self.offset - LENGTH_BYTES
        body = file.read(min(size + padding, room))
        try:
            if len(body) < size + padding:
                raise ValueError("the last WAL record is truncated")
            kind, crc, data = parse(body, size)
            self._chain(kind, crc, data)
        except ValueError as error:
            self._check_length(file.fileno(), size)
            torn = len(body) < size + padding or has_blank_sector(
                body, self.offset + LENGTH_BYTES
            )
            raise self._unreadable(str(error), torn, at_start) from error
        self.offset += LENGTH_BYTES + size + padding
        return kind, memoryview(b"") if data is None else data

    def _chain(self, kind: int, crc: int, data: memoryview | None) -> None:
        """Add one record to the running CRC.

        Raises:
            ValueError: the record's CRC does not match.
        """
        if data is None:
            # Reading may begin at any segment, so the first CRC record is trusted.
            if self.crc not in (0, crc):
                raise ValueError(
                    "the WAL segment's initial CRC does not match the previous segment"
                )
            self.crc = crc
            return
        running = crc32c(data, self.crc)
        if running != crc:
            raise ValueError(f"CRC mismatch in a WAL record of type {kind}")
        self.crc = running

    def _check_length(self, fd: int, size: int) -> None:
        """Raise an error if the record is intact but its length field is wrong."""
        start = self.offset + LENGTH_BYTES
        rest = self._segment_bytes - start
        found = intact_size(os.pread(fd, rest, start), self.crc)
        if found not in (None, size):
            raise self.damaged(
                f"a WAL record's length field is {size}, but the record has {found} "
                "bytes"
            )

    def _check_end(self, fd: int, at_start: bool) -> None:
        """Raise an error if a length field of 0 is followed by more data."""
        sector_end = (self.offset // SECTOR_BYTES + 1) * SECTOR_BYTES
        sector = os.pread(fd, sector_end - self.offset, self.offset)
        if any(sector[:LENGTH_BYTES]):
            # The length field is no longer 0, so this is not damage: a running server
            # has just written a record here.
            return
        if any(sector):
            raise self.damaged(
                "a zero length field in the WAL is followed by data in the same sector"
            )
        beyond = first_data_after(fd, sector_end)
        if beyond is not None:
            message = (
                f"the WAL has unexpected data after zero padding, at offset {beyond}"
            )
            raise self._unreadable(message, True, at_start)

    def _unreadable(
        self, message: str, torn: bool, at_start: bool
    ) -> WalDamagedError | TornWriteError:
        """Make the error for a record that cannot be read."""
        if not torn or at_start or self.path != self._paths[-1]:
            return self.damaged(message)
        return TornWriteError(
            f"torn write: {message}",
            path=str(self.path),
            offset=self.offset,
            remedy="the next startup truncates the file here and keeps a copy",
        )
