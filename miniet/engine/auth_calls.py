"""The calls of etcd's `Auth` service. All go through the raft log, even the reads.

Each row of `AUTH_CALLS` defines how to decode a request, and which method of
`AuthStore` executes it.
"""

import re
from binascii import a2b_base64
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

from miniet.auth import AuthStore, Permission


class AuthKind(IntEnum):
    """The fields of `InternalRaftRequest` for calls of the service `Auth`."""

    ENABLE = 1000
    DISABLE = 1011
    AUTHENTICATE = 1012
    STATUS = 1013
    USER_ADD = 1100
    USER_DELETE = 1101
    USER_GET = 1102
    USER_CHANGE_PASSWORD = 1103
    USER_GRANT_ROLE = 1104
    USER_REVOKE_ROLE = 1105
    USER_LIST = 1106
    ROLE_LIST = 1107
    ROLE_ADD = 1200
    ROLE_DELETE = 1201
    ROLE_GET = 1202
    ROLE_GRANT_PERMISSION = 1203
    ROLE_REVOKE_PERMISSION = 1204


@dataclass(slots=True)
class AuthRequest:
    """A decoded call of the `Auth` service, with the arguments for `AuthCall.run`."""

    kind: AuthKind
    arguments: tuple[Any, ...] = ()


@dataclass(slots=True, frozen=True)
class AuthCall:
    """How to execute a call: `read` decodes its message into arguments for `run`."""

    run: Callable[..., Any]
    read: Callable[[Any], tuple[Any, ...]] = lambda _: ()
    needs_root: bool = True
    """Whether the call requires the `root` role."""


def _permission(message: Any) -> Permission | None:
    if not message.HasField("perm"):
        return None
    perm = message.perm
    return Permission(perm.permType, perm.key, perm.range_end)


def _password(message: Any) -> bytes | str | None:
    """Return the bcrypt hash (bytes), else the plaintext (str); None if malformed."""
    if not message.hashedPassword:
        return str(message.password)
    # Match Go's base64 decoder, which is strict except that it skips line breaks.
    encoded = message.hashedPassword.replace("\r", "").replace("\n", "")
    return a2b_base64(encoded) if _BASE64.fullmatch(encoded) else None


_BASE64: Final = re.compile(
    r"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?"
)

PASSWORD_KINDS: Final = (AuthKind.USER_ADD, AuthKind.USER_CHANGE_PASSWORD)
"""Calls whose second argument is a new password; the applier hashes a plaintext one."""

AUTH_CALLS: Final[Mapping[AuthKind, AuthCall]] = {
    AuthKind.ENABLE: AuthCall(AuthStore.enable),
    AuthKind.DISABLE: AuthCall(AuthStore.disable),
    AuthKind.STATUS: AuthCall(lambda store: (store.is_enabled, store.revision)),
    AuthKind.AUTHENTICATE: AuthCall(
        AuthStore.log_in, lambda m: (m.name, m.simple_token), needs_root=False
    ),
    AuthKind.USER_ADD: AuthCall(
        AuthStore.add_user,
        lambda m: (m.name, _password(m), m.options.no_password),
    ),
    AuthKind.USER_DELETE: AuthCall(AuthStore.delete_user, lambda m: (m.name,)),
    AuthKind.USER_GET: AuthCall(
        AuthStore.roles_of, lambda m: (m.name,), needs_root=False
    ),
    AuthKind.USER_CHANGE_PASSWORD: AuthCall(
        AuthStore.change_password, lambda m: (m.name, _password(m))
    ),
    AuthKind.USER_GRANT_ROLE: AuthCall(
        AuthStore.grant_role, lambda m: (m.user, m.role)
    ),
    AuthKind.USER_REVOKE_ROLE: AuthCall(
        AuthStore.revoke_role, lambda m: (m.name, m.role)
    ),
    AuthKind.USER_LIST: AuthCall(AuthStore.user_names),
    AuthKind.ROLE_LIST: AuthCall(AuthStore.role_names),
    AuthKind.ROLE_ADD: AuthCall(AuthStore.add_role, lambda m: (m.name,)),
    AuthKind.ROLE_DELETE: AuthCall(AuthStore.delete_role, lambda m: (m.role,)),
    AuthKind.ROLE_GET: AuthCall(
        AuthStore.permissions_of, lambda m: (m.role,), needs_root=False
    ),
    AuthKind.ROLE_GRANT_PERMISSION: AuthCall(
        AuthStore.grant_permission, lambda m: (m.name, _permission(m))
    ),
    AuthKind.ROLE_REVOKE_PERMISSION: AuthCall(
        AuthStore.revoke_permission, lambda m: (m.role, m.key, m.range_end)
    ),
}


def read_auth_request(kind: AuthKind, message: Any) -> AuthRequest:
    return AuthRequest(kind, AUTH_CALLS[kind].read(message))
