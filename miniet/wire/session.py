"""`Session`: the state of a connection, and the ways to end its calls."""

from collections import deque
from typing import Final

from miniet.wire import frames
from miniet.wire.errors import ErrorCode, PeerError
from miniet.wire.events import CallAborted, Event
from miniet.wire.frames import END_HEADERS, END_STREAM
from miniet.wire.headers import TRAILERS_OK, HeaderReader, response_block, trailers
from miniet.wire.limits import Limits
from miniet.wire.pings import PingPolicy
from miniet.wire.receiver import Receiver
from miniet.wire.sender import Sender
from miniet.wire.stream import Stream
from miniet.wire.token_bucket import TokenBucket

_RECENT_MAX: Final = 64


class Session:
    """State of one connection, shared by `incoming` and `Connection`.

    streams: open calls, by stream id.
    events: events of the last received bytes, not yet returned.
    block, block_stream_id, block_flags: a header block that continues in CONTINUATION
        frames; stream id 0 = there is no such block.
    is_block_invalid: the block's stream is to be reset once the block is decoded.
    last_stream_id: stream of the newest call; streams with higher ids are idle.
    earlier_stream_id: `last_stream_id` before the last bytes were received.
    recently_ended: the most recently reset streams; their late frames are ignored.
    is_final: new calls are ignored, because the connection is ending.
    now_s: time at which the last bytes were received.
    """

    __slots__ = (
        "_cheap_frames",
        "_earned",
        "_idle_frames",
        "_resets",
        "block",
        "block_flags",
        "block_stream_id",
        "earlier_stream_id",
        "events",
        "has_settings",
        "headers",
        "is_block_invalid",
        "is_final",
        "last_stream_id",
        "limits",
        "now_s",
        "pings",
        "receiver",
        "recently_ended",
        "sender",
        "streams",
    )

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.streams: dict[int, Stream] = {}
        self.events: list[Event] = []
        self.sender = Sender()
        self.receiver = Receiver(limits, self.sender)
        self.headers = HeaderReader(limits.header_list_bytes_max)
        self.pings = PingPolicy(limits)
        self._resets = TokenBucket(limits.resets_burst, limits.resets_per_s)
        self._idle_frames = TokenBucket(
            limits.idle_frames_burst, limits.idle_frames_per_s
        )
        self._earned = 0  # tokens not yet added to `_idle_frames`
        self._cheap_frames = 0
        self.has_settings = False
        self.block = bytearray()
        self.block_stream_id = self.block_flags = 0
        self.last_stream_id = self.earlier_stream_id = 0
        self.recently_ended: deque[int] = deque(maxlen=_RECENT_MAX)
        self.is_final = self.is_block_invalid = False
        self.now_s = 0.0

    def sent(self, count: int = 1) -> None:
        """Record that `count` messages, or frames of a long message, were sent.

        The client may then send more pings and window updates. While it receives data,
        it measures the connection with pings, and replenishes its windows for the data
        that it has read.
        """
        self.pings.has_sent = True
        frame_count = count * self.limits.idle_frames_per_message
        self._earned += frame_count
        self._cheap_frames += frame_count

    def opened(self, stream_id: int) -> None:
        """Record a new call, and raise the client's allowance of idle frames.

        grpcio sends two small window updates with each call.
        """
        self.last_stream_id = stream_id
        self._cheap_frames += self.limits.idle_frames_per_message

    def spend_cheap(self) -> None:
        """Count a window update, or a frame that arrived after its call ended.

        Such frames have their own allowance; beyond it, they count as in `spend`. Each
        new call and each sent message adds a few frames to the allowance, because those
        frames cost less than the call or message itself. The allowance has no upper
        limit, because after a pause all the frames arrive together.

        Raises:
            PeerError: as `spend`.
        """
        if self._cheap_frames:
            self._cheap_frames -= 1
        else:
            self.spend()

    def spend(self) -> None:
        """Count a frame that does not advance any request.

        Raises:
            PeerError: the client has sent too many such frames.
        """
        if self._earned:
            self._idle_frames.earn(self._earned)
            self._earned = 0
        if not self._idle_frames.spend(self.now_s):
            raise PeerError(
                ErrorCode.ENHANCE_YOUR_CALM,
                "the client sent too many HTTP/2 frames that carry no request data",
            )

    def spend_reset(self) -> None:
        """Count a call that was reset immediately or violated the protocol.

        Raises:
            PeerError: too many calls were reset.
        """
        if not self._resets.spend(self.now_s):
            raise PeerError(
                ErrorCode.ENHANCE_YOUR_CALM, "the client caused too many stream resets"
            )

    def end(self, stream: Stream, status: int, text: str) -> None:
        """End a call with a gRPC status, after all its waiting messages."""
        self.sent()
        block = trailers(status, text) if status else TRAILERS_OK
        if stream.pending:
            stream.trailers = block
            return
        if not stream.has_sent_headers:
            block = response_block(stream.call) + block
        self.finish(stream, block)

    def finish(self, stream: Stream, block: bytes) -> None:
        """Send the trailers and close the stream."""
        self.sender.headers(stream.stream_id, block, END_HEADERS | END_STREAM)
        self.finished(stream)

    def finished(self, stream: Stream) -> None:
        """Close a stream after its response; reset it if the client still sends."""
        self.close(stream)
        if not stream.is_remote_ended:
            self.tell_reset(stream.stream_id, ErrorCode.NO_ERROR)

    def reset(self, stream_id: int, code: ErrorCode) -> None:
        """Reset a stream on which the client violated the protocol.

        Raises:
            PeerError: too many calls were reset.
        """
        stream = self.streams.get(stream_id)
        if stream is not None:
            self.close(stream)
            self.events.append(CallAborted(stream_id, code))
        self.tell_reset(stream_id, code)
        # Count this against the client's limit of resets: a reset that the client
        # provokes costs the server as much as one that it sends.
        self.spend_reset()

    def tell_reset(self, stream_id: int, code: ErrorCode) -> None:
        """Send a RST_STREAM, and ignore frames that still arrive on that stream."""
        self.sender.control(frames.rst_stream(stream_id, code))
        self.recently_ended.append(stream_id)

    def close(self, stream: Stream) -> None:
        """Remove a stream and release its buffered messages."""
        del self.streams[stream.stream_id]
        self.sender.forget(stream)
        self.receiver.forget(stream)
