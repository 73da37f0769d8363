"""Converts the model's requests to protobuf, and protobuf responses to model types."""

from typing import Any

from miniet.pb import kv_pb2, rpc_pb2
from miniet.testing.api import (
    Answer,
    Change,
    Compact,
    Compare,
    CompareTarget,
    Defragment,
    DeleteAnswer,
    DeleteRange,
    Done,
    Grant,
    HashAnswer,
    HashKV,
    Operation,
    Outcome,
    Put,
    PutAnswer,
    Range,
    RangeAnswer,
    Request,
    Revoke,
    Txn,
    TxnAnswer,
    Watch,
    WatchEvent,
)

METHODS: dict[type, tuple[str, Any]] = {
    Range: ("KV/Range", rpc_pb2.RangeResponse),
    Put: ("KV/Put", rpc_pb2.PutResponse),
    DeleteRange: ("KV/DeleteRange", rpc_pb2.DeleteRangeResponse),
    Txn: ("KV/Txn", rpc_pb2.TxnResponse),
    Compact: ("KV/Compact", rpc_pb2.CompactionResponse),
    Grant: ("Lease/LeaseGrant", rpc_pb2.LeaseGrantResponse),
    Revoke: ("Lease/LeaseRevoke", rpc_pb2.LeaseRevokeResponse),
    HashKV: ("Maintenance/HashKV", rpc_pb2.HashKVResponse),
    Defragment: ("Maintenance/Defragment", rpc_pb2.DefragmentResponse),
}
"""The gRPC method and the response type of each unary request."""

_SAME_FIELDS: dict[type, Any] = {
    Range: rpc_pb2.RangeRequest,
    Put: rpc_pb2.PutRequest,
    DeleteRange: rpc_pb2.DeleteRangeRequest,
    Compact: rpc_pb2.CompactionRequest,
    HashKV: rpc_pb2.HashKVRequest,
    Defragment: rpc_pb2.DefragmentRequest,
}
_OPERATIONS = {
    Put: "request_put",
    DeleteRange: "request_delete_range",
    Range: "request_range",
    Txn: "request_txn",
}
_OPERANDS: dict[int, str] = {
    CompareTarget.VERSION: "version",
    CompareTarget.CREATE: "create_revision",
    CompareTarget.MOD: "mod_revision",
    CompareTarget.VALUE: "value",
    CompareTarget.LEASE: "lease",
}


def message(request: Request) -> Any:
    """Convert a request to its protobuf message."""
    match request:
        case Txn():
            return rpc_pb2.TxnRequest(
                compare=map(_compare, request.compare),
                success=map(_operation, request.success),
                failure=map(_operation, request.failure),
            )
        case Grant():
            return rpc_pb2.LeaseGrantRequest(ID=request.lease_id, TTL=request.ttl_s)
        case Revoke():
            return rpc_pb2.LeaseRevokeRequest(ID=request.lease_id)
        case Watch():
            fields = dict(vars(request))
            filters = {"NOPUT": fields.pop("no_put")}
            filters["NODELETE"] = fields.pop("no_delete")
            fields["filters"] = [name for name, is_set in filters.items() if is_set]
            return rpc_pb2.WatchCreateRequest(**fields)
    return _SAME_FIELDS[type(request)](**vars(request))


def _operation(request: Operation) -> rpc_pb2.RequestOp:
    return rpc_pb2.RequestOp(**{_OPERATIONS[type(request)]: message(request)})


def _compare(compare: Compare) -> rpc_pb2.Compare:
    fields = dict(vars(compare))
    fields[_OPERANDS[compare.target]] = fields.pop("operand")
    return rpc_pb2.Compare(**fields)


def outcome(response: Any) -> Outcome:
    """Convert a unary protobuf response to the model's response type."""
    match response:
        case rpc_pb2.CompactionResponse() | rpc_pb2.LeaseRevokeResponse():
            return Done(response.header.revision)
        case rpc_pb2.HashKVResponse():
            return HashAnswer(response.hash, response.compact_revision)
        case rpc_pb2.LeaseGrantResponse() | rpc_pb2.DefragmentResponse():
            return None
    return _answer(response)


def _answer(response: Any) -> Answer:
    revision = response.header.revision
    match response:
        case rpc_pb2.RangeResponse():
            pairs = [*map(_pair, response.kvs)]
            return RangeAnswer(revision, pairs, response.count, response.more)
        case rpc_pb2.PutResponse():
            return PutAnswer(revision, _previous(response))
        case rpc_pb2.DeleteRangeResponse():
            previous = [*map(_pair, response.prev_kvs)]
            return DeleteAnswer(revision, response.deleted, previous)
    parts = [part for each in response.responses for _, part in each.ListFields()]
    return TxnAnswer(revision, response.succeeded, [*map(_answer, parts)])


def event(sent: kv_pb2.Event) -> WatchEvent:
    """Convert a protobuf event to a change and the previous key-value pair."""
    if sent.type == kv_pb2.Event.DELETE:
        return Change(sent.kv.mod_revision, 0, sent.kv.key, None), _previous(sent)
    return _pair(sent.kv), _previous(sent)


def _previous(holder: Any) -> Change | None:
    return _pair(holder.prev_kv) if holder.HasField("prev_kv") else None


def _pair(kv: kv_pb2.KeyValue) -> Change:
    """Convert a `KeyValue`. `sub` is 0, because the API has no sub revisions."""
    return Change(
        kv.mod_revision, 0, kv.key, kv.value, kv.create_revision, kv.version, kv.lease
    )
