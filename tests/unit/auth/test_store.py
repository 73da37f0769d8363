from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from miniet.auth import AuthStore, Permission
from miniet.auth.errors import (
    AuthenticationFailedError,
    AuthNotEnabledError,
    InvalidManagementError,
    NoUserError,
    PasswordForbiddenError,
    PermissionMissingError,
    PermissionNotGrantedError,
    RoleEmptyError,
    RoleExistsError,
    RoleNotFoundError,
    RoleNotGrantedError,
    RootRoleMissingError,
    RootUserMissingError,
    UserExistsError,
    UserNotFoundError,
)
from miniet.auth.permissions import PermissionType
from miniet.auth.records import Role, User
from miniet.errors import RequestError
from miniet.pb import auth_pb2
from tests.unit.auth.support import AuthRig

READ, WRITE, BOTH = PermissionType


def filled() -> AuthRig:
    """Auth on; user `ann` with role `r`, which may read key `a`."""
    rig = AuthRig().enabled()
    rig.store.add_user("ann", b"ann's", False)
    rig.store.add_role("r")
    rig.store.grant_permission("r", Permission(READ, b"a"))
    rig.store.grant_role("ann", "r")
    return rig


Change = Callable[[AuthStore], None]

CHANGES: dict[str, Change] = {
    "add user": lambda store: store.add_user("bob", b"", False),
    "delete user": lambda store: store.delete_user("ann"),
    "change password": lambda store: store.change_password("ann", b"new"),
    "grant role": lambda store: store.grant_role("ann", "root"),
    "revoke role": lambda store: store.revoke_role("ann", "r"),
    "add role": lambda store: store.add_role("s"),
    "delete role": lambda store: store.delete_role("r"),
    "grant permission": lambda store: store.grant_permission(
        "r", Permission(READ, b"b")
    ),
    "revoke permission": lambda store: store.revoke_permission("r", b"a", b""),
    "disable": AuthStore.disable,
}

WITHOUT_EFFECT: dict[str, Change] = {
    "enable": AuthStore.enable,
    "grant a granted role": lambda store: store.grant_role("ann", "r"),
}

REFUSED: dict[str, tuple[type[RequestError], Change]] = {
    "user without name": (NoUserError, lambda store: store.add_user("", b"", False)),
    "user exists": (UserExistsError, lambda store: store.add_user("ann", b"", False)),
    "delete root": (InvalidManagementError, lambda store: store.delete_user("root")),
    "delete nobody": (UserNotFoundError, lambda store: store.delete_user("bob")),
    "password of nobody": (
        UserNotFoundError,
        lambda store: store.change_password("bob", b""),
    ),
    "role for nobody": (UserNotFoundError, lambda store: store.grant_role("bob", "r")),
    "grant no role": (RoleNotFoundError, lambda store: store.grant_role("ann", "s")),
    "revoke from root": (
        InvalidManagementError,
        lambda store: store.revoke_role("root", "root"),
    ),
    "revoke from nobody": (
        UserNotFoundError,
        lambda store: store.revoke_role("bob", "r"),
    ),
    "revoke what is not granted": (
        RoleNotGrantedError,
        lambda store: store.revoke_role("ann", "s"),
    ),
    "role without name": (RoleEmptyError, lambda store: store.add_role("")),
    "role exists": (RoleExistsError, lambda store: store.add_role("r")),
    "delete role root": (
        InvalidManagementError,
        lambda store: store.delete_role("root"),
    ),
    "delete no role": (RoleNotFoundError, lambda store: store.delete_role("s")),
    "no permission": (
        PermissionMissingError,
        lambda store: store.grant_permission("s", None),
    ),
    "invalid range": (
        InvalidManagementError,
        lambda store: store.grant_permission("s", Permission(READ, b"b", b"a")),
    ),
    "permission for no role": (
        RoleNotFoundError,
        lambda store: store.grant_permission("s", Permission(READ, b"a")),
    ),
    "revoke a part": (
        PermissionNotGrantedError,
        lambda store: store.revoke_permission("r", b"a", b"b"),
    ),
}


@pytest.mark.parametrize("name", CHANGES)
def test_each_change_increments_the_auth_revision_by_one(name: str) -> None:
    rig = filled()
    before = rig.store.revision
    CHANGES[name](rig.store)
    assert rig.store.revision == before + 1


@pytest.mark.parametrize("name", WITHOUT_EFFECT)
def test_no_op_change_does_not_increment_the_auth_revision(name: str) -> None:
    rig = filled()
    before = rig.contents()
    WITHOUT_EFFECT[name](rig.store)
    assert rig.contents() == before


@pytest.mark.parametrize("name", REFUSED)
def test_rejected_change_leaves_the_store_unchanged(name: str) -> None:
    rig = filled()
    before = rig.contents()
    error, change = REFUSED[name]
    with pytest.raises(error):
        change(rig.store)
    assert rig.contents() == before


def test_enabling_auth_requires_a_root_user_with_the_root_role() -> None:
    store = AuthRig().store
    with pytest.raises(RootUserMissingError):
        store.enable()
    store.add_user("root", b"", False)
    with pytest.raises(RootRoleMissingError):
        store.enable()
    assert not store.is_enabled
    store.grant_role("root", "root")
    store.enable()
    assert store.is_enabled


def test_auth_state_is_restored_from_the_backend() -> None:
    rig = filled()
    again = AuthRig(rig.backend).store
    assert again.is_enabled
    assert again.revision == rig.store.revision == 7
    assert again.user_names() == ["ann", "root"]
    assert again.roles_of("ann") == ["r"]
    assert again.permissions_of("r") == [Permission(READ, b"a")]
    assert again.password_hash("ann") == b"ann's"


def test_deleted_role_is_revoked_from_its_users() -> None:
    store = filled().store
    store.grant_role("ann", "root")
    store.delete_role("r")
    assert store.roles_of("ann") == ["root"]
    assert store.role_names() == []


def test_permissions_are_sorted_and_a_grant_replaces_the_same_range() -> None:
    store = filled().store
    for permission in (
        Permission(READ, b"b"),
        Permission(WRITE, b"a", b"c"),
        Permission(BOTH, b"a"),
    ):
        store.grant_permission("r", permission)
    assert store.permissions_of("r") == [
        Permission(BOTH, b"a"),
        Permission(WRITE, b"a", b"c"),
        Permission(READ, b"b"),
    ]


def test_root_role_reports_read_write_permission_on_all_keys() -> None:
    store = AuthRig().store
    store.add_role("root")
    assert store.permissions_of("root") == [Permission(BOTH, b"", b"\0")]


def test_login_needs_a_user_with_a_password() -> None:
    store = AuthRig().store
    with pytest.raises(AuthNotEnabledError):
        store.password_hash("ann")
    with pytest.raises(AuthNotEnabledError):
        store.log_in("ann", "a", 1)
    store = filled().store
    store.add_user("cert", b"ignored", True)
    with pytest.raises(PasswordForbiddenError):
        store.password_hash("cert")
    assert store.password_hash("nobody") == b""
    with pytest.raises(AuthenticationFailedError):
        store.log_in("nobody", "a", 1)


def test_no_password_user_stays_passwordless_after_change_password() -> None:
    store = AuthRig().enabled().store
    store.add_user("cert", b"", True)
    store.change_password("cert", b"hash")
    with pytest.raises(PasswordForbiddenError):
        store.password_hash("cert")


@pytest.mark.parametrize(
    ("change", "survives"),
    [
        ("change password", False),
        ("delete user", False),
        ("disable", False),
        ("revoke role", True),
        ("delete role", True),
    ],
)
def test_token_survives_role_changes_but_not_a_password_change_or_user_deletion(
    change: str, survives: bool
) -> None:
    rig = filled()
    token = rig.store.log_in("ann", "a", 1)
    CHANGES[change](rig.store)
    assert (rig.tokens.identity(token, 1) is not None) is survives


texts = st.text(min_size=1, max_size=5)


@given(texts, st.binary(max_size=5), st.lists(texts, max_size=3), st.booleans())
def test_user_encoding_matches_etcd_protobuf(
    name: str, password: bytes, roles: list[str], no_password: bool
) -> None:
    user = User(name, password, roles, no_password)
    message = auth_pb2.User(
        name=name.encode(),
        password=password,
        roles=roles,
        options=auth_pb2.UserAddOptions(no_password=no_password),
    )
    assert user.encode() == message.SerializeToString()
    assert User.decode(user.encode()) == user


@given(
    texts,
    st.lists(
        st.builds(
            Permission, st.integers(-1, 2), st.binary(max_size=3), st.binary(max_size=3)
        ),
        max_size=3,
    ),
)
def test_role_encoding_matches_etcd_protobuf(
    name: str, permissions: list[Permission]
) -> None:
    role = Role(name, permissions)
    message = auth_pb2.Role(name=name.encode())
    for each in permissions:
        message.keyPermission.add(
            permType=each.type,
            key=each.key,
            range_end=each.range_end,
        )
    assert role.encode() == message.SerializeToString()
    assert Role.decode(role.encode()) == role


@pytest.mark.parametrize(
    ("change", "is_valid"),
    [
        pytest.param(lambda store: None, True, id="no_change"),
        pytest.param(lambda store: store.add_role("new"), True, id="other_change"),
        pytest.param(lambda store: store.delete_user("ann"), False, id="user_deleted"),
        pytest.param(
            lambda store: store.change_password("ann", b"new"), False, id="new_password"
        ),
        pytest.param(AuthStore.disable, False, id="auth_disabled"),
    ],
)
def test_restoring_a_snapshot_keeps_a_token_unless_a_change_in_it_revoked_the_token(
    change, is_valid
):
    rig = AuthRig().enabled()
    rig.store.add_user("ann", b"old", False)
    token = rig.store.log_in("ann", "prefix", 7)

    change(AuthRig(rig.backend).store)  # as the leader did
    rig.store.restore()

    assert (rig.tokens.identity(token, rig.store.revision) is not None) == is_valid
