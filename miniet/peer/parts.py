"""`Parts`: a buffer that returns received bytes in blocks of requested sizes."""

from typing import Final

_LENGTH_BYTES: Final = 8


class Parts:
    """Buffers socket reads (pieces), and returns blocks of a requested size (parts).

    Memory: the bytes not yet returned. Cost: a byte is copied at most twice, however
    small the pieces are.
    """

    def __init__(self) -> None:
        # The pieces joined so far. The bytes before `_position` were already returned.
        self._joined = b""
        self._position = 0
        # Pieces received since the last join.
        self._pieces: list[bytes] = []
        self._size_bytes = 0

    @property
    def size_bytes(self) -> int:
        """Number of buffered bytes not yet returned."""
        return self._size_bytes

    def add(self, piece: bytes) -> None:
        """Append a received piece to the buffer."""
        self._pieces.append(piece)
        self._size_bytes += len(piece)

    def take(self, size: int) -> memoryview | None:
        """Return the next `size` bytes, or None if they have not all arrived."""
        if size > self._size_bytes:
            return None
        start, end = self._position, self._position + size
        if end > len(self._joined):
            # Join the received pieces only now that all `size` bytes have arrived.
            # Joining after every piece would copy a long block many times.
            rest = self._joined[start:]
            if rest:
                self._pieces.insert(0, rest)
            self._joined = b"".join(self._pieces)
            self._pieces.clear()
            start, end = 0, size
        self._position = end
        self._size_bytes -= size
        view = memoryview(self._joined)[start:end]
        if not self._size_bytes:
            self._joined = b""
            self._position = 0
        return view

    def take_number(self) -> int:
        """Return the next 8 bytes as a big-endian number, or -1 if incomplete."""
        part = self.take(_LENGTH_BYTES)
        return -1 if part is None else int.from_bytes(part, "big")

    def take_rest(self) -> bytes:
        """Remove and return all buffered bytes."""
        rest = self.take(self._size_bytes)
        return b"" if rest is None else bytes(rest)
