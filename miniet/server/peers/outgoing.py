"""`OutgoingStream`: sends messages to a peer in the response to its GET request."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable
from typing import Final

from miniet.peer import AppendWriter, MessageWriter
from miniet.raft import Message

QUEUE_MESSAGES_MAX: Final = 4096
_PIECE_BYTES: Final = 64 * 1024


class OutgoingStream:
    """Queues messages, and encodes them only when the peer is ready to read.

    Args:
        ended: called with this stream when its connection has ended.

    sent_bytes: bytes passed to the connection.

    Memory: the queued messages. Their entries are shared with the raft log until it is
    compacted.
    """

    def __init__(
        self,
        writer: AppendWriter | MessageWriter,
        ended: Callable[[OutgoingStream], None],
    ) -> None:
        self._writer = writer
        self._ended = ended
        self._queue: deque[Message] = deque()
        self._changed = asyncio.Event()
        self._is_beat_due = False
        self._has_sent = False  # since the last call of `beat`
        self._is_closed = False
        self.sent_bytes = 0

    @property
    def queued_count(self) -> int:
        """Number of queued messages."""
        return len(self._queue)

    def send(self, message: Message) -> bool:
        """Queue a message; return False if the queue is full."""
        if len(self._queue) >= QUEUE_MESSAGES_MAX:
            return False
        self._queue.append(message)
        self._changed.set()
        return True

    def beat(self) -> None:
        """Send a link heartbeat, unless something was sent since the last call."""
        self._is_beat_due = not self._has_sent
        self._has_sent = False
        if self._is_beat_due:
            self._changed.set()

    def close(self) -> None:
        """End the stream, dropping any queued messages."""
        self._is_closed = True
        self._changed.set()

    async def frames(self) -> AsyncGenerator[bytes]:
        """Yield the response body, encoding each piece only when it can be sent."""
        try:
            while not self._is_closed:
                if self._queue or self._is_beat_due:
                    piece = self._next_piece()
                    self.sent_bytes += len(piece)
                    self._has_sent = True
                    yield piece
                else:
                    self._changed.clear()
                    await self._changed.wait()
        finally:
            self._ended(self)

    def _next_piece(self) -> bytes:
        frames = [self._writer.link_heartbeat] if self._is_beat_due else []
        self._is_beat_due = False
        size = 0
        while self._queue and size < _PIECE_BYTES:
            frame = self._writer.encode(self._queue.popleft())
            size += len(frame)
            frames.append(frame)
        return b"".join(frames)
