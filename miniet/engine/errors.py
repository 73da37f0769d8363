"""Errors with which the engine rejects a request; mvcc and lease have their own.

A rejected request has not changed the state, except as described in `NoSpaceError` and
`RequestTimeoutError`. The texts that clients see are in `server/rpc/rpc_errors.py`.
"""

from miniet.errors import RequestError

# Invalid requests, which fail again if they are retried.


class EmptyKeyError(RequestError):
    """A range, put, delete or compare has no key. Add the key."""


class KeyNotFoundError(RequestError):
    """A put has `ignore_value` or `ignore_lease`, but its key does not exist.

    Send the value and the lease instead. As in etcd, this is also the error for a
    transaction operation without a request; `key` is then empty.
    """

    def __init__(self, key: bytes) -> None:
        super().__init__(f"key {key!r} does not exist")


class ValueProvidedError(RequestError):
    """A put has both a value and `ignore_value`. Omit one of them."""


class LeaseProvidedError(RequestError):
    """A put has both a lease and `ignore_lease`. Omit one of them."""


class TooManyOperationsError(RequestError):
    """The transaction has too many operations. Split it, or raise `--max-txn-ops`."""

    def __init__(self, operation_count: int, operation_count_max: int) -> None:
        super().__init__(
            f"the transaction has {operation_count} operations; "
            f"the limit is {operation_count_max}"
        )
        self.operation_count = operation_count
        self.operation_count_max = operation_count_max


class DuplicateKeyError(RequestError):
    """One branch of the transaction changes `key` twice. Merge the operations."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"key {key!r} is changed twice in a transaction")
        self.key = key


class InvalidSortOptionError(RequestError):
    """The range has a sort order or sort target that does not exist."""

    def __init__(self, option: str, number: int) -> None:
        super().__init__(f"{option} {number} is unknown")
        self.option = option
        self.number = number


class RequestTooLargeError(RequestError):
    """The raft entry would be too large. Send less, or raise `--max-request-bytes`."""

    def __init__(self, request_bytes: int, request_bytes_max: int) -> None:
        super().__init__(
            f"the request has {request_bytes} bytes; the limit is {request_bytes_max}"
        )


# Temporary failures. The request may succeed later, or on another member.


class NoSpaceError(RequestError):
    """The space quota is reached. Compact, defragment, then disarm the alarm.

    As in etcd, the write that reaches the quota is still applied; later writes are not.
    """


class CorruptError(RequestError):
    """The members' data differ. Writes are rejected until the alarm is disarmed."""


class TooManyRequestsError(RequestError):
    """Too many committed entries are not yet applied. Retry later, with a back-off."""

    def __init__(self, backlog_count: int, backlog_count_max: int) -> None:
        super().__init__(
            f"{backlog_count} entries are waiting to be applied; "
            f"the limit is {backlog_count_max}"
        )


class RequestTimeoutError(RequestError):
    """The request was not applied in time, but may be later. Read before you retry."""


class LeaderFailedTimeoutError(RequestTimeoutError):
    """The request timed out because the former leader failed. Read before you retry."""


class ConnectionLostTimeoutError(RequestTimeoutError):
    """The request timed out because the member lost its connection to the leader.

    Read before you retry.
    """


class LeaderChangedError(RequestError):
    """The leader changed during a read index request. Retry."""


class NoLeaderError(RequestError):
    """The member knows no leader. Retry later or at another member."""


class NotLeaderError(RequestError):
    """The request needs the leader. Send it to the member that `Status` names."""


class StoppedError(RequestError):
    """The member is shutting down. Retry at another member, or when it is back."""


class NotSupportedForLearnerError(RequestError):
    """A learner does not serve this call. Send it to a voting member."""


class VersionFormatError(RequestError):
    """The downgrade's target is not a valid version. Use a form such as `3.5`."""

    def __init__(self, version: str) -> None:
        super().__init__(f"{version!r} is not a valid version")


class InvalidDowngradeTargetError(RequestError):
    """The cluster can be downgraded only to the minor release before its own."""

    def __init__(self, version: str) -> None:
        super().__init__(f"cannot downgrade to {version}")


class DowngradeInProgressError(RequestError):
    """A downgrade is enabled already. Cancel it, or wait until it is done."""


class NoDowngradeError(RequestError):
    """No downgrade is enabled, so there is none to cancel."""


# Membership.


class MemberNotFoundError(RequestError):
    """The member does not exist, or was removed. List the members."""

    def __init__(self, member_id: int) -> None:
        super().__init__(f"member {member_id:x} not found")


class MemberExistsError(RequestError):
    """A member with this id exists or was removed. Use other peer URLs.

    The id is computed from the peer URLs.
    """

    def __init__(self, member_id: int) -> None:
        super().__init__(f"member {member_id:x} already exists")


class PeerUrlExistsError(RequestError):
    """Another member has this peer URL. Use a different URL."""

    def __init__(self, peer_url: str) -> None:
        super().__init__(f"peer URL {peer_url} is in use")


class BadMemberUrlsError(RequestError):
    """The peer URLs are missing or cannot be parsed. Send `http://host:port`."""


class NotEnoughStartedMembersError(RequestError):
    """The cluster could lose its quorum. Start the members that are down first."""


class MemberNotLearnerError(RequestError):
    """The member is a voting member already, so it cannot be promoted."""

    def __init__(self, member_id: int) -> None:
        super().__init__(f"member {member_id:x} is not a learner")


class LearnerNotReadyError(RequestError):
    """The learner is too far behind its leader. Promote it later."""

    def __init__(self, member_id: int) -> None:
        super().__init__(f"learner {member_id:x} is behind its leader")


class TooManyLearnersError(RequestError):
    """The cluster has the maximum number of learners. Promote or remove a learner."""


class UnhealthyError(RequestError):
    """The change needs stable connections to the other members. Retry later."""


class BadLeaderTransfereeError(RequestError):
    """The new leader is unknown, or is a learner. Choose a voting member."""

    def __init__(self, member_id: int) -> None:
        super().__init__(f"member {member_id:x} cannot become leader")
