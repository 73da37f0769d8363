"""Byte streams that can be peeked at, and the limits on what archives expand to."""

import io
from collections.abc import Callable
from dataclasses import dataclass
from typing import IO, Any

from miniet.diagnosis.evidence.errors import LimitError

HEAD_BYTES = 68 << 10
INPUT_BYTES_MAX = 32 << 30
EXPANSION_MAX = 200
FREE_EXPANSION_BYTES = 512 << 20
"""Decompressed bytes that are allowed at any compression ratio, because databases
contain runs of zeros."""
FREE_TEXT_BYTES = 32 << 20
"""Decompressed bytes of one text file that are allowed at any compression ratio. Text
takes a hundred times longer to read than a database."""
_TEXT_BOMBS_MAX = 2


class ExhaustedError(LimitError):
    """A source has reached a limit, so the rest of it cannot be read either."""


@dataclass(slots=True)
class Meter:
    """Counts the bytes of one file, and of everything unpacked from it."""

    name: str
    size_bytes: int
    """Size of the file on disk; 0 for a pipe."""
    on_progress: Callable[[int, int], None]
    read_bytes: int = 0
    unpacked_bytes: int = 0
    text_bytes: int = 0

    def add_read(self, size: int) -> None:
        """Count bytes of the file itself."""
        self.read_bytes += size
        self.on_progress(self.read_bytes, self.size_bytes)
        self._check()

    def add_unpacked(self, size: int) -> None:
        """Count decompressed bytes."""
        self.unpacked_bytes += size
        self._check()

    def text_counter(self, name: str, packed_bytes: int = 0) -> Callable[[int], None]:
        """Return a callback that counts the next text file's bytes against the limits.

        Args:
            packed_bytes: compressed size of the text's zip entry. It is passed in
                because zip entries are read out of order.
        """
        text_before, read_before = self.text_bytes, 0
        if name != self.name:
            # This is an archive entry, whose start may already have been buffered with
            # earlier entries. Move the starting offset back, so that those bytes count
            # towards its compressed size.
            ahead = packed_bytes or FREE_TEXT_BYTES // EXPANSION_MAX
            read_before = self.read_bytes - ahead

        def add(size: int) -> None:
            self.text_bytes += size
            packed = max(self.size_bytes, self.read_bytes)
            if self.text_bytes > (
                (_TEXT_BOMBS_MAX + 1) * FREE_TEXT_BYTES + EXPANSION_MAX * packed
            ):
                raise ExhaustedError(_expands(self.name))
            check_text(
                name, self.text_bytes - text_before, self.read_bytes - read_before
            )

        return add

    def _check(self) -> None:
        packed = max(self.size_bytes, self.read_bytes)
        if max(packed, self.unpacked_bytes) > INPUT_BYTES_MAX:
            raise ExhaustedError(
                f"{self.name}: the input is larger than the limit of "
                f"{INPUT_BYTES_MAX >> 30} GiB; pass only the relevant part"
            )
        if self.unpacked_bytes > max(FREE_EXPANSION_BYTES, EXPANSION_MAX * packed):
            raise ExhaustedError(_expands(self.name))


def check_text(name: str, text_bytes: int, packed_bytes: int) -> None:
    """Raise `LimitError` if one text file exceeds the allowed compression ratio."""
    if text_bytes > max(FREE_TEXT_BYTES, EXPANSION_MAX * packed_bytes):
        raise LimitError(_expands(name))


def _expands(name: str) -> str:
    return (
        f"{name}: the archive expands to more than {EXPANSION_MAX} times its size; if "
        "you trust the archive, unpack it first"
    )


class Stream(io.RawIOBase):
    """Wraps a stream for one pass. `head` shows its start without consuming it."""

    def __init__(
        self, source: IO[bytes] | io.BufferedIOBase, on_read: Callable[[int], None]
    ) -> None:
        self._source = source
        self.listeners = [on_read]
        """Callbacks that receive the number of bytes of each read."""
        self.head = self._pending = source.read(HEAD_BYTES)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._pending[: len(buffer)] or self._source.read(len(buffer))
        self._pending = self._pending[len(data) :]
        buffer[: len(data)] = data
        for listener in self.listeners:
            listener(len(data))
        return len(data)
