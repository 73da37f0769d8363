"""Byte streams that can be peeked at, and the limits on what archives expand to."""

import io
from collections.abc import Callable
from dataclasses import dataclass
from typing import IO, Any

from miniet.evidence.errors import LimitError

HEAD_BYTES = 68 << 10
INPUT_BYTES_MAX = 32 << 30
EXPANSION_MAX = 200
FREE_EXPANSION_BYTES = 512 << 20
"""Output up to this size may expand at any ratio: databases contain runs of zeros."""


@dataclass(slots=True)
class Meter:
    """Counts the bytes of one file, and of everything unpacked from it."""

    name: str
    size_bytes: int
    """0 for a pipe."""
    on_progress: Callable[[int, int], None]
    read_bytes: int = 0
    unpacked_bytes: int = 0

    def add_read(self, size: int) -> None:
        """Count bytes of the file itself."""
        self.read_bytes += size
        self.on_progress(self.read_bytes, self.size_bytes)
        self._check()

    def add_unpacked(self, size: int) -> None:
        """Count decompressed bytes."""
        self.unpacked_bytes += size
        self._check()

    def _check(self) -> None:
        packed = max(self.size_bytes, self.read_bytes)
        if max(packed, self.unpacked_bytes) > INPUT_BYTES_MAX:
            raise LimitError(
                f"{self.name}: the input is larger than the limit of "
                f"{INPUT_BYTES_MAX >> 30} GiB; pass only the relevant part"
            )
        if self.unpacked_bytes > max(FREE_EXPANSION_BYTES, EXPANSION_MAX * packed):
            raise LimitError(
                f"{self.name}: the archive expands to more than {EXPANSION_MAX} times "
                "its size; if you trust the archive, unpack it first"
            )


class Stream(io.RawIOBase):
    """Reads another stream once. `head` shows its start without consuming it."""

    def __init__(
        self, source: IO[bytes] | io.BufferedIOBase, on_read: Callable[[int], None]
    ) -> None:
        self._source = source
        self._on_read = on_read
        self.head = self._pending = source.read(HEAD_BYTES)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._pending[: len(buffer)] or self._source.read(len(buffer))
        self._pending = self._pending[len(data) :]
        buffer[: len(data)] = data
        self._on_read(len(data))
        return len(data)
