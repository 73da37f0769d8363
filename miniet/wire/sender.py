"""`Sender`: queues output for a client, and sends as much as its windows allow."""

from collections import deque
from collections.abc import Iterator
from struct import Struct
from typing import Final

from miniet.errors import InvariantError
from miniet.wire import frames
from miniet.wire.errors import ErrorCode, PeerError, StreamError
from miniet.wire.frames import (
    END_HEADERS,
    END_STREAM,
    PAYLOAD_BYTES_MAX,
    WINDOW_MAX,
    FrameType,
)
from miniet.wire.headers import RESPONSE_BLOCK, TRAILERS_OK, response_block
from miniet.wire.messages import PREFIX_BYTES, prefix
from miniet.wire.stream import Stream

_WINDOW_DEFAULT: Final = 65_535

_EMPTY_TABLE: Final = b"\x20"
"""HPACK: set the dynamic table size to 0. Responses never use that table."""

_DIRECT_BYTES_MAX: Final = 64 * 1024
"""If more output than this is queued, new messages wait in their stream."""

_JOINED_BYTES_MAX: Final = 32 * 1024
"""Up to this total, copying messages into one buffer costs less than sending each."""

# A unary response that fits into one frame is packed in one step: headers, frame
# header, message prefix, message, trailers.
_pack_before: Final = Struct(f">5sL{len(RESPONSE_BLOCK)}sHBHLxL").pack
_pack_after: Final = Struct(f">5sL{len(TRAILERS_OK)}s").pack
_HEAD: Final = frames.frame_header(
    len(RESPONSE_BLOCK), FrameType.HEADERS, END_HEADERS, 0
)[:5]
_TAIL: Final = frames.frame_header(
    len(TRAILERS_OK), FrameType.HEADERS, END_HEADERS | END_STREAM, 0
)[:5]
_DATA_FLAGS: Final = FrameType.DATA << 8

Chunk = bytes | memoryview


class Sender:
    """Output of one connection.

    initial_window: send window of a new stream, as set by the client.
    data_frame_total: DATA frames made from messages that had to wait.
    is_table_update_due: the client has lowered SETTINGS_HEADER_TABLE_SIZE, and the
        next header block must confirm that (RFC 9113, section 4.3.1).

    Invariant: only `take` makes DATA frames from waiting messages. The sender sets no
    size limits itself: the caller of `take` limits the output, and the callers of
    `send` limit the waiting messages.
    """

    __slots__ = (
        "_out",
        "_out_bytes",
        "_waiting",
        "data_frame_total",
        "initial_window",
        "is_table_update_due",
        "window",
    )

    def __init__(self) -> None:
        self._out: list[Chunk] = []
        self._out_bytes = 0
        self._waiting: dict[int, Stream] = {}
        self.data_frame_total = 0
        self.is_table_update_due = False
        self.initial_window = _WINDOW_DEFAULT
        self.window = _WINDOW_DEFAULT

    @property
    def has_output(self) -> bool:
        """Whether `take` would return anything now."""
        return bool(self._out) or (
            self.window > 0
            and any(stream.send_window > 0 for stream in self._waiting.values())
        )

    def waiting_bytes(self) -> int:
        """Return the total bytes of the messages queued in the streams."""
        return sum(stream.pending_bytes for stream in self._waiting.values())

    def control(self, frame: bytes) -> None:
        """Queue a frame that is not subject to flow control."""
        self._out.append(frame)
        self._out_bytes += len(frame)

    def respond(self, stream: Stream, message: bytes) -> bool:
        """Send a complete unary response in one step, if that is possible.

        Returns:
            False if nothing was sent: the response exceeds one frame or a flow-control
                window, or it cannot use the default headers.
        """
        size = len(message)
        length = size + PREFIX_BYTES
        if (
            length > PAYLOAD_BYTES_MAX
            or length > self.window
            or length > stream.send_window
            or self.is_table_update_due
            or stream.call.names_proto
        ):
            return False
        self.window -= length
        stream_id = stream.stream_id
        self.control(
            _pack_before(
                _HEAD,
                stream_id,
                RESPONSE_BLOCK,
                length >> 8,
                length & 255,
                _DATA_FLAGS,
                stream_id,
                size,
            )
            + message
            + _pack_after(_TAIL, stream_id, TRAILERS_OK)
        )
        return True

    def send(self, stream: Stream, *messages: bytes) -> None:
        """Queue messages on a stream, after the response headers if still unsent.

        Messages that fit into one frame together share the frame.

        Memory: keeps waiting messages until they are sent; large ones are not copied.
        """
        if stream.trailers is not None:
            raise InvariantError(
                f"the server tried to send a message after the end of stream {stream}"
            )
        if not stream.has_sent_headers:
            stream.has_sent_headers = True
            self.headers(stream.stream_id, response_block(stream.call), END_HEADERS)
        sizes = [*map(len, messages)]
        length = sum(sizes) + PREFIX_BYTES * len(sizes)
        parts = [b""] * (2 * len(sizes))
        parts[::2], parts[1::2] = map(prefix, sizes), messages
        if length <= _JOINED_BYTES_MAX:
            parts = [b"".join(parts)]
        if (
            not stream.pending
            and length <= PAYLOAD_BYTES_MAX
            and length <= self.window
            and length <= stream.send_window
            and self._out_bytes < _DIRECT_BYTES_MAX
        ):
            self.window -= length
            stream.send_window -= length
            self._data_head(stream, length)
            self._out += parts
            self._out_bytes += length
            return
        if stream.pending is None:
            stream.pending = deque()
        stream.pending.extend(memoryview(part) for part in parts if part)
        stream.pending_bytes += length
        self._waiting[stream.stream_id] = stream

    def _data_head(self, stream: Stream, length: int) -> None:
        self.control(frames.frame_header(length, FrameType.DATA, 0, stream.stream_id))

    def headers(self, stream_id: int, block: bytes, flags: int) -> None:
        """Send a header block."""
        if self.is_table_update_due:
            self.is_table_update_due = False
            block = _EMPTY_TABLE + block
        self.control(frames.frame(FrameType.HEADERS, flags, stream_id, block))

    def forget(self, stream: Stream) -> None:
        """Drop the queued messages of a closed stream."""
        self._waiting.pop(stream.stream_id, None)

    def take(self, bytes_max: int) -> tuple[list[Chunk], list[Stream]]:
        """Return the bytes to send now, and the streams whose queues became empty.

        Args:
            bytes_max: make no more DATA frames after this many bytes. The result may be
                longer by one frame per stream, or by output that was queued before.
        """
        drained: list[Stream] = []
        while self._waiting and self.window > 0 and self._out_bytes < bytes_max:
            moved = False
            # Send one frame of each stream in turn, so that a long response does not
            # delay the other streams.
            for stream in list(self._waiting.values()):
                if stream.send_window > 0 and self.window > 0:
                    moved = True
                    self._send_frame(stream)
                    if not stream.pending:
                        del self._waiting[stream.stream_id]
                        drained.append(stream)
            if not moved:
                break
        out, self._out, self._out_bytes = self._out, [], 0
        return out, drained

    def _send_frame(self, stream: Stream) -> None:
        room = min(stream.send_window, self.window, PAYLOAD_BYTES_MAX)
        parts = list(_take(stream.pending, room)) if stream.pending else []
        length = sum(map(len, parts))
        stream.send_window -= length
        stream.pending_bytes -= length
        self.window -= length
        self.data_frame_total += 1
        self._data_head(stream, length)
        self._out += parts
        self._out_bytes += length

    def widen(self, increment: int) -> None:
        """Add a WINDOW_UPDATE to the connection's window.

        Raises:
            PeerError: the window becomes too large.
        """
        self.window += increment
        if self.window > WINDOW_MAX:
            raise PeerError(
                ErrorCode.FLOW_CONTROL_ERROR,
                "the connection's flow control window is too large",
            )

    @staticmethod
    def widen_stream(stream: Stream, increment: int) -> None:
        """Add a WINDOW_UPDATE to a stream's window.

        Raises:
            StreamError: the window becomes too large.
        """
        stream.send_window += increment
        if stream.send_window > WINDOW_MAX:
            raise StreamError(stream.stream_id, ErrorCode.FLOW_CONTROL_ERROR)


def _take(pending: deque[memoryview], room: int) -> Iterator[memoryview]:
    """Remove up to `room` bytes from `pending` and yield them as views."""
    while pending and room > 0:
        part = pending.popleft()
        if len(part) > room:
            pending.appendleft(part[room:])
            part = part[:room]
        room -= len(part)
        yield part
