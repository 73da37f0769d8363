"""What a cluster asks its members, over HTTP: miniet and etcd 3.3 to 3.7 answer alike.

gRPC has the same calls, but importing grpcio would take longer than all of them.
"""

import json
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

_TIMEOUT_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """What a member says about itself and its leader."""

    member_id: int
    leader_id: int
    """0: it knows no leader."""
    term: int
    applied_index: int


def read_status(endpoint: str) -> MemberStatus | None:
    """Ask a member for its status; return None if it does not answer."""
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
    """Say whether a member answers linearizable reads, which needs a majority."""
    answer = _ask(endpoint, "GET", "/health")
    return answer is not None and answer.get("health") == "true"


def remove_all(endpoint: str) -> None:
    """Remove all keys and leases of the member's cluster."""
    every_key = '{"key": "AA==", "range_end": "AA=="}'
    _ask(endpoint, "POST", "/v3/kv/deleterange", every_key)
    found = _ask(endpoint, "POST", "/v3/lease/leases", "{}") or {}
    for lease in found.get("leases", ()):
        _ask(endpoint, "POST", "/v3/lease/revoke", json.dumps({"ID": lease["ID"]}))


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
