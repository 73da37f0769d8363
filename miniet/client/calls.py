"""`Calls`: the calls that `EtcdClient` and `miniet.ToyNode` share; it needs no grpcio.

Each one builds etcd's request, passes it to `call`, and unpacks the response.
"""

from abc import abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from google.protobuf.message import Message

from miniet.client.errors import ClientError
from miniet.common.keys import prefix_range, to_bytes
from miniet.common.protowire import NESTED_TOO_DEEPLY, NESTING_MAX
from miniet.pb import kv_pb2, rpc_pb2

LONG_TIMEOUT_S = 600.0
"""Timeout of compaction and defragmentation, which take longer on a large database."""

Values = Mapping[Any, str | bytes | None]

REQUEST_NAMES = {
    f"{service.name}/{method.name}": method.input_type.name
    for service in rpc_pb2.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


# Not an ABC, whose metaclass would conflict with that of a user's subclass.
class Calls:
    """Calls for keys, leases and maintenance.

    A `str` key or value is encoded as UTF-8. Keys and values are returned as bytes.
    """

    @abstractmethod
    def call[Response: Message](
        self,
        method: str,
        request: Message,
        response_type: type[Response],
        *,
        timeout_s: float | None = None,
    ) -> Response:
        """Return the response to a request, or raise `ClientError`."""

    def get(self, key: str | bytes, *, revision: int = 0) -> bytes | None:
        """Return a key's value, now or at `revision`; None if it does not exist.

        Raises:
            CompactedError: `revision` has been compacted.
        """
        found = self.range(key, revision=revision).kvs
        return found[0].value if found else None

    def put(self, key: str | bytes, value: str | bytes = b"", *, lease: int = 0) -> int:
        """Write a key and return the new revision."""
        request = rpc_pb2.PutRequest(
            key=to_bytes(key), value=to_bytes(value), lease=lease
        )
        response = self.call("KV/Put", request, rpc_pb2.PutResponse)
        return int(response.header.revision)

    def range(
        self,
        key: str | bytes,
        range_end: str | bytes = b"",
        *,
        prefix: bool = False,
        **options: Any,
    ) -> rpc_pb2.RangeResponse:
        """Read a key, a range or a prefix, and return the RangeResponse.

        Args:
            options: other fields of the RangeRequest, such as `limit` or `revision`.
        Raises:
            CompactedError: `revision` has been compacted.
        """
        key, range_end = interval(key, range_end, prefix)
        request = rpc_pb2.RangeRequest(key=key, range_end=range_end, **options)
        return self.call("KV/Range", request, rpc_pb2.RangeResponse)

    def revision(self) -> int:
        """Return the current revision, which includes every acknowledged write."""
        try:
            return int(self.range(b"\0", count_only=True).header.revision)
        except ClientError as error:
            if error.code != "PERMISSION_DENIED":
                raise
        # Permission for the range request was denied, so send an empty txn, which any
        # user may do. The txn returns the member's local revision. That revision is
        # current, because the member caught up with the leader before it denied the
        # range request.
        return int(self.txn().header.revision)

    def delete(
        self, key: str | bytes, range_end: str | bytes = b"", *, prefix: bool = False
    ) -> int:
        """Delete a key, a range or a prefix, and return the number of deleted keys."""
        key, range_end = interval(key, range_end, prefix)
        request = rpc_pb2.DeleteRangeRequest(key=key, range_end=range_end)
        response = self.call("KV/DeleteRange", request, rpc_pb2.DeleteRangeResponse)
        return int(response.deleted)

    def txn(
        self,
        request: rpc_pb2.TxnRequest | None = None,
        *,
        compare: Values | None = None,
        success: Values | None = None,
        failure: Values | None = None,
        lease: int = 0,
    ) -> rpc_pb2.TxnResponse:
        """Run a transaction and return the TxnResponse.

            client.txn(compare={"owner": None}, success={"owner": "me"}).succeeded

        Args:
            request: a complete request, instead of the other arguments.
            compare: expected values by key; None expects that the key does not exist.
            success: values to write if all comparisons hold; None deletes the key.
            failure: values to write otherwise.
            lease: the ID of a lease, to which the puts of both branches are attached.
        """
        if request is None:
            request = rpc_pb2.TxnRequest(
                compare=[_comparison(*each) for each in _items(compare)],
                success=[_operation(*each, lease) for each in _items(success)],
                failure=[_operation(*each, lease) for each in _items(failure)],
            )
        elif isinstance(request, Mapping):
            raise TypeError("txn() takes its writes as success={key: value}")
        elif compare or success or failure:
            raise TypeError(
                "txn() takes either a request or compare, success and failure, but "
                "not both"
            )
        elif lease:
            raise TypeError("txn() cannot add a lease to a request; set it in each put")
        return self.call("KV/Txn", request, rpc_pb2.TxnResponse)

    def compact(self, revision: int, *, physical: bool = True) -> None:
        """Compact the history before `revision`.

        Args:
            physical: wait until the server has deleted the old revisions.
        """
        request = rpc_pb2.CompactionRequest(revision=revision, physical=physical)
        self.call(
            "KV/Compact", request, rpc_pb2.CompactionResponse, timeout_s=LONG_TIMEOUT_S
        )

    def defragment(self) -> None:
        """Defragment the database. The server blocks other requests meanwhile."""
        self.call(
            "Maintenance/Defragment",
            rpc_pb2.DefragmentRequest(),
            rpc_pb2.DefragmentResponse,
            timeout_s=LONG_TIMEOUT_S,
        )

    def lease(self, ttl: int) -> int:
        """Create a lease of `ttl` seconds; return its ID, for `put(..., lease=ID)`."""
        return self.grant(ttl)

    def grant(self, ttl_s: int, *, lease: int = 0) -> int:
        """Create a lease and return its ID; if `lease` is 0, the server chooses it."""
        request = rpc_pb2.LeaseGrantRequest(ID=lease, TTL=ttl_s)
        return self.call("Lease/LeaseGrant", request, rpc_pb2.LeaseGrantResponse).ID

    def ttl(self, lease: int) -> int:
        """Return a lease's remaining whole seconds; -1 if it does not exist."""
        request = rpc_pb2.LeaseTimeToLiveRequest(ID=lease)
        response_type = rpc_pb2.LeaseTimeToLiveResponse
        return int(self.call("Lease/LeaseTimeToLive", request, response_type).TTL)

    def keep_alive(self, lease: int) -> int:
        """Renew a lease once and return its TTL; 0 if it has expired."""
        request = rpc_pb2.LeaseKeepAliveRequest(ID=lease)
        response_type = rpc_pb2.LeaseKeepAliveResponse
        # On the wire, a stream with one message each way is a unary call.
        return int(self.call("Lease/LeaseKeepAlive", request, response_type).TTL)

    def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes its keys."""
        request = rpc_pb2.LeaseRevokeRequest(ID=lease)
        self.call("Lease/LeaseRevoke", request, rpc_pb2.LeaseRevokeResponse)


class Event(NamedTuple):
    """A change of one key; `type` is `"PUT"` or `"DELETE"`."""

    type: str
    key: bytes
    value: bytes
    revision: int


def event_of(message: kv_pb2.Event) -> Event:
    """Convert an event of a WatchResponse."""
    kv = message.kv
    return Event("DELETE" if message.type else "PUT", kv.key, kv.value, kv.mod_revision)


def check_request(method: str, request: object) -> None:
    """Raise `TypeError` if a request has the wrong type for one of etcd's methods.

    Types are compared by name, because other etcd clients have their own classes.
    A txn whose response could be nested too deeply to parse raises `ClientError`.
    """
    expected = REQUEST_NAMES.get(method.removeprefix("/etcdserverpb."))
    if isinstance(request, Message):
        fits = request.DESCRIPTOR.name == expected
    else:  # any object that can serialize itself is accepted
        fits = hasattr(request, "SerializeToString") and not isinstance(request, type)
    if expected and not fits:
        given = type(request).__name__
        raise TypeError(f"{method} takes a miniet.pb.rpc_pb2.{expected}, not {given}")
    if expected == "TxnRequest" and isinstance(request, Message):
        _check_nesting(request, 1)


def _check_nesting(txn: Any, depth: int) -> None:
    if depth > NESTING_MAX:
        raise ClientError(f"the txn was not sent: {NESTED_TOO_DEEPLY}", "INTERNAL")
    for operation in (*txn.success, *txn.failure):
        if operation.WhichOneof("request") == "request_txn":
            _check_nesting(operation.request_txn, depth + 1)


def interval(
    key: str | bytes, range_end: str | bytes, prefix: bool
) -> tuple[bytes, bytes]:
    """Return the `key` and `range_end` of a request."""
    if prefix and range_end:
        raise TypeError("pass either range_end or prefix=True, but not both")
    if prefix:
        return prefix_range(to_bytes(key))
    return to_bytes(key), to_bytes(range_end or b"")


def _items(values: Values | None) -> Iterable[tuple[Any, str | bytes | None]]:
    if values and not hasattr(values, "items"):
        raise TypeError(f"txn() takes mappings of keys to values, not {values!r:.80}")
    return (values or {}).items()


def _comparison(key: str | bytes, value: str | bytes | None) -> rpc_pb2.Compare:
    if value is None:
        return rpc_pb2.Compare(key=to_bytes(key), target="VERSION", version=0)
    return rpc_pb2.Compare(key=to_bytes(key), target="VALUE", value=to_bytes(value))


def _operation(
    key: str | bytes, value: str | bytes | None, lease: int
) -> rpc_pb2.RequestOp:
    if value is None:
        return rpc_pb2.RequestOp(request_delete_range={"key": to_bytes(key)})
    return rpc_pb2.RequestOp(
        request_put={"key": to_bytes(key), "value": to_bytes(value), "lease": lease}
    )
