"""The events that `Connection.receive` returns; see the package docstring.

The dataclasses are not frozen: every call makes two events, and making a frozen object
takes three times as long. `CallStarted` and `MessageReceived` define `__init__`
themselves, because the `__init__` that `dataclass` generates is never compiled.
"""

from dataclasses import dataclass, field

from miniet.wire.call import Call
from miniet.wire.errors import ErrorCode


@dataclass(slots=True)
class CallStarted:
    """A client calls a method; the messages of the call follow."""

    stream_id: int
    call: Call

    def __init__(self, stream_id: int, call: Call) -> None:
        self.stream_id = stream_id
        self.call = call


@dataclass(slots=True)
class MessageReceived:
    """One complete request message.

    message: a copy that the receiver may keep.
    is_last: the client sends no more messages; no `RequestEnded` follows.
    """

    stream_id: int
    message: bytes
    is_last: bool

    def __init__(self, stream_id: int, message: bytes, is_last: bool) -> None:
        self.stream_id = stream_id
        self.message = message
        self.is_last = is_last


@dataclass(slots=True)
class RequestEnded:
    """The client sends no more messages on this stream."""

    stream_id: int


@dataclass(slots=True)
class CallAborted:
    """A call was aborted before its response was complete; nothing more can be sent."""

    stream_id: int
    code: ErrorCode | int
    """The error code that the client or this server sent."""
    status: int | None = field(default=None, compare=False)
    """The gRPC status that was sent if the server rejected a message; else None."""


@dataclass(slots=True)
class ConnectionEnded:
    """The client violated the protocol or a limit.

    The caller must send the remaining output and close the socket.
    """

    code: ErrorCode
    text: str


Event = CallStarted | MessageReceived | RequestEnded | CallAborted | ConnectionEnded
