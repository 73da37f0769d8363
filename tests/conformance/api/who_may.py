"""Who may do what while authentication is on: many calls, by four callers.

`python -m tests.conformance.api.who_may` asks real etcds and writes their answers into
`who_may.txt`, to be read as a diff before it is committed. Of 3.6 the file has all
answers, of the other releases those that differ.
"""

import re
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from miniet.pb import auth_pb2, rpc_pb2
from tests.support.api_client import ApiClient, CallRefused
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

RECORD = Path(__file__).with_suffix(".txt")

RELEASES = ("3.6", "3.5", "3.7", "3.4")
"""The releases in the file."""

NOT_ON_3_4 = {
    "Alarm activate none",  # it crashes
    "RoleGrantPermission without perm",  # it does not validate the request
    # It skips the permissions for these keys. miniet checks them in every release.
    "Txn nested put z",
    "Txn put w, prev_kv",
    "Txn put w, lease 77",
    "Watch a and all after it",
}

PASSWORD = "secret"
OTHERS_LEASE, OWN_LEASE, NO_LEASE = 77, 78, 79

_HEAD = """\
# ann may read and write key "a", and write key "w". Lease 77 has the key "z", lease 78
# the keys "a" and "w". Each line has a call and the answers to a client without a
# token, one with an unknown token, ann, and root. One answer is that to all of them.
#
# nobody     INVALID_ARGUMENT user name is empty
# token      UNAUTHENTICATED invalid auth token
# denied     PERMISSION_DENIED permission denied
"""
_WORDS = {
    "INVALID_ARGUMENT user name is empty": "nobody",
    "UNAUTHENTICATED invalid auth token": "token",
    "PERMISSION_DENIED permission denied": "denied",
}

Permission = auth_pb2.Permission


def _txn(*success: Any, failure: Sequence[Any] = (), **fields: Any) -> dict[str, Any]:
    return {"success": success, "failure": failure, **fields}


def _put(key: bytes, **fields: Any) -> rpc_pb2.RequestOp:
    return rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, **fields))


_NESTED = rpc_pb2.RequestOp(request_txn=rpc_pb2.TxnRequest(success=[_put(b"z")]))
_READ_Z = rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=b"z"))

CALLS: Sequence[tuple[str, str, dict[str, Any]]] = (
    ("a", "Range", {"key": b"a"}),
    ("a, serializable", "Range", {"key": b"a", "serializable": True}),
    ("z", "Range", {"key": b"z"}),
    ("a and all after it", "Range", {"key": b"a", "range_end": b"\0"}),
    ("z in the future", "Range", {"key": b"z", "revision": 9999}),
    ("without key", "Range", {}),
    ("a", "Put", {"key": b"a"}),
    ("z", "Put", {"key": b"z"}),
    ("without key", "Put", {}),
    ("w, prev_kv", "Put", {"key": b"w", "prev_kv": True}),
    ("w, lease 77", "Put", {"key": b"w", "lease": OTHERS_LEASE}),
    ("w, lease 78", "Put", {"key": b"w", "lease": OWN_LEASE}),
    ("w, no such lease", "Put", {"key": b"w", "lease": NO_LEASE}),
    ("z, no such lease", "Put", {"key": b"z", "lease": NO_LEASE}),
    ("z", "DeleteRange", {"key": b"z"}),
    ("w, prev_kv", "DeleteRange", {"key": b"w", "prev_kv": True}),
    ("empty", "Txn", _txn()),
    ("compare z", "Txn", _txn(compare=[rpc_pb2.Compare(key=b"z")])),
    ("range z", "Txn", _txn(_READ_Z)),
    ("else put z", "Txn", _txn(failure=[_put(b"z")])),
    ("nested put z", "Txn", _txn(_NESTED)),
    ("put w, prev_kv", "Txn", _txn(_put(b"w", prev_kv=True))),
    ("put w, lease 77", "Txn", _txn(_put(b"w", lease=OTHERS_LEASE))),
    ("", "Compact", {"revision": 1}),
    ("in the future", "Compact", {"revision": 9999}),
    ("", "LeaseGrant", {"TTL": 100}),
    ("id in use", "LeaseGrant", {"ID": OTHERS_LEASE, "TTL": 100}),
    ("77", "LeaseTimeToLive", {"ID": OTHERS_LEASE}),
    ("77, keys", "LeaseTimeToLive", {"ID": OTHERS_LEASE, "keys": True}),
    ("78, keys", "LeaseTimeToLive", {"ID": OWN_LEASE, "keys": True}),
    ("no such lease, keys", "LeaseTimeToLive", {"ID": NO_LEASE, "keys": True}),
    ("", "LeaseLeases", {}),
    ("77", "LeaseRevoke", {"ID": OTHERS_LEASE}),
    ("no such lease", "LeaseRevoke", {"ID": NO_LEASE}),
    ("", "MemberList", {}),
    ("without URL", "MemberAdd", {}),
    ("unknown", "MemberRemove", {"ID": 3}),
    ("unknown", "MemberUpdate", {"ID": 3, "peerURLs": ["http://127.0.0.1:1"]}),
    ("unknown", "MemberPromote", {"ID": 3}),
    ("get", "Alarm", {}),
    ("activate none", "Alarm", {"action": 1}),
    ("deactivate", "Alarm", {"action": 2, "alarm": 1}),
    ("", "Status", {}),
    ("", "Defragment", {}),
    ("", "Hash", {}),
    ("in the future", "HashKV", {"revision": 9999}),
    ("to nobody", "MoveLeader", {"targetID": 3}),
    ("", "AuthStatus", {}),
    ("", "AuthEnable", {}),
    ("without name", "UserAdd", {}),
    ("ann", "UserGet", {"name": "ann"}),
    ("root", "UserGet", {"name": "root"}),
    ("unknown", "UserGet", {"name": "bob"}),
    ("", "UserList", {}),
    ("root", "UserDelete", {"name": "root"}),
    ("unknown", "UserDelete", {"name": "bob"}),
    ("unknown", "UserChangePassword", {"name": "bob", "password": "x"}),
    ("no such role", "UserGrantRole", {"user": "ann", "role": "s"}),
    ("root of root", "UserRevokeRole", {"name": "root", "role": "root"}),
    ("not granted", "UserRevokeRole", {"name": "ann", "role": "s"}),
    ("without name", "RoleAdd", {}),
    ("exists", "RoleAdd", {"name": "r"}),
    ("of ann", "RoleGet", {"role": "r"}),
    ("root", "RoleGet", {"role": "root"}),
    ("unknown", "RoleGet", {"role": "s"}),
    ("", "RoleList", {}),
    ("root", "RoleDelete", {"role": "root"}),
    ("without perm", "RoleGrantPermission", {"name": "s"}),
    (
        "unknown role",
        "RoleGrantPermission",
        {"name": "s", "perm": Permission(key=b"a")},
    ),
    (
        "invalid range",
        "RoleGrantPermission",
        {"name": "s", "perm": Permission(key=b"b", range_end=b"a")},
    ),
    ("not granted", "RoleRevokePermission", {"role": "r", "key": b"b"}),
    ("wrong password", "Authenticate", {"name": "ann", "password": "x"}),
    ("unknown user", "Authenticate", {"name": "bob", "password": "x"}),
    ("without password", "Authenticate", {"name": "certified", "password": "x"}),
    ("", "Authenticate", {"name": "ann", "password": PASSWORD}),
    ("", "Check", {}),
    ("validate", "Downgrade", {"version": "1.0.0"}),
    ("z", "Lock", {"name": b"z", "lease": NO_LEASE}),
    ("z", "Unlock", {"key": b"z/1"}),
    ("z", "Campaign", {"name": b"z", "lease": NO_LEASE}),
    ("z", "Leader", {"name": b"z"}),
    ("z", "Proclaim", {"leader": {"key": b"z/1", "rev": 1, "lease": NO_LEASE}}),
    ("z", "Resign", {"leader": {"key": b"z/1", "rev": 1, "lease": NO_LEASE}}),
)
"""(what is special, name of the call, fields of its request)."""


def answers(endpoint: str, release: str = RELEASES[0]) -> str:
    """Make all calls on a fresh server; return its answers as the record has them."""
    left_out = NOT_ON_3_4 if release == "3.4" else set()
    with ApiClient(endpoint) as client:
        set_up(client)
        callers: list[tuple[tuple[str, str], ...]] = [(), (("token", "unknown.1"),)]
        for user in ("ann", "root"):
            client.log_in(user, PASSWORD)
            callers.append(client.metadata)
        calls = {n: call for n, call in _calls(client).items() if n not in left_out}
        columns = []
        for client.metadata in callers:
            columns.append([call() for call in calls.values()])
    lines = map(_line, calls, zip(*columns, strict=True))
    return _HEAD + "".join(lines)


def _line(name: str, row: Sequence[str]) -> str:
    """Write one call and its answers in columns."""
    cells = [_WORDS.get(cell, cell) for cell in row]
    if len(set(cells)) == 1:
        cells = cells[:1]
    padded = "".join(f"{cell:6}  " for cell in cells)
    return f"{name:36}{padded}".rstrip() + "\n"


def set_up(client: ApiClient) -> None:
    """Make the users, and switch authentication on."""
    for lease_id, key in ((OTHERS_LEASE, b"z"), (OWN_LEASE, b"a")):
        client.grant(500, lease_id)
        client.put(key, lease=lease_id)
    client.put(b"w")
    certified = auth_pb2.UserAddOptions(no_password=True)
    for name in ("root", "ann"):
        client.call("UserAdd", name=name, password=PASSWORD)
    client.call("UserAdd", name="certified", options=certified)
    for role in ("root", "r"):
        client.call("RoleAdd", name=role)
    for kind, key in ((Permission.READWRITE, b"a"), (Permission.WRITE, b"w")):
        perm = Permission(permType=kind, key=key)
        client.call("RoleGrantPermission", name="r", perm=perm)
    client.call("UserGrantRole", user="root", role="root")
    client.call("UserGrantRole", user="ann", role="r")
    client.call("AuthEnable")


def _calls(client: ApiClient) -> dict[str, Callable[[], str]]:
    """Return, by the name of each line, a function that gets its answer."""
    calls = {
        f"{name} {label}".strip(): partial(_answer, partial(client.call, name, **f))
        for label, name, f in CALLS
    }
    watch, renew = partial(_watch, client), partial(_keep_alive, client)
    return calls | {
        "Watch a": partial(watch, key=b"a"),
        "Watch z": partial(watch, key=b"z"),
        "Watch a and all after it": partial(watch, key=b"a", range_end=b"\0"),
        "LeaseKeepAlive 77": partial(_answer, partial(renew, OTHERS_LEASE)),
        "LeaseKeepAlive no such lease": partial(_answer, partial(renew, NO_LEASE)),
        "Snapshot": partial(_answer, client.snapshot),
        # Last, because root succeeds.
        "AuthDisable": partial(_answer, partial(client.call, "AuthDisable")),
    }


def _answer(call: Callable[[], Any]) -> str:
    try:
        call()
    except CallRefused as error:
        refusal = error.refusal
    except grpc.RpcError as error:  # of a stream
        refusal = CallRefused(error).refusal
    else:
        return "ok"
    return f"{refusal.code} {refusal.text.removeprefix('etcdserver: ')}"


def _watch(client: ApiClient, **create: Any) -> str:
    stream = client.watch(**create)
    answer = stream.receive()
    stream.cancel()
    if not answer.canceled:
        return "ok"
    assert answer.watch_id == -1
    found = re.fullmatch(r"rpc error: code = (\w+) desc = (.*)", answer.cancel_reason)
    assert found is not None
    # As the other answers are written: PermissionDenied is PERMISSION_DENIED.
    code = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", found[1]).upper()
    return f"{code} {found[2].removeprefix('etcdserver: ')}"


def _keep_alive(client: ApiClient, lease_id: int) -> None:
    stream = client.keep_alive()
    stream.send(rpc_pb2.LeaseKeepAliveRequest(ID=lease_id))
    try:
        stream.receive()
    finally:
        stream.cancel()


def recorded() -> dict[str, str]:
    """Return what the file has of each release."""
    parts = re.split(r"^# Only (.*):\n", RECORD.read_text("utf-8"), flags=re.MULTILINE)
    return {RELEASES[0]: parts[0], **dict(zip(parts[1::2], parts[2::2], strict=True))}


def news(text: str, known: str) -> str:
    """Return the lines of `text` that `known` does not have."""
    lines = known.splitlines(keepends=True)
    return "".join(line for line in text.splitlines(keepends=True) if line not in lines)


def answers_of_etcd(release: str, directory: Path) -> str:
    """Ask a fresh etcd of this release."""
    binary = find_binary("etcd", release)
    assert binary is not None, f"there is no etcd {release}"
    with RealEtcd(directory / release, "--bcrypt-cost=4", binary=binary) as etcd:
        return answers(etcd.client_url.removeprefix("http://"), release)


def main() -> None:
    """Record the answers of real etcds."""
    with tempfile.TemporaryDirectory() as directory:
        first, *others = (answers_of_etcd(each, Path(directory)) for each in RELEASES)
    text = first
    for release, other in zip(RELEASES[1:], others, strict=True):
        text += f"# Only {release}:\n{news(other, first)}"
    RECORD.write_text(text, "utf-8")


if __name__ == "__main__":
    main()
