"""`ArrivingBody`: a request body that is streamed to its handler as it arrives."""

import asyncio
from collections.abc import Callable
from typing import Final, Self

_WAITING_BYTES_MAX: Final = 1024 * 1024


class ArrivingBody:
    """An async iterator that yields all body data received since the last item.

    The handler is cancelled if the client disconnects before the end.

    read_on: called when the handler has consumed data, so that reading can resume.

    Memory: the data that the handler has not consumed. Reading pauses at about 1 MiB.
    """

    read_on: Callable[[], None]

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._waiting_bytes = 0
        self._is_complete = False
        self._changed = asyncio.Event()

    @property
    def wants_more(self) -> bool:
        """Whether the connection should keep reading."""
        return not self._is_complete and self._waiting_bytes < _WAITING_BYTES_MAX

    def add(self, data: bytes) -> None:
        """Append newly received body data."""
        self._pieces.append(data)
        self._waiting_bytes += len(data)
        self._changed.set()

    def end(self) -> None:
        """Mark the body as complete."""
        self._is_complete = True
        self._changed.set()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        while not self._pieces:
            if self._is_complete:
                raise StopAsyncIteration
            self._changed.clear()
            await self._changed.wait()
        data = b"".join(self._pieces)
        self._pieces.clear()
        self._waiting_bytes = 0
        self.read_on()
        return data
