"""`Connection`: parses the bytes from one client, and produces the response bytes."""

from typing import Final

from miniet.errors import InvariantError
from miniet.wire import frames
from miniet.wire.errors import ErrorCode, PeerError
from miniet.wire.events import CallAborted, ConnectionEnded, Event
from miniet.wire.frames import (
    HEADER_BYTES,
    RECEIVED_BYTES_MAX,
    STREAM_ID_MASK,
    WINDOW_MAX,
    Setting,
)
from miniet.wire.headers import TRAILERS_OK
from miniet.wire.incoming import DRAIN_PING, take_frame
from miniet.wire.limits import Limits
from miniet.wire.sender import Chunk
from miniet.wire.session import Session

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes of every HTTP/2 client."""

_OUTPUT_BYTES_MAX: Final = 1 << 20


class Connection:
    """One client's connection; the package docstring shows how to use it.

    Args:
        limits: limits for the client.
    """

    __slots__ = ("_is_ended", "_left", "_preface", "_session", "last_received_s")

    def __init__(self, limits: Limits) -> None:
        self._session = Session(limits)
        self._left = b""  # an incomplete frame
        self._preface = PREFACE  # the part that has not arrived yet
        self._is_ended = False
        self.last_received_s = 0.0
        """Time at which the client last sent bytes."""
        own = {
            Setting.INITIAL_WINDOW_SIZE: limits.window_bytes,
            Setting.MAX_FRAME_SIZE: RECEIVED_BYTES_MAX,
            Setting.MAX_HEADER_LIST_SIZE: limits.header_list_bytes_max,
        }
        if limits.concurrent_streams_max <= WINDOW_MAX:
            own[Setting.MAX_CONCURRENT_STREAMS] = limits.concurrent_streams_max
        self._session.sender.control(frames.settings(own))
        self._session.receiver.open()

    def __repr__(self) -> str:
        return f"<Connection streams={self.stream_count} ended={self._is_ended}>"

    @property
    def stream_count(self) -> int:
        """Number of open calls."""
        return len(self._session.streams)

    @property
    def is_ended(self) -> bool:
        """Whether the connection has ended: it ignores all further bytes."""
        return self._is_ended

    # ---- input

    def receive(self, data: bytes, now_s: float) -> list[Event]:
        """Process bytes from the client and return their events.

        Args:
            data: a chunk of any size, as the socket delivers them.
            now_s: time of a monotonic clock.
        """
        session = self._session
        events = session.events = []
        if self._is_ended:
            return events
        session.now_s = self.last_received_s = now_s
        session.earlier_stream_id = session.last_stream_id
        try:
            at = 0
            if self._left:
                # Append only the bytes that complete the partial frame, so that the
                # rest of `data` is not copied.
                at = _missing_bytes(self._left, data)
                begun = self._left + data[:at]
                self._left = begun[self._consume(begun, 0) :]
            if at < len(data):
                self._left = data[self._consume(data, at) :]
        except PeerError as error:
            self._fail(error.code, str(error))
        # Drop the session's reference, or the messages would stay in memory until more
        # bytes arrive.
        session.events = []
        return events

    def _consume(self, data: bytes, at: int) -> int:
        """Process the complete frames from position `at` on; return where they end."""
        end = len(data)
        if self._preface:
            at = min(end, len(self._preface))
            if data[:at] != self._preface[:at]:
                raise PeerError(
                    ErrorCode.PROTOCOL_ERROR,
                    "the connection did not begin with the HTTP/2 preface",
                )
            self._preface = self._preface[at:]
        while end - at >= HEADER_BYTES:
            high, low, kind, flags, stream_id = frames.read_header(data, at)
            length = high << 8 | low
            if length > RECEIVED_BYTES_MAX:
                raise PeerError(
                    ErrorCode.FRAME_SIZE_ERROR,
                    f"the HTTP/2 frame is too large: {length} bytes",
                )
            start = at + HEADER_BYTES
            stop = start + length
            if stop > end:
                break
            stream_id &= STREAM_ID_MASK
            take_frame(self._session, kind, flags, stream_id, data[start:stop])
            at = stop
        return at

    def _fail(self, code: ErrorCode, text: str) -> None:
        session = self._session
        self._is_ended = True
        self._left = b""
        for stream in list(session.streams.values()):
            session.close(stream)
            session.events.append(CallAborted(stream.stream_id, code))
        session.sender.control(frames.goaway(session.last_stream_id, code, text))
        session.events.append(ConnectionEnded(code, text))

    # ---- output

    def respond(self, stream_id: int, message: bytes) -> None:
        """Respond to a unary call: send headers, the message and trailers.

        Do nothing if the call has ended.
        """
        session = self._session
        stream = session.streams.get(stream_id)
        if stream is None:
            return
        session.sent()
        if stream.has_sent_headers:
            raise InvariantError(
                f"the server tried to send a second response on {stream}"
            )
        if session.sender.respond(stream, message):
            session.finished(stream)
        else:
            session.sender.send(stream, message)
            if stream.pending:
                stream.trailers = TRAILERS_OK
            else:
                session.finish(stream, TRAILERS_OK)

    def send(self, stream_id: int, *messages: bytes) -> None:
        """Send messages of a streaming call; do nothing if the call has ended."""
        stream = self._session.streams.get(stream_id)
        if stream is not None:
            self._session.sent(len(messages))
            self._session.sender.send(stream, *messages)

    def end(self, stream_id: int, status: int = 0, text: str = "") -> None:
        """End a call with a gRPC status, after all messages sent on it.

        Args:
            status: a gRPC status code; 0 for success.
            text: the error message.
        """
        stream = self._session.streams.get(stream_id)
        if stream is not None:
            self._session.end(stream, status, text)

    def taken(self, stream_id: int) -> None:
        """Report that the handler has consumed all received messages of a stream.

        This replenishes the flow-control window, so that the client may send more.
        """
        stream = self._session.streams.get(stream_id)
        if stream is not None:
            self._session.receiver.taken(stream)

    def pending_bytes(self, stream_id: int) -> int:
        """Return the bytes that flow control has queued on a stream."""
        stream = self._session.streams.get(stream_id)
        return stream.pending_bytes if stream is not None else 0

    def unsent_bytes(self) -> int:
        """Return the sum of `pending_bytes` over all streams."""
        return self._session.sender.waiting_bytes()

    def ping(self, payload: bytes) -> None:
        """Send a PING with an eight-byte payload, which a live client echoes."""
        self._session.sender.control(frames.ping(payload))

    def drain(self) -> None:
        """Send GOAWAY, so that the client opens no more calls.

        Calls that it opens after acknowledging the accompanying PING are ignored.
        """
        self._session.sender.control(frames.goaway(WINDOW_MAX, ErrorCode.NO_ERROR))
        self._session.sender.control(frames.ping(DRAIN_PING))

    @property
    def has_output(self) -> bool:
        """Whether `take_output` would return any bytes now."""
        return self._session.sender.has_output

    def take_output(
        self, bytes_max: int = _OUTPUT_BYTES_MAX
    ) -> tuple[list[Chunk], list[int]]:
        """Return the bytes to send now, and the IDs of the drained streams.

        A stream is drained when its last queued message has been framed. Streams whose
        messages were never queued are not listed.

        Args:
            bytes_max: make no more DATA frames after this many bytes; call again for
                the rest.
        """
        session = self._session
        data_frames = session.sender.data_frame_total
        chunks, drained = session.sender.take(bytes_max)
        if session.sender.data_frame_total != data_frames:
            session.sent(session.sender.data_frame_total - data_frames)
        for stream in drained:
            if stream.trailers is not None:
                session.finish(stream, stream.trailers)
        if drained:
            more, _ = session.sender.take(0)
            chunks += more
        return chunks, [stream.stream_id for stream in drained]


def _missing_bytes(left: bytes, data: bytes) -> int:
    """Return how many bytes of `data` complete the partial frame in `left`.

    The result may exceed the length of `data`.
    """
    length = (left[:3] + data[:3])[:3]
    if len(length) < 3:
        return len(data)
    return HEADER_BYTES + int.from_bytes(length, "big") - len(left)
