"""Checks the permissions of a request, when it is applied or served as a read.

A txn needs the permissions of both branches, whichever will run.

Older etcd releases skip some checks within a txn. Under the rules of such a release,
`check` skips them too, because a committed entry must have the same outcome on all
members. The server then runs the full check before it proposes a txn, so
miniet's own clients cannot exploit the skipped checks.

Source: etcd v3.6.14 server/etcdserver/apply/apply_auth.go.
"""

from typing import Final

from miniet.auth import Access, AuthStore, Identity
from miniet.engine.auth_calls import AUTH_CALLS, AuthKind, AuthRequest
from miniet.engine.requests import (
    DeleteRangeRequest,
    LeaseRevokeRequest,
    PutRequest,
    Request,
    TxnOp,
    TxnRequest,
)
from miniet.lease import Lessor
from miniet.mvcc import RangeQuery
from miniet.releases import NEWEST_RELEASE, Release, release_of

# The request types that write keys. A constant, because building `PutRequest |
# DeleteRangeRequest` on each call would take longer than checking a put.
_KEYED: Final = (PutRequest, DeleteRangeRequest)
_STRICT: Final = release_of(NEWEST_RELEASE)


class Authorization:
    """Checks requests against the permissions of the user who made them."""

    def __init__(self, auth: AuthStore, access: Access, lessor: Lessor) -> None:
        self.auth = auth
        self._access = access
        self._lessor = lessor

    def check(
        self, identity: Identity | None, request: Request, release: Release = _STRICT
    ) -> None:
        """Reject a request if its user lacks a permission that `release` checks.

        Requests that have no keys, such as compactions, were checked before they were
        proposed.

        Raises:
            NoUserError, OldAuthRevisionError, PermissionDeniedError
        """
        if isinstance(request, _KEYED):
            self.check_operation(identity, request)
        elif isinstance(request, TxnRequest):
            self._check_txn(identity, request, release)
        elif isinstance(request, LeaseRevokeRequest):
            self.check_lease_writes(identity, request.lease_id)
        elif isinstance(request, AuthRequest):
            self._check_auth_request(identity, request)

    def _check_txn(
        self, identity: Identity | None, txn: TxnRequest, release: Release
    ) -> None:
        access = self._access
        for compare in txn.compare:
            access.check_read(identity, compare.key, compare.range_end)
        for op in (*txn.success, *txn.failure):
            if isinstance(op, TxnRequest):
                if release.authorizes_nested_txns:
                    self._check_txn(identity, op, release)
            elif isinstance(op, PutRequest) and not release.authorizes_txn_put_options:
                access.check_write(identity, op.key)
            else:
                self.check_operation(identity, op)

    def check_operation(self, identity: Identity | None, operation: TxnOp) -> None:
        """Reject an operation or a txn that touches keys without permission."""
        access = self._access
        if isinstance(operation, PutRequest):
            access.check_write(identity, operation.key)
            if operation.lease:
                # Attaching a key to a lease requires the same permissions as revoking
                # that lease.
                self.check_lease_writes(identity, operation.lease)
            if operation.prev_kv:
                access.check_read(identity, operation.key)
        elif isinstance(operation, DeleteRangeRequest):
            access.check_write(identity, operation.key, operation.range_end)
            if operation.prev_kv:
                access.check_read(identity, operation.key, operation.range_end)
        elif isinstance(operation, RangeQuery):
            access.check_read(identity, operation.key, operation.range_end)
        elif isinstance(operation, TxnRequest):
            self._check_txn(identity, operation, _STRICT)

    def check_read(self, identity: Identity | None, operation: TxnOp) -> None:
        """Check a range or a read-only txn, which bypasses the raft log."""
        self.check_operation(identity, operation)
        self._access.check_present(identity)

    def check_lease_writes(self, identity: Identity | None, lease_id: int) -> None:
        """Require write permission for every key that is attached to a lease."""
        for key in self._keys_to_check(identity, lease_id):
            self._access.check_write(identity, key)

    def _keys_to_check(self, identity: Identity | None, lease_id: int) -> list[bytes]:
        """Return the keys of a lease whose permissions must be checked.

        The list is empty for `root`, which may write all keys; that saves a possibly
        long check.
        """
        lease = self._lessor.lookup(lease_id)
        if lease is None or not lease.key_count or self._access.is_root(identity):
            return []
        return lease.sorted_keys()

    def _check_auth_request(
        self, identity: Identity | None, request: AuthRequest
    ) -> None:
        if AUTH_CALLS[request.kind].needs_root:
            self._access.check_root(identity)
        elif request.kind == AuthKind.ROLE_GET:
            self._access.check_role(identity, request.arguments[0])
        elif request.kind == AuthKind.USER_GET and (
            identity is None or identity.user != request.arguments[0]
        ):
            self._access.check_root(identity)
