"""Raft entries that write no key, for each field of etcd's `InternalRaftRequest`."""

from contextlib import closing
from urllib.request import urlopen

from benchmarks.incidents.client import (
    USER,
    add_user,
    authenticate,
    delete_prefix,
    get,
    grant,
    guarded_put,
    in_txn,
)
from benchmarks.workloads.http2 import Connection
from miniet.pb import rpc_pb2 as pb


def _call(method, request):
    return method, request.SerializeToString()


def _auth(name, /, **fields):
    method = name if name.startswith(("User", "Role")) else f"Auth{name}"
    return [_call(f"Auth/{method}", getattr(pb, f"Auth{name}Request")(**fields))]


CALLS = {
    "range": [get(b"/none"), in_txn(get(b"/none"))],  # neither goes into the raft log
    "put": [_call("KV/Put", pb.PutRequest(key=b"/none", lease=404))],
    "delete_range": [delete_prefix(b"/none/"), in_txn(delete_prefix(b"/none/"))],
    "txn": [guarded_put(b"/lock", 20, succeeds=False)],
    "compaction": [_call("KV/Compact", pb.CompactionRequest(revision=1))],
    "lease_grant": [grant(0, 86_400)],
    "lease_revoke": [
        grant(7, 86_400),
        _call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7)),
    ],
    "alarm": [_call("Maintenance/Alarm", pb.AlarmRequest())],
    "auth_disable": _auth("Disable"),
    "auth_status": _auth("Status"),
    "auth_user_add": [add_user("u")],
    "auth_user_delete": _auth("UserDelete", name="u"),
    "auth_user_get": _auth("UserGet", name="u"),
    "auth_user_change_password": _auth("UserChangePassword", name="u", password="p"),
    "auth_user_grant_role": _auth("UserGrantRole", user="u", role="r"),
    "auth_user_revoke_role": _auth("UserRevokeRole", name="u", role="r"),
    "auth_user_list": _auth("UserList"),
    "auth_role_list": _auth("RoleList"),
    "auth_role_add": _auth("RoleAdd", name="r"),
    "auth_role_delete": _auth("RoleDelete", role="r"),
    "auth_role_get": _auth("RoleGet", role="r"),
    "auth_role_grant_permission": _auth(
        "RoleGrantPermission", name="r", perm={"key": b"k"}
    ),
    "auth_role_revoke_permission": _auth("RoleRevokePermission", role="r", key=b"k"),
}
KINDS = (*CALLS, "v2", "authenticate")
NOT_DRAWN = (
    "header",
    "ID",
    "auth_enable",  # sent before the logins
    # etcd proposes these by itself, or during a downgrade.
    "lease_checkpoint",
    "cluster_version_set",
    "cluster_member_attr_set",
    "downgrade_info_set",
    "downgrade_version_test",
)
_SLOW_CALLS_MAX = 300


class Tolerant(Connection):
    def on_end(self, stream, trailers, size):
        """Ignore errors: a request that fails when applied still adds a raft entry."""


def draw_kinds(rng):
    """Pick one, a few or all request kinds. The `auth_*` kinds go together."""
    auth = [kind for kind in KINDS if kind.startswith("auth_")]
    groups = [auth, *([kind] for kind in KINDS if kind not in auth)]
    drawn = rng.sample(groups, rng.choice((1, 2, 3, len(groups))))
    return [kind for group in drawn for kind in group]


def send_background(etcd, kinds, count):
    """Send about `count` requests of these kinds."""
    each = -(-count // len(kinds))
    with closing(Tolerant(etcd.endpoint)) as connection:
        for kind in kinds if count else ():
            if kind == "v2":  # etcd 3.4 checks its health with a v2 quorum read
                for _ in range(min(each, _SLOW_CALLS_MAX)):
                    urlopen(f"{etcd.client_url}/health").close()
            elif kind == "authenticate":
                _log_in(etcd, min(each, _SLOW_CALLS_MAX))
            else:
                connection.pipeline(CALLS[kind] * each)


def _log_in(etcd, count):
    with closing(Tolerant(etcd.endpoint)) as connection:
        connection.call(*add_user(USER))
        connection.pipeline(_auth("UserGrantRole", user=USER, role="root"))
        connection.pipeline(_auth("Enable"))
        connection.pipeline([authenticate(USER)] * count)
        login = pb.AuthenticateResponse.FromString(connection.call(*authenticate(USER)))
    with closing(Connection(etcd.endpoint, login.token)) as connection:
        connection.pipeline(_auth("Disable"))
