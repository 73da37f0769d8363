"""The only table that maps miniet's errors to gRPC codes and etcd's exact texts.

Clients compare the texts byte for byte, and decide by the code whether to retry.
Codes and texts are those of etcd, quirks included. The texts are the same in all
releases; `status_of` handles the codes that differ between releases. The table does not
depend on the transport.

Source: etcd v3.4.9, v3.6.14 api/v3rpc/rpctypes/error.go, v3rpc/util.go.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import IntEnum
from types import MappingProxyType

from miniet.auth import errors as auth
from miniet.engine import errors as engine
from miniet.errors import MinietError, RequestError
from miniet.lease import errors as lease
from miniet.mvcc import errors as mvcc
from miniet.raft import errors as raft
from miniet.releases import Release


class Code(IntEnum):
    """gRPC's status codes."""

    OK = 0
    CANCELED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16

    @property
    def title(self) -> str:
        """The code as Go and the metrics spell it: `OK`, `InvalidArgument`."""
        return "OK" if self is Code.OK else self.name.title().replace("_", "")


@dataclass(frozen=True, slots=True)
class Status:
    """The gRPC status that ends a call."""

    code: Code
    message: str


class CallError(RequestError):
    """An error that carries its own status, for failures not listed in `STATUSES`."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.status = Status(code, message)


def _row(code: Code, text: str) -> Status:
    return Status(code, f"etcdserver: {text}")


STATUSES: Mapping[type[RequestError], Status] = MappingProxyType(
    {
        engine.EmptyKeyError: _row(Code.INVALID_ARGUMENT, "key is not provided"),
        engine.KeyNotFoundError: _row(Code.INVALID_ARGUMENT, "key not found"),
        engine.ValueProvidedError: _row(Code.INVALID_ARGUMENT, "value is provided"),
        engine.LeaseProvidedError: _row(Code.INVALID_ARGUMENT, "lease is provided"),
        engine.TooManyOperationsError: _row(
            Code.INVALID_ARGUMENT, "too many operations in txn request"
        ),
        engine.DuplicateKeyError: _row(
            Code.INVALID_ARGUMENT, "duplicate key given in txn request"
        ),
        engine.InvalidSortOptionError: _row(
            Code.INVALID_ARGUMENT, "invalid sort option"
        ),
        engine.RequestTooLargeError: _row(
            Code.INVALID_ARGUMENT, "request is too large"
        ),
        mvcc.CompactedError: _row(
            Code.OUT_OF_RANGE, "mvcc: required revision has been compacted"
        ),
        mvcc.FutureRevisionError: _row(
            Code.OUT_OF_RANGE, "mvcc: required revision is a future revision"
        ),
        engine.NoSpaceError: _row(
            Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded"
        ),
        # Clients get the code Unknown, because etcd passes gRPC the error value meant
        # for its client library, which gRPC does not recognize. The same applies to
        # NotEnoughStartedMembersError.
        engine.TooManyRequestsError: _row(Code.UNKNOWN, "too many requests"),
        lease.LeaseNotFoundError: _row(Code.NOT_FOUND, "requested lease not found"),
        lease.LeaseExistsError: _row(Code.FAILED_PRECONDITION, "lease already exists"),
        lease.LeaseTtlTooLargeError: _row(Code.OUT_OF_RANGE, "too large lease TTL"),
        # etcd sends the next two texts without the prefix "etcdserver: ".
        lease.NotPrimaryError: Status(Code.UNKNOWN, "not a primary lessor"),
        raft.ProposalDroppedError: Status(Code.UNKNOWN, "raft proposal dropped"),
        engine.NoLeaderError: _row(Code.UNAVAILABLE, "no leader"),
        engine.NotLeaderError: _row(Code.FAILED_PRECONDITION, "not leader"),
        engine.StoppedError: _row(Code.UNAVAILABLE, "server stopped"),
        engine.RequestTimeoutError: _row(Code.UNAVAILABLE, "request timed out"),
        engine.LeaderFailedTimeoutError: _row(
            Code.UNAVAILABLE,
            "request timed out, possibly due to previous leader failure",
        ),
        engine.ConnectionLostTimeoutError: _row(
            Code.UNAVAILABLE, "request timed out, possibly due to connection lost"
        ),
        engine.LeaderChangedError: _row(Code.UNAVAILABLE, "leader changed"),
        engine.UnhealthyError: _row(Code.UNAVAILABLE, "unhealthy cluster"),
        engine.CorruptError: _row(Code.DATA_LOSS, "corrupt cluster"),
        # From etcd 3.6 on, the next two have the code FailedPrecondition; see
        # `status_of`.
        engine.NotSupportedForLearnerError: _row(
            Code.UNAVAILABLE, "rpc not supported for learner"
        ),
        auth.AuthNotEnabledError: _row(
            Code.FAILED_PRECONDITION, "authentication is not enabled"
        ),
        engine.VersionFormatError: _row(
            Code.INVALID_ARGUMENT, "wrong downgrade target version format"
        ),
        engine.InvalidDowngradeTargetError: _row(
            Code.INVALID_ARGUMENT, "invalid downgrade target version"
        ),
        engine.DowngradeInProgressError: _row(
            Code.FAILED_PRECONDITION, "cluster has a downgrade job in progress"
        ),
        engine.NoDowngradeError: _row(
            Code.FAILED_PRECONDITION, "no inflight downgrade job"
        ),
        engine.MemberNotFoundError: _row(Code.NOT_FOUND, "member not found"),
        engine.MemberExistsError: _row(
            Code.FAILED_PRECONDITION, "member ID already exist"
        ),
        engine.PeerUrlExistsError: _row(
            Code.FAILED_PRECONDITION, "Peer URLs already exists"
        ),
        engine.BadMemberUrlsError: _row(
            Code.INVALID_ARGUMENT, "given member URLs are invalid"
        ),
        engine.NotEnoughStartedMembersError: _row(
            Code.UNKNOWN, "re-configuration failed due to not enough started members"
        ),
        engine.MemberNotLearnerError: _row(
            Code.FAILED_PRECONDITION, "can only promote a learner member"
        ),
        engine.LearnerNotReadyError: _row(
            Code.FAILED_PRECONDITION,
            "can only promote a learner member which is in sync with leader",
        ),
        engine.TooManyLearnersError: _row(
            Code.FAILED_PRECONDITION, "too many learner members in cluster"
        ),
        engine.BadLeaderTransfereeError: _row(
            Code.FAILED_PRECONDITION, "bad leader transferee"
        ),
        auth.NoUserError: _row(Code.INVALID_ARGUMENT, "user name is empty"),
        auth.InvalidTokenError: _row(Code.UNAUTHENTICATED, "invalid auth token"),
        auth.OldAuthRevisionError: _row(
            Code.INVALID_ARGUMENT, "revision of auth store is old"
        ),
        auth.PermissionDeniedError: _row(Code.PERMISSION_DENIED, "permission denied"),
        auth.AuthenticationFailedError: _row(
            Code.INVALID_ARGUMENT,
            "authentication failed, invalid user ID or password",
        ),
        # etcd sends the next two texts unchanged from its auth store.
        auth.PasswordForbiddenError: Status(
            Code.UNKNOWN,
            "auth: authentication failed, password was given for no password user",
        ),
        auth.VerifyOnlyKeyError: Status(
            Code.UNKNOWN, "auth: token signing attempted with verify-only key"
        ),
        auth.RootUserMissingError: _row(
            Code.FAILED_PRECONDITION, "root user does not exist"
        ),
        auth.RootRoleMissingError: _row(
            Code.FAILED_PRECONDITION, "root user does not have root role"
        ),
        auth.InvalidManagementError: _row(
            Code.INVALID_ARGUMENT, "invalid auth management"
        ),
        auth.UserExistsError: _row(
            Code.FAILED_PRECONDITION, "user name already exists"
        ),
        auth.UserNotFoundError: _row(Code.FAILED_PRECONDITION, "user name not found"),
        auth.RoleEmptyError: _row(Code.INVALID_ARGUMENT, "role name is empty"),
        auth.RoleExistsError: _row(
            Code.FAILED_PRECONDITION, "role name already exists"
        ),
        auth.RoleNotFoundError: _row(Code.FAILED_PRECONDITION, "role name not found"),
        auth.RoleNotGrantedError: _row(
            Code.FAILED_PRECONDITION, "role is not granted to the user"
        ),
        auth.PermissionMissingError: _row(
            Code.INVALID_ARGUMENT, "permission not given"
        ),
        auth.PermissionNotGrantedError: _row(
            Code.FAILED_PRECONDITION, "permission is not granted to the role"
        ),
    }
)


def status_of(error: MinietError, release: Release) -> Status:
    """Return the gRPC status with which `release` reports `error`.

    A subclass of a class in the table gets the status of that class. Any other error
    gets the code Unknown and its own text, like an unmapped error in etcd.
    """
    if isinstance(error, CallError):
        return error.status
    is_learner = isinstance(error, engine.NotSupportedForLearnerError)
    if is_learner and release.refuses_elsewhere_for_good:
        return Status(Code.FAILED_PRECONDITION, text_of(error))
    return _row_of(error)


def text_of(error: MinietError) -> str:
    """Return the text that clients get for `error`."""
    return (
        error.status.message if isinstance(error, CallError) else _row_of(error).message
    )


def _row_of(error: MinietError) -> Status:
    for kind in type(error).__mro__:
        status = STATUSES.get(kind)
        if status is not None:
            return status
    return Status(Code.UNKNOWN, str(error))
