"""A sans-I/O HTTP/2 and gRPC server: bytes in, events and bytes out.

    connection = Connection(Limits())
    for event in connection.receive(data, now_s):    # requests of the client
        ...                                          # -> respond(), send(), end()
    chunks, drained = connection.take_output()
    transport.writelines(chunks)                     # bytes for the client

A `Connection` never waits, reads no clock, and raises no error for bytes that a client
sends. A protocol violation closes only the client's stream (RST_STREAM) or its
connection (GOAWAY, then `ConnectionEnded`), as in RFC 9113.

The frames of a call, the events that they cause, and the methods that respond:

    HEADERS                       CallStarted(stream_id, call)
    DATA, one message             MessageReceived(stream_id, message, is_last)
    END_STREAM on a frame alone   RequestEnded(stream_id)
    RST_STREAM, or a rejection    CallAborted(stream_id)

    respond(stream_id, message)   headers, message and trailers of a unary call
    send(stream_id, message)      a message of a streaming call
    end(stream_id, status)        trailers

Only complete frames are processed, so the events do not depend on how the network
splits the bytes. The messages of a call are delivered in order, and each message is
complete.

Flow control
    To the client: a message is framed immediately if it fits into one frame and
    the windows, and little is queued. Every other message waits in its stream until
    the windows have room and `take_output` is called. `pending_bytes(stream_id)` is the
    size of that queue; `take_output` also returns the streams that it has drained.
    Waiting messages are sent as views of the caller's bytes, without a copy.
    From the client: the window is replenished as soon as the bytes of an incomplete
    message arrive. For complete messages, it is replenished only after `taken` reports
    that the handler has consumed them. So a stream holds at most two messages and a
    window. A connection holds at most `Limits.received_bytes_max` and the messages
    completed by the last frames.

Memory. Per connection: its buffers (at most one incomplete frame), the client's header
table (4 KiB at most) and up to 64 decoded header blocks. Per stream: a `Stream` and its
waiting messages. Every limit for the client is a field of `Limits`.

The library `hpack` decodes headers. A header block that was seen before and does not
change the table is not decoded again. The server's own two header blocks are constants
and need no table.

Not supported, because no client of etcd needs it: server push, priorities (read and
ignored) and compressed responses. Requests may be compressed by gzip.

Source: RFC 9113 (HTTP/2), RFC 7541 (HPACK), gRPC over HTTP/2 (PROTOCOL-HTTP2.md in
grpc/grpc); ping policy and texts of google.golang.org/grpc v1.29, etcd 3.4's.
"""

from miniet.wire.connection import Connection
from miniet.wire.events import (
    CallAborted,
    CallStarted,
    Event,
    MessageReceived,
    RequestEnded,
)
from miniet.wire.limits import Limits

__all__ = [
    "CallAborted",
    "CallStarted",
    "Connection",
    "Event",
    "Limits",
    "MessageReceived",
    "RequestEnded",
]
