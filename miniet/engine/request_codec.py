"""Encodes requests as raft entries, and decodes entries and clients' requests.

The data of a log entry is etcd's `InternalRaftRequest`: the client's request message
under its field number, and a header with the request id. The bytes of the request stay
as the client sent them; this module only adds the frame around them.

Decoding copies the fields of a protobuf message into a slotted record, so that no
protobuf object is kept.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from miniet.auth import Identity
from miniet.common.protowire import LENGTH_DELIMITED, fields, read_varint, varint
from miniet.engine.auth_calls import AuthKind, read_auth_request
from miniet.engine.errors import InvalidSortOptionError
from miniet.engine.requests import (
    AlarmRequest,
    AnyKind,
    ClusterVersionSetRequest,
    CompactionRequest,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    DowngradeInfoSetRequest,
    EmptyOp,
    LeaseCheckpointRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    MemberAttributesSetRequest,
    OwnRequest,
    PutRequest,
    Request,
    RequestKind,
    TxnOp,
    TxnRequest,
    V2Request,
)
from miniet.engine.v2_requests import decode_v2_request, is_v2_request
from miniet.mvcc import RangeQuery, SortOrder, SortTarget
from miniet.pb import raft_internal_pb2, rpc_pb2

# Looking up an enum member in a dict takes a third of the time of calling its class.
_SORT_ORDERS: Final[dict[int, SortOrder]] = {int(order): order for order in SortOrder}
_SORT_TARGETS: Final[dict[int, SortTarget]] = {
    int(target): target for target in SortTarget
}

TXN_DEPTH_MAX: Final = 200
"""The deepest txn nesting that fits Python's stack. etcd's default --max-txn-ops allows
a depth of 128."""

_TAGS: Final = {int(kind): varint(kind << 3 | 2) for kind in (*RequestKind, *AuthKind)}
_HEADER_TAG: Final = varint(100 << 3 | 2)
_KEY_TAG: Final = 1 << 3 | LENGTH_DELIMITED
_VALUE_TAG: Final = 2 << 3 | LENGTH_DELIMITED
_VIEWED_BYTES_MIN: Final = 4096
"""Values of at least this size are not copied out of the request, because a memoryview
is then faster."""


def encode(
    kind: AnyKind, request_id: int, body: bytes, identity: Identity | None = None
) -> tuple[bytes, ...]:
    """Wrap an encoded request as the data of a log entry.

    As in etcd, the protobuf fields are written in the order of their numbers, so a
    membership request comes after the header.

    Args:
        body: the encoded request message of etcd's API for `kind`.
        identity: the user who made the request; None while authentication is off.
    Returns:
        The data in three pieces. Raft joins them, so the data is copied only once.
    """
    fields_of_header = b"\x08" + varint(request_id)
    if identity is not None:
        user = identity.user.encode()
        revision = varint(identity.revision)
        fields_of_header += b"\x12%b%b\x18%b" % (varint(len(user)), user, revision)
    header = _HEADER_TAG + varint(len(fields_of_header)) + fields_of_header
    before = _TAGS[kind] + varint(len(body))
    return (before, body, header) if kind < 100 else (header, before, body)


def encode_body(request: OwnRequest) -> tuple[RequestKind, bytes]:
    """Encode a request that this member itself creates.

    Returns:
        (kind, body) for `encode`.
    """
    kind, _, write = _CODECS[type(request)]
    name = _FIELDS[kind].name
    frame = raft_internal_pb2.InternalRaftRequest(**{name: write(request)})
    return kind, getattr(frame, name).SerializeToString()


def decode(data: bytes) -> tuple[int, Request, Identity | None]:
    """Decode the data of a log entry.

    Returns:
        (request id, request, user who made the request).
    Raises:
        ValueError: `data` is not an internal request, or miniet does not know its kind.
    """
    try:
        message = raft_internal_pb2.InternalRaftRequest.FromString(data)
    except Exception:  # protobuf's DecodeError is a plain Exception
        if is_v2_request(data):
            return *decode_v2_request(data), None
        parsed = _parse_field_by_field(data)
        if parsed is None:
            return _decode_unusual_txn(data)
        message = parsed
    for name, read in _READERS:
        if message.HasField(name):
            try:
                request = read(getattr(message, name))
            except InvalidSortOptionError:
                return _decode_unusual_txn(data)
            header = message.header
            return header.ID, request, _identity(header)
    raise ValueError("the entry has an unknown request type")


def needs_v3_facts(data: bytes) -> bool:
    """Return whether an entry is a fact in the form that etcd 3.4 cannot read."""
    facts = (ClusterVersionSetRequest, MemberAttributesSetRequest)
    try:
        return not is_v2_request(data) and isinstance(decode(data)[1], facts)
    except ValueError:  # such as the empty entry that begins a term
        return False


def revoked_lease(data: bytes) -> int | None:
    """Return the ID of the lease that an entry revokes; None for other entries."""
    if not data.startswith(_TAGS[RequestKind.LEASE_REVOKE]):
        return None
    request = decode(data)[1]
    return request.lease_id if isinstance(request, LeaseRevokeRequest) else None


def _identity(header: raft_internal_pb2.RequestHeader) -> Identity | None:
    return Identity(header.username, header.auth_revision) if header.username else None


def _parse_field_by_field(data: bytes) -> raft_internal_pb2.InternalRaftRequest | None:
    """Parse each field of an entry separately; return None if one is invalid.

    An entry nests the client's request one level deeper. A request that was exactly at
    protobuf's recursion limit therefore cannot be parsed as part of the whole entry.
    """
    message = raft_internal_pb2.InternalRaftRequest()
    try:
        for number, value in _submessages(data):
            descriptor = _FIELDS.get(number)
            if descriptor is not None and descriptor.message_type is not None:
                getattr(message, descriptor.name).MergeFromString(bytes(value))
    except Exception:  # protobuf's DecodeError is a plain Exception
        return None
    return message


def _decode_unusual_txn(data: bytes) -> tuple[int, Request, Identity | None]:
    """Decode a txn that etcd commits although `txn_request` cannot read it.

    Such a txn is nested beyond protobuf's recursion limit, or has an unknown sort
    option.

    Raises:
        ValueError: `data` is not such a txn; the message gives the reason.
    """
    try:
        parts = dict(_submessages(data))
        body = parts.get(RequestKind.TXN)
        if body is None:
            raise ValueError(
                "the request is malformed, or a name or password is not UTF-8"
            )
        header = raft_internal_pb2.RequestHeader.FromString(bytes(parts.get(100, b"")))
        return header.ID, _read_txn(body, 0), _identity(header)
    except Exception as error:  # protobuf's DecodeError is a plain Exception
        raise ValueError(f"cannot decode the entry data: {error}") from error


def _submessages(data: bytes | memoryview) -> list[tuple[int, memoryview]]:
    return [(n, value) for n, value in fields(data) if not isinstance(value, int)]


def _read_txn(data: memoryview, depth: int) -> TxnRequest:
    if depth > TXN_DEPTH_MAX:
        raise ValueError(f"a txn is nested more than {TXN_DEPTH_MAX} levels deep")
    txn = TxnRequest([], [], [])
    for number, value in _submessages(data):
        if number == rpc_pb2.TxnRequest.COMPARE_FIELD_NUMBER:
            txn.compare.append(_compare(rpc_pb2.Compare.FromString(bytes(value))))
        elif number == rpc_pb2.TxnRequest.SUCCESS_FIELD_NUMBER:
            txn.success.append(_read_operation(value, depth))
        elif number == rpc_pb2.TxnRequest.FAILURE_FIELD_NUMBER:
            txn.failure.append(_read_operation(value, depth))
    return txn


def _read_operation(data: memoryview, depth: int) -> TxnOp:
    nested = dict(_submessages(data)).get(rpc_pb2.RequestOp.REQUEST_TXN_FIELD_NUMBER)
    if nested is not None:
        return _read_txn(nested, depth + 1)
    message = rpc_pb2.RequestOp.FromString(bytes(data))
    try:
        return _operation(message)
    except InvalidSortOptionError:
        # Ignore the unknown sort option. Sorting affects only the response, and miniet
        # does not send it: an entry with such an option was proposed by a real etcd
        # member.
        message.request_range.ClearField("sort_order")
        message.request_range.ClearField("sort_target")
        return _operation(message)


def read_put(body: bytes) -> tuple[bytes, PutRequest]:
    """Decode a put request as the client sent it.

    Most puts have only a key and a value. This function decodes such puts by hand,
    which is three times as fast as the protobuf library when compiled with mypyc. All
    other puts go to the library.

    Returns:
        (`body`, decoded request).
    Raises:
        DecodeError: `body` is not a put request (the error is protobuf's).
    """
    size = len(body)
    if size > 2 and body[0] == _KEY_TAG and body[1] < 128:
        key_end = 2 + body[1]
        if key_end < size and body[key_end] == _VALUE_TAG:
            try:
                value_bytes, start = read_varint(body, key_end + 1)
            except ValueError:
                # Leave the invalid message to protobuf, which raises the right error.
                value_bytes = start = 0
            if start + value_bytes == size:
                value: bytes | memoryview = (
                    body[start:]
                    if value_bytes < _VIEWED_BYTES_MIN
                    else memoryview(body)[start:]
                )
                return body, PutRequest(body[2:key_end], value)
    return body, put_request(rpc_pb2.PutRequest.FromString(body))


def put_request(message: rpc_pb2.PutRequest) -> PutRequest:
    """Convert the protobuf message of a put."""
    return PutRequest(
        message.key,
        message.value,
        message.lease,
        message.prev_kv,
        message.ignore_value,
        message.ignore_lease,
    )


def delete_range_request(message: rpc_pb2.DeleteRangeRequest) -> DeleteRangeRequest:
    """Convert the protobuf message of a delete-range."""
    return DeleteRangeRequest(message.key, message.range_end, message.prev_kv)


def range_query(message: rpc_pb2.RangeRequest) -> RangeQuery:
    """Convert the protobuf message of a range.

    Raises:
        InvalidSortOptionError: the sort order or the sort target does not exist.
    """
    key = message.key
    if key and len(message.ListFields()) == 1:  # skip reading 12 default fields
        return RangeQuery(key)
    order = _SORT_ORDERS.get(message.sort_order)
    target = _SORT_TARGETS.get(message.sort_target)
    if not key and (order is None or target is None):
        # As in etcd, the empty key is reported before an invalid sort option;
        # `check_range` raises that error.
        return RangeQuery(key)
    if order is None:
        raise InvalidSortOptionError("sort order", message.sort_order)
    if target is None:
        raise InvalidSortOptionError("sort target", message.sort_target)
    return RangeQuery(
        key=key,
        range_end=message.range_end,
        limit=message.limit,
        revision=message.revision,
        sort_order=order,
        sort_target=target,
        serializable=message.serializable,
        keys_only=message.keys_only,
        count_only=message.count_only,
        min_mod_revision=message.min_mod_revision,
        max_mod_revision=message.max_mod_revision,
        min_create_revision=message.min_create_revision,
        max_create_revision=message.max_create_revision,
    )


def txn_request(message: rpc_pb2.TxnRequest) -> TxnRequest:
    """Convert the protobuf message of a txn, with nested txns."""
    # Copy each repeated field with `[:]`, because iterating over it directly is slow:
    # the iteration ends by raising an IndexError.
    return TxnRequest(
        list(map(_compare, message.compare[:])),
        list(map(_operation, message.success[:])),
        list(map(_operation, message.failure[:])),
    )


def _operation(message: rpc_pb2.RequestOp) -> TxnOp:
    kind = message.WhichOneof("request")
    return EmptyOp() if kind is None else _OPERATIONS[kind](getattr(message, kind))


_OPERAND_FIELDS: Final = {
    CompareTarget.VERSION: "version",
    CompareTarget.CREATE: "create_revision",
    CompareTarget.MOD: "mod_revision",
    CompareTarget.VALUE: "value",
    CompareTarget.LEASE: "lease",
}


def _compare(message: rpc_pb2.Compare) -> Compare:
    target = int(message.target)
    name = _OPERAND_FIELDS.get(target)  # type: ignore[call-overload]
    return Compare(
        message.key,
        message.range_end,
        message.result,
        target,
        # As in etcd, a field that is not set has the value zero.
        0 if name is None else getattr(message, name),
    )


_OPERATIONS: Final[dict[str, Callable[[Any], TxnOp]]] = {
    "request_put": put_request,
    "request_range": range_query,
    "request_delete_range": delete_range_request,
    "request_txn": txn_request,
}


# Maps a request class to its kind, its decoder and its encoder. Only requests that a
# member creates itself have an encoder. The most frequent kind is first.
_CODECS: Final[dict[type, tuple[RequestKind, Callable[[Any], Request], Any]]] = {
    PutRequest: (RequestKind.PUT, put_request, None),
    TxnRequest: (RequestKind.TXN, txn_request, None),
    DeleteRangeRequest: (RequestKind.DELETE_RANGE, delete_range_request, None),
    LeaseGrantRequest: (
        RequestKind.LEASE_GRANT,
        lambda m: LeaseGrantRequest(m.ID, m.TTL),
        None,
    ),
    LeaseRevokeRequest: (
        RequestKind.LEASE_REVOKE,
        lambda m: LeaseRevokeRequest(m.ID),
        lambda r: {"ID": r.lease_id},
    ),
    LeaseCheckpointRequest: (
        RequestKind.LEASE_CHECKPOINT,
        lambda m: LeaseCheckpointRequest(
            [(each.ID, each.remaining_TTL) for each in m.checkpoints]
        ),
        lambda r: {
            "checkpoints": [{"ID": i, "remaining_TTL": ttl} for i, ttl in r.checkpoints]
        },
    ),
    CompactionRequest: (
        RequestKind.COMPACTION,
        lambda m: CompactionRequest(m.revision, m.physical),
        lambda r: {"revision": r.revision, "physical": r.physical},
    ),
    # As in etcd, an unknown action or alarm type is kept as a plain number.
    AlarmRequest: (
        RequestKind.ALARM,
        lambda m: AlarmRequest(m.action, m.memberID, m.alarm),
        lambda r: {"action": r.action, "memberID": r.member_id, "alarm": r.alarm},
    ),
    ClusterVersionSetRequest: (
        RequestKind.CLUSTER_VERSION_SET,
        lambda m: ClusterVersionSetRequest(m.ver),
        lambda r: {"ver": r.version},
    ),
    DowngradeInfoSetRequest: (
        RequestKind.DOWNGRADE_INFO_SET,
        lambda m: DowngradeInfoSetRequest(m.ver if m.enabled else ""),
        lambda r: {"enabled": bool(r.target), "ver": r.target},
    ),
    MemberAttributesSetRequest: (
        RequestKind.MEMBER_ATTRIBUTES_SET,
        lambda m: MemberAttributesSetRequest(
            m.member_ID,
            m.member_attributes.name,
            tuple(m.member_attributes.client_urls),
        ),
        lambda r: {
            "member_ID": r.member_id,
            "member_attributes": {"name": r.name, "client_urls": r.client_urls},
        },
    ),
}

_FIELDS: Final = raft_internal_pb2.InternalRaftRequest.DESCRIPTOR.fields_by_number
_READERS: Final[list[tuple[str, Callable[[Any], Request]]]] = [
    *((_FIELDS[kind].name, read) for kind, read, _ in _CODECS.values()),
    *((_FIELDS[kind].name, partial(read_auth_request, kind)) for kind in AuthKind),
    ("downgrade_version_test", lambda _: V2Request()),  # a no-op in etcd too
]
