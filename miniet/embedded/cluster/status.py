"""Queries a member's status over HTTP; works with miniet and etcd 3.3 to 3.7.

gRPC has the same calls, but importing grpcio takes longer than these queries.
"""

import json
import re
import ssl
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any

from miniet.releases import Release, release_of

UNKNOWN = -1
"""Stands for a leader ID or raft term that a member does not report without a login."""
_TIMEOUT_S = 1.0
_ACCESS_ERRORS = ("etcdserver: user name is empty", "etcdserver: permission denied")


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """A member's view of itself and its leader."""

    member_id: int
    leader_id: int
    """The leader's member ID; 0 if there is no leader. `UNKNOWN` if the member reports
    that it has a leader, but not which one."""
    term: int
    """The raft term, or `UNKNOWN`."""
    applied_index: int


def read_status(
    endpoint: str, tls: ssl.SSLContext | None = None
) -> MemberStatus | None:
    """Return a member's status, or None if it does not respond."""
    answer = _ask(endpoint, tls, "/v3/maintenance/status", "{}")
    if answer is None:
        return None
    if "header" not in answer:
        return _status_from_metrics(endpoint, tls)
    # The gateway writes 64-bit numbers as text, and leaves out zeros.
    return MemberStatus(
        member_id=int(answer["header"].get("member_id", 0)),
        leader_id=int(answer.get("leader", 0)),
        term=int(answer.get("raftTerm", 0)),
        applied_index=int(answer.get("raftAppliedIndex", 0)),
    )


def is_serving(endpoint: str, tls: ssl.SSLContext | None = None) -> bool:
    """Return whether a member serves linearizable reads, which needs a quorum."""
    response = _ask(endpoint, tls, "/v3/kv/range", '{"key": "AA=="}')
    if response is None:
        return False
    error = response.get("message") or response.get("error", "")
    # A permission error also proves a quorum: etcd checks permissions only after it has
    # obtained the read index.
    if "header" in response or error in _ACCESS_ERRORS:
        return True
    if error.startswith("etcdserver:") and "learner" not in error:
        return False
    return _is_serving_without_range(endpoint, tls)


def _is_serving_without_range(endpoint: str, tls: ssl.SSLContext | None) -> bool:
    """Return whether a member serves, without a range request or a raft entry.

    This is for a learner, and for a member without a usable HTTP gateway.
    """
    release = read_release(endpoint, tls)
    if release is not None and not release.health_commits_v2_entry:
        page = _ask(endpoint, tls, "/health?exclude=NOSPACE&exclude=CORRUPT")
        return page is not None and page.get("health") == "true"
    # In older releases, /health commits a raft entry, so only check that the member has
    # a leader. This check can miss a later loss of quorum. It is enough to detect the
    # end of a startup, because a startup cannot finish without a quorum.
    status = read_status(endpoint, tls)
    return status is not None and status.leader_id != 0


def read_release(
    endpoint: str, tls: ssl.SSLContext | None = None, *, of_cluster: bool = False
) -> Release | None:
    """Return a member's etcd release; None if it is unknown.

    The peer port reports the versions even before the member serves clients.

    Args:
        of_cluster: return the oldest release in the member's cluster instead.
    """
    versions = _ask(endpoint, tls, "/version") or {}
    with suppress(KeyError, ValueError):
        return release_of(versions["etcdcluster" if of_cluster else "etcdserver"])
    return None


def _status_from_metrics(
    endpoint: str, tls: ssl.SSLContext | None
) -> MemberStatus | None:
    """Read the status from /metrics, which is slow and partial but needs no login."""
    _, page = _request(endpoint, tls, "/metrics", timeout_s=5 * _TIMEOUT_S)
    values = dict(re.findall(rb"(?m)^etcd_server_(\w+) (\S+)$", page))
    found = re.search(rb'(?m)^etcd_server_id{server_id="([0-9a-f]+)"}', page)
    if found is None:
        return None
    member_id = int(found[1], 16)
    leader_id = UNKNOWN if values.get(b"has_leader") == b"1" else 0
    return MemberStatus(
        member_id=member_id,
        leader_id=member_id if values.get(b"is_leader") == b"1" else leader_id,
        term=UNKNOWN,
        applied_index=int(float(values.get(b"proposals_applied_total", 0))),
    )


def _ask(
    endpoint: str, tls: ssl.SSLContext | None, path: str, body: str | None = None
) -> Any:
    """Return the parsed JSON response; {} if it is not JSON, None if none arrives."""
    code, page = _request(endpoint, tls, path, body)
    if code == HTTPStatus.NOT_FOUND and path.startswith("/v3/"):
        # etcd 3.3 serves the gateway under another prefix.
        return _ask(endpoint, tls, path.replace("/v3/", "/v3beta/"), body)
    with suppress(ValueError):
        return json.loads(page)
    return {} if code else None


def _request(
    endpoint: str,
    tls: ssl.SSLContext | None,
    path: str,
    body: str | None = None,
    timeout_s: float = _TIMEOUT_S,
) -> tuple[int, bytes]:
    """Return the status and body of a response; the status is 0 without a response."""
    connection = (
        HTTPSConnection(endpoint, timeout=timeout_s, context=tls)
        if tls
        else HTTPConnection(endpoint, timeout=timeout_s)
    )
    with closing(connection), suppress(OSError, HTTPException):
        connection.request("GET" if body is None else "POST", path, body)
        response = connection.getresponse()
        return response.status, response.read()
    return 0, b""
