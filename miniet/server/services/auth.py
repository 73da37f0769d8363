"""The service `etcdserverpb.Auth`: users, roles, permissions and logins.

All its calls go through the log, reads included. The log holds only password hashes,
except in a 3.4 cluster: etcd 3.4 reads only the plaintext, so entries there carry both.
"""

import os
import secrets
from base64 import b64encode
from collections.abc import Callable, Mapping
from functools import partial
from string import ascii_letters
from typing import Any, Final

from google.protobuf.message import Message

from miniet.auth.errors import AuthenticationFailedError
from miniet.common.schema import NAME_BYTES_MAX
from miniet.engine.auth_calls import AuthKind, read_auth_request
from miniet.pb import raft_internal_pb2, rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call, Method, Unchecked, unary
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.rpc.workers import Workers
from miniet.server.services.passwords import hash_password, is_password
from miniet.server.services.service import Service

_PREFIX_LETTERS: Final = 16

Fields = Callable[[Any], Mapping[str, Any]]


def _none(_: None) -> Mapping[str, Any]:
    return {}


# Name of a method -> (field of the log entry, result -> fields of the response).
_LOGGED: Final[Mapping[str, tuple[AuthKind, Fields]]] = {
    "AuthEnable": (AuthKind.ENABLE, _none),
    "AuthDisable": (AuthKind.DISABLE, _none),
    "AuthStatus": (
        AuthKind.STATUS,
        lambda status: {"enabled": status[0], "authRevision": status[1]},
    ),
    "UserGet": (AuthKind.USER_GET, lambda roles: {"roles": roles}),
    "UserList": (AuthKind.USER_LIST, lambda users: {"users": users}),
    "UserDelete": (AuthKind.USER_DELETE, _none),
    "UserGrantRole": (AuthKind.USER_GRANT_ROLE, _none),
    "UserRevokeRole": (AuthKind.USER_REVOKE_ROLE, _none),
    "RoleAdd": (AuthKind.ROLE_ADD, _none),
    "RoleGet": (
        AuthKind.ROLE_GET,
        lambda permissions: {
            "perm": [
                {"permType": each.type, "key": each.key, "range_end": each.range_end}
                for each in permissions
            ]
        },
    ),
    "RoleList": (AuthKind.ROLE_LIST, lambda roles: {"roles": roles}),
    "RoleDelete": (AuthKind.ROLE_DELETE, _none),
    "RoleGrantPermission": (AuthKind.ROLE_GRANT_PERMISSION, _none),
    "RoleRevokePermission": (AuthKind.ROLE_REVOKE_PERMISSION, _none),
}


class AuthService(Service):
    """Manages users and roles, and logs users in.

    Args:
        bcrypt_cost: cost of new password hashes.
    """

    def __init__(self, driver: Driver, bcrypt_cost: int) -> None:
        super().__init__(driver)
        self._bcrypt_cost = bcrypt_cost
        # Limit concurrency: bcrypt takes 50 ms or more of CPU time, and unauthenticated
        # clients can trigger it.
        self._workers = Workers(os.cpu_count() or 1)

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        root = self._callers.check_root
        return [
            *(
                self._logged(name, *row)
                for name, row in _LOGGED.items()
                if name != "AuthStatus" or self._release.has_auth_status
            ),
            unary(
                "/etcdserverpb.Auth/Authenticate", Unchecked.PUBLIC, self.authenticate
            ),
            unary("/etcdserverpb.Auth/UserAdd", root, self.user_add),
            unary(
                "/etcdserverpb.Auth/UserChangePassword", root, self.user_change_password
            ),
        ]

    async def authenticate(
        self, call: Call, request: rpc_pb2.AuthenticateRequest
    ) -> rpc_pb2.AuthenticateResponse:
        """Check a password and return a new token."""
        await self._driver.read_point()
        uses_prefix = self._auth.tokens.uses_prefix
        while True:
            revision = self._auth.revision
            await self._check_password(request.name, request.password)
            prefix = _random_letters() if uses_prefix else ""
            login = raft_internal_pb2.InternalAuthenticateRequest(
                name=request.name, simple_token=prefix
            )
            if not self._release.ignores_token_of_login:
                self._callers.identity(call)
            result = await self._driver.propose(
                AuthKind.AUTHENTICATE, login.SerializeToString()
            )
            if self._auth.revision == revision:
                return rpc_pb2.AuthenticateResponse(
                    header=self._header(result.revision), token=result.value
                )
            # The auth revision changed, so the password that was checked may be
            # outdated. Check it again.

    async def user_add(
        self, call: Call, request: rpc_pb2.AuthUserAddRequest
    ) -> rpc_pb2.AuthUserAddResponse:
        """Add a user."""
        if request.options.no_password:
            request.password = request.hashedPassword = ""
        else:
            await self._hash(request)
        result = await self._propose(call, AuthKind.USER_ADD, request)
        return rpc_pb2.AuthUserAddResponse(header=self._header(result.revision))

    async def user_change_password(
        self, call: Call, request: rpc_pb2.AuthUserChangePasswordRequest
    ) -> rpc_pb2.AuthUserChangePasswordResponse:
        """Set a password or its hash. From 3.5 on, sending neither disables logins."""
        if request.password:
            await self._hash(request)
        elif self._engine.versions.needs_plaintext_passwords:
            # Reject a hash alone: an etcd 3.4 member would ignore it and set an empty
            # password.
            if request.hashedPassword:
                raise CallError(
                    Code.FAILED_PRECONDITION,
                    "hashedPassword requires cluster version 3.5 or later; send the "
                    "password field instead",
                )
            await self._hash(request)
        result = await self._propose(call, AuthKind.USER_CHANGE_PASSWORD, request)
        header = self._header(result.revision)
        return rpc_pb2.AuthUserChangePasswordResponse(header=header)

    def _logged(self, name: str, kind: AuthKind, fields: Fields) -> Method:
        """Build a `Method` whose handler only proposes the request to raft."""
        defined = rpc_pb2.DESCRIPTOR.services_by_name["Auth"].methods_by_name[name]
        response_type = getattr(rpc_pb2, defined.output_type.name)

        async def handle(call: Call, request: Message) -> Message:
            result = await self._propose(call, kind, request)
            header = self._header(result.revision)
            response: Message = response_type(header=header, **fields(result.value))
            return response

        return unary(f"/etcdserverpb.Auth/{name}", Unchecked.BY_REQUEST, handle)

    async def _propose(self, call: Call, kind: AuthKind, request: Message) -> Any:
        self._callers.identity(call)  # an invalid token is the first error
        if len(getattr(request, "name", "").encode()) > NAME_BYTES_MAX:
            # Every etcd member would crash when applying such a long name.
            raise CallError(
                Code.INVALID_ARGUMENT,
                f"the user or role name exceeds {NAME_BYTES_MAX} bytes",
            )
        is_readable = self._engine.versions.oldest.has_auth_status
        if kind == AuthKind.STATUS and self._engine.has_peers and not is_readable:
            # Every etcd 3.4 member would crash when applying an AuthStatus entry.
            raise CallError(
                Code.UNIMPLEMENTED, "AuthStatus needs cluster version 3.5 or later"
            )
        body = request.SerializeToString()
        if kind == AuthKind.STATUS and not self._release.auth_status_needs_root:
            identity = self._engine.access.server_identity()
        else:
            record = read_auth_request(kind, request)
            identity = await self._check_write(call, kind, body, record)
        return await self._driver.propose(kind, body, None, identity)

    async def _check_password(self, user: str, password: str) -> None:
        """Reject a wrong password; an unknown user takes equally long to reject."""
        password_hash = self._auth.password_hash(user)
        check = partial(is_password, password, password_hash, self._bcrypt_cost)
        if not await self._workers.do(check):
            raise AuthenticationFailedError

    async def _hash(
        self,
        request: rpc_pb2.AuthUserAddRequest | rpc_pb2.AuthUserChangePasswordRequest,
    ) -> None:
        """Add the password's hash; keep the plaintext only if etcd 3.4 may read it."""
        work = partial(hash_password, request.password, self._bcrypt_cost)
        request.hashedPassword = b64encode(await self._workers.do(work)).decode()
        if not self._engine.versions.needs_plaintext_passwords:
            request.password = ""


def _random_letters() -> str:
    return "".join(secrets.choice(ascii_letters) for _ in range(_PREFIX_LETTERS))
