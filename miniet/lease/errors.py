"""Errors of lease requests."""

from miniet.errors import RequestError


class LeaseNotFoundError(RequestError):
    """The lease does not exist: never granted, expired or revoked. Grant a new one."""

    def __init__(self, lease_id: int) -> None:
        super().__init__(f"lease {lease_id:#x} not found")
        self.lease_id = lease_id


class LeaseExpiredError(LeaseNotFoundError):
    """The lease has expired and waits to be revoked; it cannot be renewed.

    Respond to the client with "not found" only after the `revoke` of this lease is
    applied, so that the client also sees the lease's keys deleted. If this member is
    demoted first, send the renewal to the new leader.
    """


class LeaseExistsError(RequestError):
    """The id is in use. Choose another, or 0 to let the server choose."""

    def __init__(self, lease_id: int) -> None:
        super().__init__(f"lease {lease_id:#x} already exists")


class LeaseTtlTooLargeError(RequestError):
    """The requested TTL is above `LEASE_TTL_S_MAX`. Request a shorter one."""

    def __init__(self, ttl_s: int) -> None:
        super().__init__(f"lease TTL of {ttl_s} s is too large")


class NotPrimaryError(RequestError):
    """Only the leader can renew leases. Send the request to the leader."""

    def __init__(self) -> None:
        super().__init__("this member is not the primary lessor (the leader)")
