"""Queries a member's status over HTTP; works with miniet and etcd 3.3 to 3.7.

gRPC has the same calls, but importing grpcio would take longer than all of them.
"""

import json
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

_TIMEOUT_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """A member's view of itself and its leader."""

    member_id: int
    leader_id: int
    """0: it knows no leader."""
    term: int
    applied_index: int


def read_status(endpoint: str) -> MemberStatus | None:
    """Return a member's status, or None if it does not respond."""
    answer = _ask(endpoint, "POST", "/v3/maintenance/status", "{}")
    if answer is None or "header" not in answer:
        return None
    # The gateway writes 64-bit numbers as text, and leaves out zeros.
    return MemberStatus(
        member_id=int(answer["header"].get("member_id", 0)),
        leader_id=int(answer.get("leader", 0)),
        term=int(answer.get("raftTerm", 0)),
        applied_index=int(answer.get("raftAppliedIndex", 0)),
    )


def is_serving(endpoint: str) -> bool:
    """Return whether a member serves linearizable reads, which needs a quorum."""
    answer = _ask(endpoint, "GET", "/health?exclude=NOSPACE")
    return answer is not None and answer.get("health") == "true"


def has_leader(endpoint: str) -> bool | None:
    """Return whether a member knows a leader, or None if it does not respond."""
    if status := read_status(endpoint):
        return bool(status.leader_id)
    # The metrics are slower, but need no login.
    with (
        closing(HTTPConnection(endpoint, timeout=5 * _TIMEOUT_S)) as connection,
        suppress(OSError, HTTPException),
    ):
        connection.request("GET", "/metrics")
        return b"\netcd_server_has_leader 1" in connection.getresponse().read()
    return None


def _ask(endpoint: str, method: str, path: str, body: str | None = None) -> Any:
    connection = HTTPConnection(endpoint, timeout=_TIMEOUT_S)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        if response.status == HTTPStatus.NOT_FOUND and path.startswith("/v3/"):
            # etcd 3.3 serves the gateway under another prefix.
            return _ask(endpoint, method, path.replace("/v3/", "/v3beta/"), body)
        return json.load(response)
    except (OSError, HTTPException, ValueError):
        return None
    finally:
        connection.close()
