"""`Stream`: the state of one open call on a connection.

                     client's END_STREAM
        open  ------------------------------>  half closed (remote)
          |                                          |
          |  our END_STREAM, or a RST_STREAM         |
          +------------------->  closed  <-----------+

Only open and half closed streams have a `Stream`: it is deleted when the stream closes.
"""

from collections import deque

from miniet.wire.call import Call
from miniet.wire.messages import MessageReader


class Stream:
    """The state of an open call.

    send_window: bytes of DATA that the client still accepts; negative if the client
        has made its windows smaller.
    receive_window: bytes of DATA that the client may still send.
    unreturned_bytes: processed bytes that no WINDOW_UPDATE has returned yet.
    untaken_bytes: size of the complete messages that the handler has not taken.
    withheld_bytes: window bytes of those messages; returned when they are taken.
    received_bytes: all received bytes of DATA; must equal the announced content length.
    reader: reassembles messages split across frames; None until needed.
    pending: DATA payloads queued by flow control, in order; None until needed.
    pending_bytes: total length of `pending`.
    trailers: header block to send once nothing is pending; None until the call ends.
    """

    __slots__ = (
        "call",
        "has_sent_headers",
        "is_remote_ended",
        "pending",
        "pending_bytes",
        "reader",
        "receive_window",
        "received_bytes",
        "send_window",
        "stream_id",
        "trailers",
        "unreturned_bytes",
        "untaken_bytes",
        "withheld_bytes",
    )

    def __init__(
        self,
        stream_id: int,
        call: Call,
        send_window: int,
        receive_window: int,
    ) -> None:
        self.stream_id = stream_id
        self.call = call
        self.reader: MessageReader | None = None
        self.send_window = send_window
        self.receive_window = receive_window
        self.unreturned_bytes = self.withheld_bytes = 0
        self.untaken_bytes = 0
        self.received_bytes = 0
        self.is_remote_ended = False
        self.has_sent_headers = False
        self.pending: deque[memoryview] | None = None
        self.pending_bytes = 0
        self.trailers: bytes | None = None

    def __repr__(self) -> str:
        return (
            f"<Stream {self.stream_id} pending_bytes={self.pending_bytes}"
            f" remote_ended={self.is_remote_ended}>"
        )
