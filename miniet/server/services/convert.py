"""Encode results as etcd's protobuf responses.

Stored key-value pairs and events are already encoded: a response includes their bytes
unchanged, each after a tag and a length. The header is field 1 of every response, so it
is encoded separately and comes first. `miniet.pb` encodes all other responses.
"""

from collections.abc import Sequence
from typing import Final

from miniet.common.protowire import varint
from miniet.engine.results import (
    DeleteRangeResult,
    OpResult,
    PutResult,
    TxnResult,
)
from miniet.mvcc import RangeResult
from miniet.watch import WatchResponse


def _embedded(tag: bytes, message: bytes | memoryview) -> bytes:
    return b"".join((tag, varint(len(message)), message))


def add_repeated(
    parts: list[bytes | memoryview],
    tag: bytes,
    messages: Sequence[bytes | memoryview],
) -> None:
    """Append messages to `parts`, each after its tag and length.

    The caller joins the parts, and that is the only time a key-value pair is copied out
    of the backend's memory map.
    """
    heads: dict[int, bytes] = {}
    last_size, head = -1, b""
    for message in messages:
        size = len(message)
        if size != last_size:
            last_size, head = size, heads.get(size, b"")
            if not head:
                head = heads[size] = tag + varint(size)
        parts.append(head)
        parts.append(message)


def _number(tag: bytes, value: int) -> bytes:
    return tag + varint(value) if value else b""


def _tag(number: int, wire_type: int = 2) -> bytes:
    return varint(number << 3 | wire_type)


FIELD_1, FIELD_2, FIELD_3 = _tag(1), _tag(2), _tag(3)
EVENTS: Final = _tag(11)

# The tag of the ResponseOp field for each type of result.
OP_TAGS: Final[dict[type, bytes]] = {
    RangeResult: _tag(1),
    PutResult: _tag(2),
    DeleteRangeResult: _tag(3),
    TxnResult: _tag(4),
}


class Headers:
    """Encodes the response headers of one member: cluster, member, revision, term."""

    def __init__(self, cluster_id: int, member_id: int) -> None:
        self._identity = _number(b"\x08", cluster_id) + _number(b"\x10", member_id)
        # Cache of the last header: its revision and term, its encoding, and the encoded
        # term field.
        self._revision = self._term = -1
        self._encoded = self._term_field = b""

    def encode(self, revision: int, term: int) -> bytes:
        """Return the encoded header field of a response; omit a `revision` of 0."""
        if term != self._term:
            self._term, self._term_field = term, _number(b"\x20", term)
        elif revision == self._revision:
            return self._encoded
        self._revision = revision
        fields = self._identity + _number(b"\x18", revision) + self._term_field
        self._encoded = FIELD_1 + varint(len(fields)) + fields
        return self._encoded


def put_response(header: bytes, result: PutResult) -> bytes:
    """Encode a PutResponse."""
    if result.prev_kv is None:
        return header
    return header + _embedded(FIELD_2, result.prev_kv)


def range_response(header: bytes, result: RangeResult) -> bytes:
    """Encode a RangeResponse, with a copy of each value; see `large_responses`."""
    parts: list[bytes | memoryview] = [header]
    add_repeated(parts, FIELD_2, result.kvs)
    parts.append(_number(b"\x18", result.more))
    parts.append(_number(b"\x20", result.count))
    return b"".join(parts)  # a range's response, at most until the client reads it


def range_stream_response(header: bytes, part: RangeResult) -> bytes:
    """Encode a RangeStreamResponse; only the last one has a header."""
    return _embedded(FIELD_1, range_response(header, part))


def delete_range_response(header: bytes, result: DeleteRangeResult) -> bytes:
    """Encode a DeleteRangeResponse."""
    parts: list[bytes | memoryview] = [header, _number(b"\x10", result.deleted)]
    add_repeated(parts, FIELD_3, result.prev_kvs)
    return b"".join(parts)


def txn_response(header: bytes, result: TxnResult) -> bytes:
    """Encode a TxnResponse; the headers of its operations have only a revision."""
    parts: list[bytes | memoryview] = [header, _number(b"\x10", result.succeeded)]
    add_repeated(parts, FIELD_3, list(map(_op_response, result.responses)))
    return b"".join(parts)


def op_header(result: OpResult) -> bytes:
    """Encode the header of an operation in a txn; a nested txn's is empty."""
    revision = 0 if isinstance(result, TxnResult) else result.revision
    return _embedded(FIELD_1, _number(b"\x18", revision))


def _op_response(result: OpResult) -> bytes:
    tag, header = OP_TAGS[type(result)], op_header(result)
    if isinstance(result, TxnResult):
        return _embedded(tag, txn_response(header, result))
    if isinstance(result, PutResult):
        return _embedded(tag, put_response(header, result))
    if isinstance(result, RangeResult):
        return _embedded(tag, range_response(header, result))
    return _embedded(tag, delete_range_response(header, result))


def watch_events(events: Sequence[bytes]) -> bytes:
    """Encode the `events` field of a WatchResponse."""
    parts: list[bytes | memoryview] = []
    add_repeated(parts, EVENTS, events)
    return b"".join(parts)


def watch_response(header: bytes, response: WatchResponse) -> bytes:
    """Encode a WatchResponse."""
    head = header + watch_id_field(response.watch_id) + _watch_flags(response)
    return head + watch_events(response.events)  # at most until the client reads it


def watch_id_field(watch_id: int) -> bytes:
    """Encode the `watch_id` field of a WatchResponse."""
    return _number(b"\x10", watch_id)


def _watch_flags(answer: WatchResponse) -> bytes:
    """Encode the fields between the watch ID and the events."""
    flags = b"\x18\x01" if answer.created else b""
    if answer.canceled:
        flags += b"\x20\x01"
    if answer.compact_revision:
        flags += _number(b"\x28", answer.compact_revision)
    if answer.cancel_reason:
        flags += _embedded(_tag(6), answer.cancel_reason.encode())
    return flags + b"\x38\x01" if answer.fragment else flags
