"""`Applier`: applies the requests in the log; nothing else changes the state.

Source: etcd v3.4.9 etcdserver/apply.go. `Applier` does its checks in the order of
etcd's chain of appliers (corrupt, no space, auth, quota, backend).

Up to 3.5.35, an alarm replaces that chain with one that checks no permission. Under the
rules of such a release, that check is skipped here too, because a committed entry must
have the same outcome on all members. The server runs `check_fully` before it proposes a
request, so miniet's own clients cannot exploit that.

Such a member checks again after a restart, and then disagrees with its peers about an
entry that fails the check. So miniet proposes no such entry; see `identity_to_propose`.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from miniet.auth import AuthStore, Identity
from miniet.auth.store import ROOT
from miniet.clock import Clock
from miniet.common.steps import Steps
from miniet.engine import txn
from miniet.engine.alarms import Alarms
from miniet.engine.auth_calls import AUTH_CALLS, PASSWORD_KINDS, AuthKind, AuthRequest
from miniet.engine.authorization import Authorization
from miniet.engine.config import OnApplied
from miniet.engine.consistent_index import ConsistentIndex
from miniet.engine.errors import CorruptError, NoSpaceError
from miniet.engine.membership import Membership
from miniet.engine.ports import EngineBackend
from miniet.engine.quota import (
    LEASE_GRANT_COST_BYTES,
    Quota,
    put_cost_bytes,
    txn_cost_bytes,
)
from miniet.engine.requests import (
    AlarmRequest,
    AlarmType,
    ClusterVersionSetRequest,
    CompactionRequest,
    DeleteRangeRequest,
    DowngradeInfoSetRequest,
    LeaseCheckpointRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    MemberAttributesSetRequest,
    PutRequest,
    Request,
    TxnRequest,
    V2Request,
)
from miniet.engine.results import (
    AlarmResult,
    ApplyResult,
    AuthResult,
    CompactionResult,
    DeleteRangeResult,
    DoneResult,
    LeaseGrantResult,
    LeaseRevokeResult,
    PutResult,
    TxnResult,
)
from miniet.engine.versions import Versions
from miniet.errors import InvariantError
from miniet.lease import Lessor
from miniet.mvcc import Store
from miniet.releases import Release

# Cached as constants, because looking up an enum member takes longer than checking for
# an alarm.
_CORRUPT: Final = AlarmType.CORRUPT
_NOSPACE: Final = AlarmType.NOSPACE

# An entry is denied if its auth revision is older than the store's. This one never is.
_LAST_AUTH_REVISION: Final = (1 << 63) - 1

# Requests that a member with a CORRUPT alarm refuses.
_REFUSED_WHEN_CORRUPT: Final = (
    PutRequest,
    DeleteRangeRequest,
    TxnRequest,
    CompactionRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
)


@dataclass(slots=True)
class Applier:
    """Applies requests to the state, one at a time, in the order of the log."""

    backend: EngineBackend
    store: Store
    lessor: Lessor
    alarms: Alarms
    membership: Membership
    quota: Quota
    versions: Versions
    release: Release
    authorization: Authorization
    consistent_index: ConsistentIndex
    clock: Clock
    slow_apply_s: float
    on_applied: OnApplied | None
    hash_password: Callable[[str], bytes] | None = None
    slow_applies_total: int = field(init=False)
    auth: AuthStore = field(init=False)
    _handlers: dict[type, Callable[[Any], ApplyResult]] = field(init=False)
    _long_handlers: dict[type, Callable[[Any], Steps[ApplyResult]]] = field(init=False)

    def __post_init__(self) -> None:
        self.slow_applies_total = 0
        self.auth = self.authorization.auth
        # Handlers that run in steps, because their work can grow with the size of the
        # store.
        self._long_handlers = {
            DeleteRangeRequest: self._delete_range,
            TxnRequest: self._txn,
            LeaseRevokeRequest: self._lease_revoke,
        }
        self._handlers = {
            PutRequest: self._put,
            CompactionRequest: self._compact,
            LeaseGrantRequest: self._lease_grant,
            LeaseCheckpointRequest: self._lease_checkpoint,
            AlarmRequest: self._alarm,
            AuthRequest: self._auth_request,
            ClusterVersionSetRequest: self._cluster_version_set,
            DowngradeInfoSetRequest: self._downgrade_info_set,
            MemberAttributesSetRequest: self._member_attributes_set,
            V2Request: lambda _: DoneResult(),
        }

    def apply_steps(
        self, request: Request, identity: Identity | None = None
    ) -> Steps[ApplyResult]:
        """Apply one request; its changes become visible in the last step.

        Args:
            identity: the user who made the request.
        Raises:
            RequestError: the request is refused, and the state did not change.
            NoSpaceError: the space quota is exceeded. If no NOSPACE alarm was active,
                the write was still applied, because all members must apply it.
        """
        begun_s = self.clock.monotonic_s()
        is_done = False
        try:
            fits = self._check(request, identity)
            handler = self._handlers.get(type(request))
            if handler is not None:
                result = handler(request)
            else:
                result = yield from self._long_handlers[type(request)](request)
            if not fits:
                raise NoSpaceError
            is_done = True
        finally:
            duration_s = self.clock.monotonic_s() - begun_s
            if duration_s > self.slow_apply_s:
                self.slow_applies_total += 1
            if self.on_applied is not None:
                self.on_applied(request, is_done, duration_s)
        return result

    def _check(self, request: Request, identity: Identity | None) -> bool:
        """Reject a request that must not run; return whether it fits the quota."""
        release = self.release
        cost_bytes = _cost_bytes(request, release.counts_nested_puts)
        self._check_alarms(request, cost_bytes)
        if self.auth.is_enabled and (
            release.authorizes_during_alarms or not self.alarms.is_newly_raised
        ):
            self.authorization.check(identity, request, release)
        return not cost_bytes or self.quota.allows(self.backend.size_bytes, cost_bytes)

    def _check_alarms(self, request: Request, cost_bytes: int) -> None:
        """Reject writes during CORRUPT, and those that need space during NOSPACE."""
        if self.alarms.is_up(_CORRUPT) and isinstance(request, _REFUSED_WHEN_CORRUPT):
            raise CorruptError
        if cost_bytes and self.alarms.is_up(_NOSPACE):
            raise NoSpaceError

    def check_fully(self, request: Request, identity: Identity | None) -> None:
        """Check every active alarm and every permission, whatever the release.

        Raises:
            CorruptError, NoSpaceError: an alarm rejects the request.
            RequestError: the user lacks a permission.
        """
        cost_bytes = _cost_bytes(request, self.release.counts_nested_puts)
        self._check_alarms(request, cost_bytes)
        if self.auth.is_enabled:
            self.authorization.check(identity, request)

    def identity_to_propose(self, identity: Identity | None) -> Identity | None:
        """Return the user to record in the raft entry of a permitted request.

        An entry normally names the user who sent the request. But during an alarm, etcd
        up to 3.5.35 checks permissions only on members that have restarted, so a change
        of that user's roles could make members diverge. The entry then names root,
        whom no member denies.
        """
        is_disputed = (
            self.alarms.is_any_up and not self.release.authorizes_during_alarms
        )
        return (
            Identity(ROOT, _LAST_AUTH_REVISION)
            if identity and is_disputed
            else identity
        )

    def may_skip_checks(self, request: Request) -> bool:
        """Return whether a request without permission might still be applied."""
        release = self.release
        if isinstance(request, TxnRequest) and not release.authorizes_txn_put_options:
            return True
        # An alarm may be raised before the request is applied. Either alarm rejects a
        # request that needs space.
        return not (
            release.authorizes_during_alarms
            or _cost_bytes(request, release.counts_nested_puts)
        )

    def _put(self, request: PutRequest) -> PutResult:
        if request.lease:
            txn.check_lease(request.lease, self.lessor)
        if request.ignore_value or request.ignore_lease:
            txn.check_put_applies(self.store.read(), request, self.lessor)
        with self.store.write() as write:
            return txn.put(write, request)

    def _delete_range(self, request: DeleteRangeRequest) -> Steps[DeleteRangeResult]:
        with self.store.write() as write:
            result = yield from txn.delete_range_steps(write, request)
            yield from write.prepare_end_steps()
        return result

    def _txn(self, request: TxnRequest) -> Steps[TxnResult]:
        view = self.store.read()
        return txn.execute_steps(request, self.store, self.lessor, self.release, view)

    def _compact(self, request: CompactionRequest) -> CompactionResult:
        self.store.compact(request.revision)
        return CompactionResult(self.store.current_revision, request.physical)

    def _lease_grant(self, request: LeaseGrantRequest) -> LeaseGrantResult:
        lease = self.lessor.grant(request.lease_id, request.ttl_s)
        return LeaseGrantResult(self.store.current_revision, lease.id, lease.ttl_s)

    def _lease_revoke(self, request: LeaseRevokeRequest) -> Steps[LeaseRevokeResult]:
        lease = self.lessor.lookup(request.lease_id)
        if lease is not None and lease.key_count:
            keys = yield from lease.sorted_keys_steps()
            yield from self.store.delete_keys_steps(keys)
        self.lessor.revoke(request.lease_id)
        return LeaseRevokeResult(self.store.current_revision)

    def _lease_checkpoint(self, request: LeaseCheckpointRequest) -> DoneResult:
        for lease_id, remaining_s in request.checkpoints:
            self.lessor.checkpoint(lease_id, remaining_s)
        return DoneResult()

    def _alarm(self, request: AlarmRequest) -> AlarmResult:
        return AlarmResult(self.alarms.apply(request))

    def _auth_request(self, request: AuthRequest) -> AuthResult:
        arguments = request.arguments
        if request.kind == AuthKind.AUTHENTICATE:
            # The index of this entry, which makes the token unique in the cluster.
            arguments = (*arguments, self.consistent_index.value + 1)
        elif request.kind in PASSWORD_KINDS and isinstance(arguments[1], str):
            arguments = (arguments[0], self._hashed(arguments[1]), *arguments[2:])
        value = AUTH_CALLS[request.kind].run(self.auth, *arguments)
        return AuthResult(self.store.current_revision, value)

    def _hashed(self, password: str) -> bytes:
        """Hash a plaintext password.

        From etcd 3.5 on, an empty password is not hashed, and the user cannot log in.
        """
        is_set = bool(password) or self.release.logs_plaintext_passwords
        if is_set and self.hash_password is not None:
            return self.hash_password(password)
        if password:
            raise InvariantError("EngineConfig.hash_password is not set")
        return b""

    def _cluster_version_set(self, request: ClusterVersionSetRequest) -> DoneResult:
        self.versions.set_cluster_version(request.version)
        return DoneResult()

    def _downgrade_info_set(self, request: DowngradeInfoSetRequest) -> DoneResult:
        self.versions.set_downgrade(request.target)
        return DoneResult()

    def _member_attributes_set(self, request: MemberAttributesSetRequest) -> DoneResult:
        self.membership.set_attributes(
            request.member_id, request.name, request.client_urls
        )
        return DoneResult()


def depends_on_release(request: Request, identity: Identity | None) -> bool:
    """Return whether `Release.apply_rules` can change a request's outcome."""
    if isinstance(request, TxnRequest):
        return any(
            isinstance(op, TxnRequest)
            or (identity and isinstance(op, PutRequest) and (op.prev_kv or op.lease))
            for op in (*request.success, *request.failure)
        )
    if not isinstance(request, AuthRequest):
        return False
    if request.kind == AuthKind.ROLE_GRANT_PERMISSION:
        permission = request.arguments[1]
        return permission is not None and not permission.is_valid
    return request.kind in PASSWORD_KINDS and request.arguments[1] == ""


def _cost_bytes(request: Request, counts_nested: bool) -> int:
    """Return the bytes that the request may add to the backend; 0 = none."""
    if isinstance(request, PutRequest):
        return put_cost_bytes(request)
    if isinstance(request, TxnRequest):
        return txn_cost_bytes(request, counts_nested)
    if isinstance(request, LeaseGrantRequest):
        return LEASE_GRANT_COST_BYTES
    return 0
