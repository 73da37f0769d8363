"""Requests of users, from the log entry to the refusal."""

from base64 import b64encode
from typing import Any

import pytest
from google.protobuf.message import Message

from miniet.auth import Identity
from miniet.auth.errors import (
    NoUserError,
    OldAuthRevisionError,
    PermissionDeniedError,
)
from miniet.engine.auth_calls import AuthKind, AuthRequest
from miniet.engine.errors import CorruptError, NoSpaceError
from miniet.engine.request_codec import decode, encode
from miniet.engine.requests import AnyKind, RequestKind
from miniet.engine.results import AuthResult, LeaseRevokeResult, PutResult
from miniet.pb import auth_pb2, raft_internal_pb2, rpc_pb2
from miniet.releases import release_of
from tests.support import alarm_histories
from tests.support.engine_rig import EngineRig
from tests.support.stores import ETCD_3_6

NAMES = {
    kind: raft_internal_pb2.InternalRaftRequest.DESCRIPTOR.fields_by_number[kind].name
    for kind in AuthKind
}


def as_user(
    rig: EngineRig, user: str | None, kind: AnyKind, message: Message, *, late: int = 0
) -> Any:
    """Propose as a user whose token is `late` auth revisions old."""
    identity = Identity(user, rig.engine.auth.revision - late) if user else None
    answers: list[Any] = []
    body = message.SerializeToString()
    rig.engine.propose(kind, body, answers.append, None, identity)
    rig.run()
    [answer] = answers
    return answer


def put(key: bytes, **fields: Any) -> rpc_pb2.PutRequest:
    return rpc_pb2.PutRequest(key=key, **fields)


def txn(*operations: rpc_pb2.RequestOp, **fields: Any) -> rpc_pb2.TxnRequest:
    return rpc_pb2.TxnRequest(success=operations, **fields)


def put_op(key: bytes, **fields: Any) -> rpc_pb2.RequestOp:
    return rpc_pb2.RequestOp(request_put=put(key, **fields))


@pytest.fixture
def rig() -> EngineRig:
    """Auth on; `ann` may read and write `a`, write `w`; lease 7 has the key `z`."""
    rig = EngineRig(release=ETCD_3_6).started()
    rig.grant(7, 100)
    rig.grant(8, 100)
    rig.put(b"z", lease=7)
    rig.put(b"w", lease=8)
    perm = auth_pb2.Permission
    for kind, message in (
        (AuthKind.USER_ADD, rpc_pb2.AuthUserAddRequest(name="root")),
        (
            AuthKind.USER_GRANT_ROLE,
            rpc_pb2.AuthUserGrantRoleRequest(user="root", role="root"),
        ),
        (AuthKind.USER_ADD, rpc_pb2.AuthUserAddRequest(name="ann")),
        (AuthKind.ROLE_ADD, rpc_pb2.AuthRoleAddRequest(name="r")),
        (
            AuthKind.ROLE_GRANT_PERMISSION,
            rpc_pb2.AuthRoleGrantPermissionRequest(
                name="r", perm=perm(permType="READWRITE", key=b"a")
            ),
        ),
        (
            AuthKind.ROLE_GRANT_PERMISSION,
            rpc_pb2.AuthRoleGrantPermissionRequest(
                name="r", perm=perm(permType="WRITE", key=b"w")
            ),
        ),
        (
            AuthKind.USER_GRANT_ROLE,
            rpc_pb2.AuthUserGrantRoleRequest(user="ann", role="r"),
        ),
        (AuthKind.ENABLE, rpc_pb2.AuthEnableRequest()),
    ):
        assert isinstance(as_user(rig, None, kind, message), AuthResult)
    return rig


ALLOWED: dict[str, tuple[AnyKind, Message]] = {
    "put": (RequestKind.PUT, put(b"a", prev_kv=True)),
    "put on a lease of own keys": (RequestKind.PUT, put(b"a", lease=8)),
    "delete": (RequestKind.DELETE_RANGE, rpc_pb2.DeleteRangeRequest(key=b"w")),
    "txn": (RequestKind.TXN, txn(put_op(b"a"), compare=[rpc_pb2.Compare(key=b"a")])),
    "revoke a lease of own keys": (
        RequestKind.LEASE_REVOKE,
        rpc_pb2.LeaseRevokeRequest(ID=8),
    ),
    "own roles": (AuthKind.USER_GET, rpc_pb2.AuthUserGetRequest(name="ann")),
    "permissions of an own role": (
        AuthKind.ROLE_GET,
        rpc_pb2.AuthRoleGetRequest(role="r"),
    ),
}

DENIED: dict[str, tuple[AnyKind, Message]] = {
    "put": (RequestKind.PUT, put(b"z")),
    "read the pair before a put": (RequestKind.PUT, put(b"w", prev_kv=True)),
    "put on a lease of others": (RequestKind.PUT, put(b"a", lease=7)),
    "delete": (RequestKind.DELETE_RANGE, rpc_pb2.DeleteRangeRequest(key=b"z")),
    "delete more than allowed": (
        RequestKind.DELETE_RANGE,
        rpc_pb2.DeleteRangeRequest(key=b"w", range_end=b"x"),
    ),
    "read deleted pairs": (
        RequestKind.DELETE_RANGE,
        rpc_pb2.DeleteRangeRequest(key=b"w", prev_kv=True),
    ),
    "compare": (
        RequestKind.TXN,
        txn(put_op(b"a"), compare=[rpc_pb2.Compare(key=b"w")]),
    ),
    "put in a txn": (RequestKind.TXN, txn(put_op(b"a"), put_op(b"z"))),
    "put in the branch that does not run": (
        RequestKind.TXN,
        txn(put_op(b"a"), failure=[put_op(b"z")]),
    ),
    "read the pair before a put in a txn": (
        RequestKind.TXN,
        txn(put_op(b"w", prev_kv=True)),
    ),
    "put in a nested txn": (
        RequestKind.TXN,
        txn(rpc_pb2.RequestOp(request_txn=txn(put_op(b"z")))),
    ),
    "range in a txn": (
        RequestKind.TXN,
        txn(
            put_op(b"a"),
            rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=b"w")),
        ),
    ),
    "revoke a lease of others": (
        RequestKind.LEASE_REVOKE,
        rpc_pb2.LeaseRevokeRequest(ID=7),
    ),
    "roles of others": (AuthKind.USER_GET, rpc_pb2.AuthUserGetRequest(name="root")),
    "permissions of other roles": (
        AuthKind.ROLE_GET,
        rpc_pb2.AuthRoleGetRequest(role="s"),
    ),
    "switch authentication off": (AuthKind.DISABLE, rpc_pb2.AuthDisableRequest()),
    "users": (AuthKind.USER_LIST, rpc_pb2.AuthUserListRequest()),
}


@pytest.mark.parametrize("name", ALLOWED)
def test_request_permitted_by_the_users_roles_succeeds(
    rig: EngineRig, name: str
) -> None:
    answer = as_user(rig, "ann", *ALLOWED[name])
    assert not isinstance(answer, Exception)


@pytest.mark.parametrize("name", DENIED)
def test_request_not_permitted_by_the_users_roles_is_denied(
    rig: EngineRig, name: str
) -> None:
    before = rig.state()
    assert isinstance(as_user(rig, "ann", *DENIED[name]), PermissionDeniedError)
    assert rig.state() == before
    assert not isinstance(as_user(rig, "root", *DENIED[name]), PermissionDeniedError)


@pytest.mark.parametrize("name", DENIED)
def test_request_without_a_user_is_rejected(rig: EngineRig, name: str) -> None:
    assert isinstance(as_user(rig, None, *DENIED[name]), NoUserError)


def test_write_with_an_old_auth_revision_is_rejected(rig: EngineRig) -> None:
    answer = as_user(rig, "ann", RequestKind.PUT, put(b"a"), late=1)
    assert isinstance(answer, OldAuthRevisionError)


def test_expired_leases_are_revoked_by_the_server_itself(rig: EngineRig) -> None:
    rig.clock.advance(200)
    rig.engine.step_leases()
    rig.run()
    assert rig.engine.lessor.lookup(7) is None


def test_users_and_permissions_survive_a_crash(rig: EngineRig) -> None:
    again = rig.restarted().started()
    assert again.engine.auth.is_enabled
    assert isinstance(as_user(again, "ann", RequestKind.PUT, put(b"a")), PutResult)
    denied = as_user(again, "ann", RequestKind.PUT, put(b"z"))
    assert isinstance(denied, PermissionDeniedError)


def test_login_token_contains_the_index_of_its_raft_entry(rig: EngineRig) -> None:
    login = raft_internal_pb2.InternalAuthenticateRequest(
        name="ann", simple_token="abc"
    )
    token = as_user(rig, None, AuthKind.AUTHENTICATE, login).value
    assert token == f"abc.{rig.engine.applied_index}"
    assert rig.engine.access.identify(token).user == "ann"


def test_reset_disables_auth_and_deletes_all_users(rig: EngineRig) -> None:
    as_user(rig, "ann", RequestKind.PUT, put(b"a"))
    rig.engine.reset()
    assert not rig.engine.auth.is_enabled
    assert rig.engine.auth.revision == 1
    assert rig.engine.auth.user_names() == []
    assert rig.put(b"z").revision == 2


def test_permitted_lease_revoke_returns_a_revoke_result(rig: EngineRig) -> None:
    request = rpc_pb2.LeaseRevokeRequest(ID=8)
    answer = as_user(rig, "ann", RequestKind.LEASE_REVOKE, request)
    assert isinstance(answer, LeaseRevokeResult)


# ---- during alarms

OUTCOMES = {
    PermissionDeniedError: alarm_histories.DENIED,
    NoSpaceError: alarm_histories.NO_SPACE,
    CorruptError: alarm_histories.CORRUPT,
}


@pytest.mark.parametrize("version", ["3.4.23", "3.5.35", "3.5.36", "3.6.0"])
@pytest.mark.parametrize("history", alarm_histories.HISTORIES)
def test_alarms_change_the_checks_of_an_entry_as_in_the_followed_release(
    rig: EngineRig, history: str, version: str
) -> None:
    for step in history.split():
        if step == "restart":
            rig = rig.restarted(crash=False).started()
        else:
            alarm = rpc_pb2.AlarmRequest(**alarm_histories.alarm_fields(step))
            rig.propose(RequestKind.ALARM, alarm)
    rig.engine.follow(release_of(version))

    def outcome(kind: AnyKind, message: Message) -> str:
        answer = as_user(rig, "ann", kind, message)
        is_error = isinstance(answer, Exception)
        return OUTCOMES[type(answer)] if is_error else alarm_histories.APPLIED

    of_put, of_delete, of_role = alarm_histories.outcomes_after(history, version)
    in_txn = txn(rpc_pb2.RequestOp(request_delete_range={"key": b"z"}))
    assert outcome(*DENIED["put"]) == of_put
    assert outcome(*DENIED["revoke a lease of others"]) == of_delete
    assert outcome(*DENIED["delete"]) == outcome(RequestKind.TXN, in_txn) == of_delete
    assert outcome(*DENIED["switch authentication off"]) == of_role


def test_permissions_are_checked_again_once_one_of_two_alarms_is_disarmed(
    rig: EngineRig,
) -> None:
    rig.engine.follow(release_of("3.5.33"))
    for step in "+NOSPACE1", "+CORRUPT1", "-CORRUPT1":
        alarm = rpc_pb2.AlarmRequest(**alarm_histories.alarm_fields(step))
        rig.propose(RequestKind.ALARM, alarm)
    assert isinstance(as_user(rig, "ann", *DENIED["delete"]), PermissionDeniedError)


def test_releases_that_differ_during_alarms_have_different_rules() -> None:
    old, new = release_of("3.5.35"), release_of("3.5.36")
    assert old.apply_rules != new.apply_rules


# ---- what is in the log


@pytest.mark.parametrize("kind", AuthKind)
def test_entry_header_encodes_the_user_as_etcd_does(kind: AuthKind) -> None:
    identity = Identity("änn", 300)
    internal = raft_internal_pb2.InternalRaftRequest()
    getattr(internal, NAMES[kind]).SetInParent()
    internal.header.ID = 2**40
    internal.header.username = "änn"
    internal.header.auth_revision = 300
    data = b"".join(encode(kind, 2**40, b"", identity))
    assert data == internal.SerializeToString(deterministic=True)
    request_id, request, decoded = decode(data)
    assert (request_id, decoded) == (2**40, identity)
    assert isinstance(request, AuthRequest)
    assert request.kind == kind


def test_password_hash_is_base64_encoded_in_the_raft_entry() -> None:
    message = rpc_pb2.AuthUserAddRequest(
        name="ann", hashedPassword=b64encode(b"$2a$").decode()
    )
    data = encode(AuthKind.USER_ADD, 1, message.SerializeToString())
    _, request, _ = decode(b"".join(data))
    assert request == AuthRequest(AuthKind.USER_ADD, ("ann", b"$2a$", False))
