"""`AuthStore`: users, roles, the auth revision, and whether auth is enabled."""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import replace
from typing import Final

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
from miniet.auth.permissions import FROM_KEY, Permission, PermissionType
from miniet.auth.ports import AuthBackend
from miniet.auth.records import Role, User
from miniet.auth.tokens import Tokens
from miniet.common.schema import (
    AUTH_BUCKET,
    AUTH_ENABLED_KEY,
    AUTH_REVISION_KEY,
    AUTH_ROLES_BUCKET,
    AUTH_USERS_BUCKET,
    is_shortened,
    name_key,
)
from miniet.errors import DataError

ROOT: Final = "root"
"""Name of the user that auth requires, and of the role that has every permission."""


class AuthStore:
    """Users, roles and the auth revision, stored in the backend.

    Call the methods that modify the store only while applying the raft log. A rejected
    change has no effect.

    Source: etcd v3.6.14 server/auth/store.go.
    """

    def __init__(
        self, backend: AuthBackend, tokens: Tokens, *, validates_ranges: bool = True
    ) -> None:
        self.validates_ranges = validates_ranges
        self._backend = backend
        self.tokens = tokens
        self.is_enabled = False
        """Whether calls require a user. Invariant: equal to the value in the
        backend."""
        self.revision = 1
        """The auth revision. Invariant: equal to the value in the backend."""
        # Each user's password hash at that user's latest login. `restore` uses it to
        # invalidate the tokens of users whose password has changed.
        self._logins: dict[str, bytes] = {}

    def restore(self) -> None:
        """Read the state from the backend; write the first auth revision if needed.

        As in etcd, tokens stay valid when a snapshot from the leader is applied. Unlike
        in etcd, a token is invalidated if the snapshot deleted its user or changed the
        user's password.
        """
        tx, old_revision = self._backend.batch_tx, self.revision
        self.is_enabled = bytes(tx.get(AUTH_BUCKET, AUTH_ENABLED_KEY) or b"") == b"\x01"
        revision = tx.get(AUTH_BUCKET, AUTH_REVISION_KEY)
        if revision is None:
            self._save_revision(1)
        else:
            self.revision = int.from_bytes(revision, "big")
        if not self.is_enabled:
            self._log_out_all()
        elif self.revision != old_revision:
            for name, password_hash in list(self._logins.items()):
                user = self.find_user(name)
                if user is None or user.password_hash != password_hash:
                    self._log_out(name)

    # ---- login

    def password_hash(self, name: str) -> bytes:
        """Return a user's password hash; if it is empty, no password matches.

        Raises:
            AuthNotEnabledError: authentication is off.
            PasswordForbiddenError: the user has no password.
        """
        if not self.is_enabled:
            raise AuthNotEnabledError
        user = self.find_user(name)
        if user is None:
            return b""
        if user.has_no_password:
            raise PasswordForbiddenError
        return user.password_hash

    def log_in(self, name: str, prefix: str, index: int) -> str:
        """Return a new token for a user whose password was checked.

        Args:
            prefix, index: as for `Tokens.assign`.
        Raises:
            AuthNotEnabledError, AuthenticationFailedError: auth was disabled, or the
                user deleted, after the check.
        """
        if not self.is_enabled:
            raise AuthNotEnabledError
        user = self.find_user(name)
        if user is None:
            raise AuthenticationFailedError
        self._logins[name] = user.password_hash
        return self.tokens.assign(name, self.revision, prefix, index)

    def _log_out(self, name: str) -> None:
        self._logins.pop(name, None)
        self.tokens.forget_user(name)

    def _log_out_all(self) -> None:
        self._logins.clear()
        self.tokens.clear()

    # ---- switching

    def enable(self) -> None:
        """Enable auth, so that calls require a user; do nothing if it is on.

        Raises:
            RootUserMissingError, RootRoleMissingError
        """
        if self.is_enabled:
            return
        root = self.find_user(ROOT)
        if root is None:
            raise RootUserMissingError
        if ROOT not in root.roles:
            raise RootRoleMissingError
        self._save_enabled(True)

    def disable(self) -> None:
        """Disable auth and invalidate all tokens; do nothing if auth is off."""
        if self.is_enabled:
            self._save_enabled(False)
            self._log_out_all()
            self._changed()

    # ---- users

    def user_names(self) -> list[str]:
        """Return the names of all users, sorted."""
        return self._names(AUTH_USERS_BUCKET, User.decode)

    def find_user(self, name: str) -> User | None:
        """Return the user with this name, or None if there is none."""
        return self._find(AUTH_USERS_BUCKET, name, User.decode)

    def roles_of(self, name: str) -> list[str]:
        """Return the roles of a user, sorted."""
        return self._user(name).roles

    def add_user(
        self, name: str, password_hash: bytes | None, no_password: bool
    ) -> None:
        """Add a user without roles.

        Raises:
            NoUserError: the name is empty.
            PasswordForbiddenError: `password_hash` is None (malformed in the request).
            UserExistsError
        """
        if not name:
            raise NoUserError
        if self.find_user(name) is not None:
            raise UserExistsError
        password_hash = b"" if no_password else password_hash
        if password_hash is None:
            raise PasswordForbiddenError
        self._save_user(User(name, password_hash, [], no_password))
        self._changed()

    def delete_user(self, name: str) -> None:
        """Delete a user and invalidate its tokens.

        Raises:
            InvalidManagementError: the user is `root`, and auth is on.
            UserNotFoundError
        """
        self._refuse_locking_out(name == ROOT)
        self._user(name)
        self._backend.batch_tx.delete(AUTH_USERS_BUCKET, name_key(name.encode()))
        self._log_out(name)
        self._changed()

    def change_password(self, name: str, password_hash: bytes | None) -> None:
        """Replace the password of a user and invalidate its tokens.

        A user who was added without a password stays without one.

        Raises:
            PasswordForbiddenError: as in `add_user`.
        """
        user = self._user(name)
        if not user.has_no_password:
            if password_hash is None:
                raise PasswordForbiddenError
            user.password_hash = password_hash
        self._save_user(user)
        self._log_out(name)
        self._changed()

    def grant_role(self, name: str, role: str) -> None:
        """Grant a role to a user; do nothing if the user already has it.

        The role `root` need not exist.

        Raises:
            UserNotFoundError, RoleNotFoundError
        """
        user = self._user(name)
        if role != ROOT:
            self._role(role)
        if role in user.roles:
            return
        user.roles = sorted((*user.roles, role))
        self._save_user(user)
        self._changed()

    def revoke_role(self, name: str, role: str) -> None:
        """Revoke a role from a user.

        Raises:
            InvalidManagementError: both user and role are `root`, and auth is on.
            UserNotFoundError, RoleNotGrantedError
        """
        self._refuse_locking_out(name == ROOT and role == ROOT)
        user = self._user(name)
        if role not in user.roles:
            raise RoleNotGrantedError
        user.roles.remove(role)
        self._save_user(user)
        self._changed()

    # ---- roles

    def role_names(self) -> list[str]:
        """Return the names of all roles, sorted."""
        return self._names(AUTH_ROLES_BUCKET, Role.decode)

    def find_role(self, name: str) -> Role | None:
        """Return the role with this name, or None if there is none."""
        return self._find(AUTH_ROLES_BUCKET, name, Role.decode)

    def permissions_of(self, name: str) -> list[Permission]:
        """Return the permissions of a role, sorted by key.

        As in etcd 3.6, the role `root` is reported as having read and write access to
        all keys, regardless of its stored permissions.
        """
        permissions = self._role(name).permissions
        if name == ROOT:
            return [Permission(PermissionType.READWRITE, b"", FROM_KEY)]
        return permissions

    def add_role(self, name: str) -> None:
        """Add a role without permissions.

        Raises:
            RoleEmptyError, RoleExistsError
        """
        if not name:
            raise RoleEmptyError
        if self.find_role(name) is not None:
            raise RoleExistsError
        self._save_role(Role(name))
        self._changed()

    def delete_role(self, name: str) -> None:
        """Delete a role, and revoke it from all users.

        Raises:
            InvalidManagementError: the role is `root`, and auth is on.
            RoleNotFoundError
        """
        self._refuse_locking_out(name == ROOT)
        self._role(name)
        self._backend.batch_tx.delete(AUTH_ROLES_BUCKET, name_key(name.encode()))
        for user in map(self._user, self.user_names()):
            if name in user.roles:
                user.roles.remove(name)
                self._save_user(user)
        self._changed()

    def grant_permission(self, name: str, permission: Permission | None) -> None:
        """Add a permission to a role, or replace its permission for that range.

        Raises:
            PermissionMissingError, RoleNotFoundError
            InvalidManagementError: the range is invalid.
        """
        if permission is None:
            raise PermissionMissingError
        if self.validates_ranges and not permission.is_valid:
            raise InvalidManagementError
        role = self._role(name)
        permissions, key = role.permissions, permission.key
        place = bisect_left(permissions, key, key=lambda each: each.key)
        # A role may have several permissions that start at this key. As in etcd, only
        # the first of them can be replaced.
        old = permissions[place] if place < len(permissions) else None
        if old is not None and old == replace(permission, type=old.type):
            permissions[place] = permission
        else:
            permissions.append(permission)
            permissions.sort(key=lambda each: each.key)
        self._save_role(role)
        self._changed()

    def revoke_permission(self, name: str, key: bytes, range_end: bytes) -> None:
        """Revoke a role's permission for exactly this key range.

        Raises:
            RoleNotFoundError, PermissionNotGrantedError
        """
        role = self._role(name)
        kept = [
            each
            for each in role.permissions
            if (each.key, each.range_end) != (key, range_end)
        ]
        if len(kept) == len(role.permissions):
            raise PermissionNotGrantedError
        self._save_role(Role(name, kept))
        self._changed()

    def _refuse_locking_out(self, is_root: bool) -> None:
        if self.is_enabled and is_root:
            raise InvalidManagementError

    # ---- the backend

    def _user(self, name: str) -> User:
        user = self.find_user(name)
        if user is None:
            raise UserNotFoundError
        return user

    def _role(self, name: str) -> Role:
        role = self.find_role(name)
        if role is None:
            raise RoleNotFoundError
        return role

    def _find[Record](
        self, bucket: bytes, name: str, decode: Callable[[memoryview], Record]
    ) -> Record | None:
        key = name_key(name.encode())
        value = self._backend.batch_tx.get(bucket, key) if name else None
        if value is None:
            return None
        try:
            return decode(value)
        except ValueError as error:
            raise DataError(
                f"cannot read the auth record {name!r} in {bucket.decode()}: {error}"
            ) from error

    def _names(
        self, bucket: bytes, decode: Callable[[memoryview], User | Role]
    ) -> list[str]:
        pairs = self._backend.batch_tx.range(bucket, b"")
        return sorted(
            decode(record).name if is_shortened(bytes(key)) else bytes(key).decode()
            for key, record in pairs
        )

    def _save_user(self, user: User) -> None:
        name = name_key(user.name.encode())
        self._backend.batch_tx.put(AUTH_USERS_BUCKET, name, user.encode())

    def _save_role(self, role: Role) -> None:
        name = name_key(role.name.encode())
        self._backend.batch_tx.put(AUTH_ROLES_BUCKET, name, role.encode())

    def _save_enabled(self, is_enabled: bool) -> None:
        value = b"\x01" if is_enabled else b"\x00"
        self._backend.batch_tx.put(AUTH_BUCKET, AUTH_ENABLED_KEY, value)
        self.is_enabled = is_enabled

    def _save_revision(self, revision: int) -> None:
        value = revision.to_bytes(8, "big")
        self._backend.batch_tx.put(AUTH_BUCKET, AUTH_REVISION_KEY, value)
        self.revision = revision

    def _changed(self) -> None:
        """Increment the auth revision; older identities and rights become stale."""
        self._save_revision(self.revision + 1)
