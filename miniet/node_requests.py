"""The toy node's requests: their checks, their conversion, and etcd's errors."""

from collections import Counter
from typing import TYPE_CHECKING, Any, Never

from google.protobuf.message import Message

from miniet import lease, mvcc
from miniet.errors import RequestError
from miniet.pb import rpc_pb2 as pb
from miniet.releases import MAX_REQUEST_BYTES

ENTRY_HEADER_BYTES = 14
"""The header with a request ID that etcd adds to each entry; the node needs none."""
REQUEST_BYTES_MAX = MAX_REQUEST_BYTES - ENTRY_HEADER_BYTES
TXN_OPERATIONS_MAX = 128  # --max-txn-ops

UNSUPPORTED = {
    "compare",
    "failure",
    "request_range",
    "request_txn",
    "prev_kv",
    "ignore_value",
    "ignore_lease",
    "filters",
    "fragment",
    "progress_notify",
    "progress_request",
}
ERRORS: dict[type[RequestError], tuple[str, str]] = {
    mvcc.CompactedError: ("OUT_OF_RANGE", "mvcc: required revision has been compacted"),
    mvcc.FutureRevisionError: (
        "OUT_OF_RANGE",
        "mvcc: required revision is a future revision",
    ),
    lease.LeaseNotFoundError: ("NOT_FOUND", "requested lease not found"),
    lease.LeaseExistsError: ("FAILED_PRECONDITION", "lease already exists"),
    lease.LeaseTtlTooLargeError: ("OUT_OF_RANGE", "too large lease TTL"),
}


def unsupported(feature: str) -> str:
    """Return the message for something that only the full server has."""
    return f"the toy node does not support {feature}; use miniet.Server"


class PointsToServer:
    """Makes the error for a missing attribute name `Server`."""

    if not TYPE_CHECKING:  # a type checker should still report unknown names

        def __getattr__(self, name: str) -> Never:
            raise AttributeError(unsupported(repr(name)), name=name, obj=self)


def fields(message: Message) -> dict[str, Any]:
    """Return the fields that are set. The store's arguments have the same names."""
    return {field.name: value for field, value in message.ListFields()}


def reject_unsupported(request: Message) -> None:
    """Raise `NotImplementedError` if the request has an option that the node lacks."""
    for field, _ in request.ListFields():
        if field.name in UNSUPPORTED:
            raise NotImplementedError(unsupported(field.name))


def check(request: Message) -> None:
    """Reject a request before it can reach the raft log, as etcd's API layer does."""
    reject_unsupported(request)
    if getattr(request, "key", None) == b"":
        raise RequestError("key is not provided")
    if isinstance(request, pb.TxnRequest):
        _check_txn(request)


def _check_txn(request: pb.TxnRequest) -> None:
    if len(request.success) > TXN_OPERATIONS_MAX:
        raise RequestError("too many operations in txn request")
    puts: Counter[bytes] = Counter()
    deletes: set[bytes] = set()
    for operation in request.success:
        reject_unsupported(operation)
        put, delete = operation.request_put, operation.request_delete_range
        if put.lease or delete.range_end:
            raise NotImplementedError(unsupported("a lease or a range in a txn"))
        check(put if operation.HasField("request_put") else delete)
        if put.key:
            puts[put.key] += 1
        else:
            deletes.add(delete.key)
    if any(count > 1 or key in deletes for key, count in puts.items()):
        raise RequestError("duplicate key given in txn request")


def range_query(request: pb.RangeRequest) -> mvcc.RangeQuery:
    """Convert a range request for the store."""
    options = fields(request)
    try:
        options["sort_order"] = mvcc.SortOrder(request.sort_order)
        options["sort_target"] = mvcc.SortTarget(request.sort_target)
    except ValueError:
        raise RequestError("invalid sort option") from None
    return mvcc.RangeQuery(**options)


def unwrap(wrapper: Message) -> Any:
    """Return the one request inside an entry's message or a txn's operation."""
    (request,) = fields(wrapper).values()
    return request


def txn_response(responses: list[Message]) -> pb.TxnResponse:
    """Wrap the responses to a txn's puts and deletes."""
    result = pb.TxnResponse(succeeded=True)
    for response in responses:
        if isinstance(response, pb.PutResponse):
            result.responses.add(response_put=response)
        else:
            result.responses.add(response_delete_range=response)
    return result


def status_of(error: RequestError) -> tuple[str, str]:
    """Return etcd's gRPC code and text for an error; its clients compare both."""
    if type(error) is RequestError:  # the node's own, which have etcd's text
        return "INVALID_ARGUMENT", f"etcdserver: {error}"
    if type(error) in ERRORS:
        code, text = ERRORS[type(error)]
        return code, f"etcdserver: {text}"
    return "UNKNOWN", str(error)
