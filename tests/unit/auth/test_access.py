import pytest

from miniet.auth import Identity, Permission
from miniet.auth.errors import (
    InvalidTokenError,
    NoUserError,
    OldAuthRevisionError,
    PermissionDeniedError,
    UserNotFoundError,
)
from miniet.auth.permissions import PermissionType
from tests.unit.auth.support import AuthRig

READ, WRITE, BOTH = PermissionType


def rig_with(*permissions: Permission) -> AuthRig:
    """Auth on; `ann` has these permissions, each by a role of its own."""
    rig = AuthRig().enabled()
    rig.store.add_user("ann", b"", False)
    for number, permission in enumerate(permissions):
        rig.store.add_role(f"r{number}")
        rig.store.grant_permission(f"r{number}", permission)
        rig.store.grant_role("ann", f"r{number}")
    return rig


def test_all_checks_pass_when_auth_is_disabled() -> None:
    access = AuthRig().access
    access.check_read(None, b"a")
    access.check_write(None, b"a", b"\0")
    access.check_user(None)
    access.check_root(None)
    assert access.is_root(None)
    assert access.server_identity() is None


@pytest.mark.parametrize(
    ("kind", "may_read", "may_write"),
    [(READ, True, False), (WRITE, False, True), (BOTH, True, True), (7, False, False)],
)
def test_permission_type_determines_read_and_write_access(
    kind: int, may_read: bool, may_write: bool
) -> None:
    rig = rig_with(Permission(kind, b"a"))
    for check, may in (
        (rig.access.check_read, may_read),
        (rig.access.check_write, may_write),
    ):
        if may:
            check(rig.now("ann"), b"a")
        else:
            with pytest.raises(PermissionDeniedError):
                check(rig.now("ann"), b"a")


def test_permissions_of_several_roles_are_combined() -> None:
    rig = rig_with(Permission(READ, b"a", b"b"), Permission(BOTH, b"b", b"c"))
    rig.access.check_read(rig.now("ann"), b"a", b"c")
    with pytest.raises(PermissionDeniedError):
        rig.access.check_write(rig.now("ann"), b"a", b"c")


def test_root_may_do_everything() -> None:
    rig = AuthRig().enabled()
    root = rig.access.server_identity()
    assert root == rig.now("root")
    rig.access.check_write(root, b"a", b"\0")
    rig.access.check_root(root)


def test_root_check_rejects_non_root_and_unknown_users() -> None:
    rig = rig_with(Permission(BOTH, b"\0", b"\0"))
    rig.access.check_user(rig.now("ann"))
    with pytest.raises(PermissionDeniedError):
        rig.access.check_root(rig.now("ann"))
    with pytest.raises(UserNotFoundError):
        rig.access.check_root(rig.now("nobody"))
    with pytest.raises(PermissionDeniedError):
        rig.access.check_read(rig.now("nobody"), b"a")


def test_call_without_a_user_is_rejected() -> None:
    access = AuthRig().enabled().access
    for check in (access.check_user, access.check_root):
        with pytest.raises(NoUserError):
            check(None)
    for check_key in (access.check_read, access.check_write):
        with pytest.raises(NoUserError):
            check_key(None, b"a")


def test_key_access_with_an_old_auth_revision_is_rejected() -> None:
    rig = rig_with(Permission(READ, b"a"))
    before = rig.now("ann")
    rig.store.add_role("other")
    with pytest.raises(OldAuthRevisionError):
        rig.access.check_read(before, b"a")
    rig.access.check_read(rig.now("ann"), b"a")


def test_revoking_a_permission_takes_effect_immediately() -> None:
    rig = rig_with(Permission(READ, b"a"))
    rig.access.check_read(rig.now("ann"), b"a")
    rig.store.revoke_permission("r0", b"a", b"")
    with pytest.raises(PermissionDeniedError):
        rig.access.check_read(rig.now("ann"), b"a")


def test_token_identifies_its_user_at_the_current_auth_revision() -> None:
    rig = rig_with()
    token = rig.store.log_in("ann", "a", 1)
    rig.store.add_role("other")
    assert rig.access.identify(token) == Identity("ann", rig.store.revision)
    with pytest.raises(InvalidTokenError):
        rig.access.identify("a.2")
