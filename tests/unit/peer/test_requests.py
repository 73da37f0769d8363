"""Headers and refusals, as a row of real etcds answered them."""

import pytest

from miniet.peer import (
    Identity,
    Refusal,
    StreamKind,
    check_stream_request,
    stream_path,
)

OWN = Identity(0xF1ED13A0085E65A1, 0x5AD02E9E11EDD5C5, "3.5.33", ("http://a:1",))
ASKER = Identity(0x1C82F9F7F0314739, OWN.cluster_id, "3.6.14", ("http://b:2",))
REMOVED = 0x99
PATH = "/raft/stream/msgapp/1c82f9f7f0314739"


def check(path: str, **changed: str | None) -> tuple[StreamKind, int] | Refusal:
    headers = ASKER.request_headers(OWN.member_id)
    headers |= {name.replace("_", "-"): value or "" for name, value in changed.items()}
    received = {
        name.lower(): value
        for name, value in headers.items()
        if changed.get(name.replace("-", "_"), "") is not None
    }
    return check_stream_request(
        path, received, OWN, lambda asker: asker == ASKER.member_id, REMOVED.__eq__
    )


def test_valid_stream_request_returns_its_kind_and_member_id() -> None:
    assert stream_path(StreamKind.APPEND, ASKER.member_id) == PATH
    assert check(PATH) == (StreamKind.APPEND, ASKER.member_id)


REFUSED: dict[str, tuple[str, dict[str, str | None], Refusal]] = {
    "other cluster": (PATH, {"X_Etcd_Cluster_ID": "1"}, Refusal.CLUSTER),
    "no cluster": (PATH, {"X_Etcd_Cluster_ID": None}, Refusal.CLUSTER),
    "old version": (PATH, {"X_Server_Version": "2.3.0"}, Refusal.VERSION),
    "no version": (PATH, {"X_Server_Version": None}, Refusal.VERSION),
    "two numbers": (PATH, {"X_Server_Version": "3.6"}, Refusal.VERSION),
    "newer cluster": (PATH, {"X_Min_Cluster_Version": "3.9.0"}, Refusal.VERSION),
    "kind": ("/raft/stream/foo/1", {}, Refusal.PATH),
    "id": ("/raft/stream/message/xyz", {}, Refusal.SENDER_ID),
    "removed": ("/raft/stream/message/99", {}, Refusal.REMOVED),
    "unknown": ("/raft/stream/message/123", {}, Refusal.UNKNOWN_SENDER),
    "other member": (PATH, {"X_Raft_To": "1"}, Refusal.RECEIVER),
    "no member": (PATH, {"X_Raft_To": None}, Refusal.RECEIVER),
    "upper case": (PATH, {"X_Raft_To": "F1ED13A0085E65A1"}, Refusal.RECEIVER),
}


@pytest.mark.parametrize(("path", "changed", "refusal"), REFUSED.values(), ids=REFUSED)
def test_invalid_stream_requests_are_rejected_as_in_etcd(
    path: str, changed: dict[str, str | None], refusal: Refusal
) -> None:
    assert check(path, **changed) == refusal


@pytest.mark.parametrize("changed", ["9.9.9", "3.4.0-rc.1"])
def test_any_version_from_3_0_on_is_accepted(changed: str) -> None:
    assert not isinstance(check(PATH, X_Server_Version=changed), Refusal)
    assert not isinstance(check(PATH, X_Min_Cluster_Version=None), Refusal)
