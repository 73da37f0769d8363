"""Sans-I/O encoding and validation for etcd's peer protocol.

    writer = AppendWriter()                      # one per connection, like the reader
    data = writer.encode(message)                # -> the body of a stream
    for message in reader.receive(data): ...     # <- the body of a stream

The protocol is HTTP/1.1. The *receiver* of messages connects: it keeps two GET requests
open to every peer, whose response bodies carry the messages. The sockets are in
`miniet.server.peers`.

    GET  /raft/stream/msgapp/<id>     `append_stream`: APP messages, compactly encoded
    GET  /raft/stream/message/<id>    `message_stream`: all other messages
    POST /raft                        `messages`: one message, if no stream is open
    POST /raft/snapshot               `snapshot_body`: a SNAP message and a database

`requests` builds and validates the headers; `parts` reassembles partial reads.

Terms
    A *link heartbeat* keeps a stream alive; raft never sees it. A *frame* is one
    encoded message on a stream. Frames are independent of HTTP chunk boundaries.

All releases read each other's messages: an absent field is 0, and an unknown field is
skipped. This package writes a form that etcd 3.4 to 3.7 accept: scalars even if they
are 0, and `snapshot` and `context` only if they are set.

Limits: 512 MiB per frame, as in etcd, and 64 MiB per SNAP message, as in etcd 3.6.14.
Memory is allocated as data arrives, never from a declared length.

Memory: each reader's incomplete frame. `miniet.raft` allocates and keeps the entries.

Source: etcd v3.5.33 server/etcdserver/api/rafthttp, and recorded traffic of etcd
3.4.23, 3.5.33, 3.6.14 and 3.7.1.
"""

from miniet.peer.append_stream import AppendReader, AppendWriter
from miniet.peer.message_stream import MessageReader, MessageWriter
from miniet.peer.messages import decode_message, encode_framed, encode_message
from miniet.peer.requests import (
    Identity,
    PeerRules,
    Refusal,
    StreamKind,
    check_answer,
    check_request,
    check_stream_request,
    parse_id,
    rules_in,
    stream_path,
)
from miniet.peer.snapshot_body import SnapshotHead

__all__ = [
    "AppendReader",
    "AppendWriter",
    "Identity",
    "MessageReader",
    "MessageWriter",
    "PeerRules",
    "Refusal",
    "SnapshotHead",
    "StreamKind",
    "check_answer",
    "check_request",
    "check_stream_request",
    "decode_message",
    "encode_framed",
    "encode_message",
    "parse_id",
    "rules_in",
    "stream_path",
]
