"""Helpers shared by `Remote` and `NodeTarget`, the implementations of `Target`."""

from miniet.client.calls import Calls
from miniet.testing.api import Reason, Request, Txn
from miniet.testing.generator import writes_a_key_twice
from miniet.testing.properties import (
    InvalidRequestError,
    StricterServerError,
    UnsupportedRequestError,
)

UNUSED_KEY = b"-"
"""A key that no generated history writes. Reading it cannot crash a server whose data a
history has corrupted."""

_REASONS = {
    "required revision has been compacted": (Reason.COMPACTED, "OUT_OF_RANGE"),
    "required revision is a future revision": (Reason.FUTURE_REVISION, "OUT_OF_RANGE"),
    "key not found": (Reason.KEY_NOT_FOUND, "INVALID_ARGUMENT"),
    "requested lease not found": (Reason.LEASE_NOT_FOUND, "NOT_FOUND"),
    "lease already exists": (Reason.LEASE_EXISTS, "FAILED_PRECONDITION"),
    "too large lease TTL": (Reason.LEASE_TTL_TOO_LARGE, "OUT_OF_RANGE"),
}
"""Suffixes of etcd's error messages, with their gRPC codes. Clients rely on both."""
_STATES = {
    "database space exceeded": "the server has a NOSPACE alarm; raise "
    "quota_backend_bytes, or play the history outside no_space()",
    "invalid auth token": "the auth token has expired, and an open watch stream cannot "
    "log in again; raise auth_token_ttl_s",
    "permission denied": "the user lacks a permission, or its auth token has expired",
    "user name is empty": "the server requires a login; enable auth with users=",
    "revision of auth store is old": "the server's users or roles have changed",
    "invalid user ID or password": "the user's password has changed",
}
"""Suffixes of etcd's errors for a valid request, with the state that causes each."""


def is_empty(client: Calls) -> bool:
    """Return whether a server has never been written to."""
    found = client.range(b"", prefix=True, count_only=True)
    return found.header.revision <= 1 and not found.count


def refusal(request: Request, code: str, details: str) -> Reason | str | None:
    """Return a gRPC status in the model's terms; None if the model has no such error.

    Raises:
        UndecidedError: the server would refuse this request regardless of its data.
    """
    for text, (reason, its_code) in _REASONS.items():
        if details.endswith(text):
            wrong = f"error with the gRPC code {code}, not {its_code}: {details}"
            return reason if code == its_code else wrong
    if code == "UNIMPLEMENTED":
        raise UnsupportedRequestError(request, details)
    if code in ("INVALID_ARGUMENT", "RESOURCE_EXHAUSTED", "PERMISSION_DENIED"):
        is_stricter = isinstance(request, Txn) and writes_a_key_twice(request)
        kind = StricterServerError if is_stricter else InvalidRequestError
        raise kind(request, f"the server rejects {request!r:.80}: {details}")
    return None


def state_behind(error: InvalidRequestError) -> str:
    """Return the state that made a server reject a valid request, or else ""."""
    return next((_STATES[text] for text in _STATES if str(error).endswith(text)), "")


def rejected_watcher(request: Request, reason: str) -> InvalidRequestError:
    """Return the error for a watcher that the server did not create."""
    return InvalidRequestError(request, f"the server rejects a watcher: {reason}")
