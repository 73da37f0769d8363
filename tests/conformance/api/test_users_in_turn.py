"""Random calls about users and roles, to miniet and to a real etcd 3.6 in turn."""

from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from miniet import Config, Server
from miniet.pb import auth_pb2, rpc_pb2
from tests.support.api_client import ApiClient, CallRefused, Refusal
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

ETCD = find_binary("etcd", "3.6")

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(ETCD is None, reason="there is no etcd 3.6"),
]

STEPS = 500
NAMES = ("root", "ann", "bob", "eve")
ROLES = ("root", "r", "s")
KEYS = (b"\0", b"a", b"ab", b"b", b"c")
PASSWORDS = ("", "x", "y")

Call = tuple[str, dict[str, Any]]


def _range(random: Random) -> dict[str, Any]:
    return {
        "key": random.choice(KEYS),
        "range_end": random.choice((b"", b"", b"\0", *KEYS)),
    }


def _permission(random: Random) -> auth_pb2.Permission:
    kind = random.choice(("READ", "WRITE", "READWRITE"))
    return auth_pb2.Permission(permType=kind, **_range(random))


def _txn(random: Random) -> dict[str, Any]:
    put = rpc_pb2.PutRequest(key=random.choice(KEYS), prev_kv=random.random() < 0.3)
    read = rpc_pb2.RangeRequest(**_range(random))
    operations = [
        rpc_pb2.RequestOp(request_put=put),
        rpc_pb2.RequestOp(request_range=read),
    ]
    return {
        "compare": [rpc_pb2.Compare(version=1, **_range(random))],
        "success": random.sample(operations, random.randint(0, 2)),
        "failure": random.sample(operations, random.randint(0, 1)),
    }


def _role_of(random: Random, name: str) -> dict[str, str]:
    return {name: random.choice(NAMES), "role": random.choice(ROLES)}


MAKERS: dict[str, Callable[[Random], dict[str, Any]]] = {
    "Range": _range,
    "Put": lambda r: {"key": r.choice(KEYS), "prev_kv": r.random() < 0.3},
    "DeleteRange": lambda r: {**_range(r), "prev_kv": r.random() < 0.3},
    "Txn": _txn,
    "AuthEnable": lambda _: {},
    "AuthDisable": lambda _: {},
    "AuthStatus": lambda _: {},
    "UserAdd": lambda r: {
        "name": r.choice(NAMES),
        "password": r.choice(PASSWORDS),
        "options": {"no_password": r.random() < 0.2},
    },
    "UserGet": lambda r: {"name": r.choice(NAMES)},
    "UserList": lambda _: {},
    "UserDelete": lambda r: {"name": r.choice(NAMES)},
    "UserChangePassword": lambda r: {
        "name": r.choice(NAMES),
        "password": r.choice(PASSWORDS),
    },
    "UserGrantRole": lambda r: _role_of(r, "user"),
    "UserRevokeRole": lambda r: _role_of(r, "name"),
    "RoleAdd": lambda r: {"name": r.choice(ROLES)},
    "RoleGet": lambda r: {"role": r.choice(ROLES)},
    "RoleList": lambda _: {},
    "RoleDelete": lambda r: {"role": r.choice(ROLES)},
    "RoleGrantPermission": lambda r: {"name": r.choice(ROLES), "perm": _permission(r)},
    "RoleRevokePermission": lambda r: {"role": r.choice(ROLES), **_range(r)},
}
RARE = ("AuthDisable", "RoleDelete", "UserDelete", "UserChangePassword")


def calls(random: Random) -> list[Call]:
    """Draw calls; those that end much come seldom."""
    weights = [0.2 if name in RARE else 1.0 for name in MAKERS]
    names = random.choices(list(MAKERS), weights, k=STEPS)
    return [(name, MAKERS[name](random)) for name in names]


class Side:
    """One server, with a connection for each user and one for nobody."""

    def __init__(self, endpoint: str) -> None:
        self.clients = {name: ApiClient(endpoint) for name in ("", *NAMES)}

    def close(self) -> None:
        """End the connections."""
        for client in self.clients.values():
            client.close()

    def log_in(self, user: str, password: str) -> Refusal | None:
        """Log a user in; a user who may not keeps the token from before."""
        client = self.clients[user]
        before = client.metadata
        try:
            client.log_in(user, password)
        except CallRefused as error:
            client.metadata = before
            return error.refusal
        return None

    def call(self, user: str, call: Call) -> object:
        """Return the answer without what names the server, or the refusal."""
        name, fields = call
        try:
            answer = self.clients[user].call(name, **fields)
        except CallRefused as error:
            return error.refusal
        answer.header.ClearField("cluster_id")
        answer.header.ClearField("member_id")
        answer.header.ClearField("raft_term")
        return answer


@pytest.mark.parametrize("seed", [4])
def test_miniet_matches_etcd_on_random_auth_calls(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    config = Config(listen_client_urls=("http://127.0.0.1:0",), bcrypt_cost=4)
    etcd = RealEtcd(tmp_path / "etcd", "--bcrypt-cost=4", binary=ETCD)
    with Server(config=config) as server, etcd:
        sides = [Side(server.endpoint), Side(etcd.client_url.removeprefix("http://"))]
        for number, call in enumerate(calls(random)):
            user = random.choice(("", "root", "root", *NAMES))
            if user and random.random() < 0.3:
                password = random.choice(PASSWORDS)
                ours, theirs = (side.log_in(user, password) for side in sides)
                assert ours == theirs, (number, user, password)
            answers = [side.call(user, call) for side in sides]
            assert answers[0] == answers[1], (number, user, call)
        for side in sides:
            side.close()
