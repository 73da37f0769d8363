"""Generates certificates and creates users for an embedded server."""

import secrets
from collections.abc import Mapping
from pathlib import Path

from miniet.directories import TemporaryDirectory
from miniet.embedded.data import RootClient
from miniet.pb import auth_pb2, rpc_pb2
from miniet.server.errors import ConfigError
from miniet.server.rpc.rpc_errors import CallError


class Certificates:
    """PEM files of a throwaway CA; they are deleted with this object.

    Attributes:
        ca: path of the CA certificate, which clients must trust.
        cert, key: paths of a certificate for localhost and its private key. The server
            uses them, and so can clients.
    """

    def __init__(self) -> None:
        try:
            import trustme
        except ImportError:
            raise ConfigError(
                "tls=True needs the package trustme; run `pip install trustme`"
            ) from None
        self._directory = TemporaryDirectory()
        self.ca, self.cert, self.key = (
            str(Path(self._directory.name, f"{name}.pem"))
            for name in ("ca", "cert", "key")
        )
        ca = trustme.CA()
        issued = ca.issue_cert("localhost", "127.0.0.1", "::1")
        ca.cert_pem.write_to_path(self.ca)
        issued.cert_chain_pems[0].write_to_path(self.cert)
        issued.private_key_pem.write_to_path(self.key)


def with_root(users: Mapping[str, str] | None) -> dict[str, str]:
    """Add the user `root`, which authentication requires, unless there are no users."""
    if not users:
        return {}
    if not isinstance(users, Mapping) or not all(
        text and isinstance(text, str) for pair in users.items() for text in pair
    ):
        raise ConfigError('users must map names to passwords: {"app": "secret"}')
    return {"root": secrets.token_urlsafe(), **users}


async def enable_auth(root: RootClient, users: Mapping[str, str]) -> None:
    """Give each user a role of the same name that may read and write all keys."""
    all_keys = auth_pb2.Permission(permType="READWRITE", key=b"\0", range_end=b"\0")
    for name, password in users.items():
        for method, request in {
            "RoleAdd": rpc_pb2.AuthRoleAddRequest(name=name),
            "RoleGrantPermission": rpc_pb2.AuthRoleGrantPermissionRequest(
                name=name, perm=all_keys
            ),
            "UserAdd": rpc_pb2.AuthUserAddRequest(name=name, password=password),
            "UserGrantRole": rpc_pb2.AuthUserGrantRoleRequest(user=name, role=name),
        }.items():
            await root.call(f"Auth/{method}", request)
    await root.call("Auth/AuthEnable", rpc_pb2.AuthEnableRequest())


async def can_log_in(root: RootClient, name: str, password: str) -> bool:
    """Return whether the server accepts this user and password."""
    login = rpc_pb2.AuthenticateRequest(name=name, password=password)
    try:
        await root.call("Auth/Authenticate", login)
    except CallError:
        return False
    return True
