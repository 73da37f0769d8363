"""Protobuf messages and etcd's errors, for the toy node and its gRPC server."""

from typing import Any

from google.protobuf.message import Message

from miniet.engine.results import DeleteRangeResult, OpResult, PutResult, TxnResult
from miniet.errors import RequestError
from miniet.lease import Lessor
from miniet.mvcc import RangeResult, Store
from miniet.node.limits import unsupported
from miniet.pb import rpc_pb2 as pb
from miniet.releases import BASE_RELEASE, MAX_REQUEST_BYTES
from miniet.server.rpc import rpc_errors

ENTRY_HEADER_BYTES = 14
"""Size of the header with a request ID that etcd adds to each raft entry. The toy
node's entries do not have it."""
REQUEST_BYTES_MAX = MAX_REQUEST_BYTES - ENTRY_HEADER_BYTES

UNSUPPORTED = {"filters", "fragment", "progress_notify", "progress_request"}
"""Watch options that the toy node's gRPC server does not support."""

_FIELD_IN_TXN = {
    PutResult: "response_put",
    DeleteRangeResult: "response_delete_range",
    RangeResult: "response_range",
    TxnResult: "response_txn",
}


def fields(message: Message) -> dict[str, Any]:
    """Return the fields that are set, for use as the store's keyword arguments."""
    return {field.name: value for field, value in message.ListFields()}


def reject_unsupported(request: Message) -> None:
    """Raise `NotImplementedError` if the request has an option that the node lacks."""
    for field, _ in request.ListFields():
        if field.name in UNSUPPORTED:
            raise NotImplementedError(unsupported(field.name))


def received(request: Message) -> Message:
    """Convert a txn to miniet's class, because other clients have their own."""
    if request.DESCRIPTOR.name != "TxnRequest":
        return request
    return pb.TxnRequest.FromString(request.SerializeToString())


def fill(response: Any, result: OpResult) -> Any:
    """Copy a result into the empty response of the same kind, and return that."""
    response.header.revision = result.revision
    match result:
        case PutResult(prev_kv=bytes(previous)):
            response.prev_kv.MergeFromString(previous)
        case DeleteRangeResult():
            response.deleted = result.deleted
            for kv in result.prev_kvs:
                response.prev_kvs.add().MergeFromString(kv)
        case RangeResult():
            response.count, response.more = result.count, result.more
            for kv in result.kvs:
                response.kvs.add().MergeFromString(kv)
        case TxnResult():
            response.header.revision = 0  # etcd sets it only in the outermost txn
            response.succeeded = result.succeeded
            for each in result.responses:
                fill(getattr(response.responses.add(), _FIELD_IN_TXN[type(each)]), each)
    return response


def time_to_live(
    lessor: Lessor, request: pb.LeaseTimeToLiveRequest
) -> pb.LeaseTimeToLiveResponse:
    """Look up a lease; its TTL is -1 if it does not exist."""
    found = lessor.time_to_live(request.ID, request.keys)
    remaining_s, granted_s, keys = found or (-1, 0, [])
    return pb.LeaseTimeToLiveResponse(
        ID=request.ID, TTL=remaining_s, grantedTTL=granted_s, keys=keys
    )


def hash_kv(store: Store, request: pb.HashKVRequest) -> pb.HashKVResponse:
    """Hash the store's history up to a revision."""
    found = store.hash_by_revision(request.revision)
    return pb.HashKVResponse(
        hash=found.hash,
        compact_revision=found.compact_revision,
        hash_revision=found.revision if store.release.has_storage_version else 0,
    )


def status_of(error: RequestError) -> tuple[str, str]:
    """Return etcd's gRPC code and text for an error; its clients compare both."""
    # The errors that a node can raise have the same status in every release.
    status = rpc_errors.status_of(error, BASE_RELEASE)
    return status.code.name, status.message
