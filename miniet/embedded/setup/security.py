"""Generates certificates and creates users for an embedded server."""

import secrets
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from miniet.common.directories import TemporaryDirectory
from miniet.server.errors import ConfigError

if TYPE_CHECKING:
    from google.protobuf.message import Message

_BCRYPT_COST_MIN = 4


class Certificates:
    """PEM files of a throwaway CA; they are deleted with this object.

    Attributes:
        ca: path of the CA certificate, which clients must trust.
        cert, key: paths of a certificate for localhost and `host`, and of its private
            key. The server uses them, and so can clients.
    """

    def __init__(self, host: str | None = None) -> None:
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
        names = ["localhost", "127.0.0.1", "::1"]
        try:
            issued = ca.issue_cert(*names, *([host.strip("[]")] if host else []))
        except ValueError:  # `Config` rejects this host, with a clearer message
            issued = ca.issue_cert(*names)
        ca.cert_pem.write_to_path(self.ca)
        issued.cert_chain_pems[0].write_to_path(self.cert)
        issued.private_key_pem.write_to_path(self.key)

    def settings(self, *, is_mutual: bool) -> dict[str, str]:
        """Return the settings of a server that uses these files."""
        files = {"cert_file": self.cert, "key_file": self.key}
        return files | {"trusted_ca_file": self.ca} if is_mutual else files


class Users:
    """The accounts from the `users` argument of `Server`.

    Attributes:
        given: the passwords by name.
        passwords: `given` plus `root`, which authentication requires; empty if `given`
            is empty.
        default: the user of `client()`.
    """

    def __init__(self, given: Mapping[str, str] | None = None) -> None:
        if given and not (
            isinstance(given, Mapping)
            and all(
                each and isinstance(each, str) for each in (*given, *given.values())
            )
        ):
            raise ConfigError('users must map names to passwords: {"app": "secret"}')
        self.given = dict(given or {})
        self.passwords = {"root": secrets.token_urlsafe(), **given} if given else {}
        self.default = "root" if given else ""

    def __bool__(self) -> bool:
        return bool(self.given)

    @property
    def settings(self) -> dict[str, Any]:
        """The server settings that make logins fast: the lowest bcrypt cost.

        The result is empty if there are no users.
        """
        return {"bcrypt_cost": _BCRYPT_COST_MIN} if self else {}

    def login(self, user: str | None, password: str | None) -> tuple[str, str]:
        """Return the user and password for `Server.client`, with defaults filled in."""
        user = self.default if user is None else user
        return user, self.passwords.get(user, "") if password is None else password

    def requests(self) -> Iterator[tuple[str, "Message"]]:
        """Yield the calls that create the users and enable authentication.

        Each user gets a role of the same name that may read and write all keys.
        """
        from miniet.pb import auth_pb2, rpc_pb2

        keys = auth_pb2.Permission(permType="READWRITE", key=b"\0", range_end=b"\0")
        for name, password in self.passwords.items():
            yield from {
                "Auth/RoleAdd": rpc_pb2.AuthRoleAddRequest(name=name),
                "Auth/RoleGrantPermission": rpc_pb2.AuthRoleGrantPermissionRequest(
                    name=name, perm=keys
                ),
                "Auth/UserAdd": rpc_pb2.AuthUserAddRequest(
                    name=name, password=password
                ),
                "Auth/UserGrantRole": rpc_pb2.AuthUserGrantRoleRequest(
                    user=name, role=name
                ),
            }.items()
        yield "Auth/AuthEnable", rpc_pb2.AuthEnableRequest()

    def adopt(self, accepted: Collection[str]) -> None:
        """Check the given users against existing data, and choose the default user.

        `accepted` names the users whose passwords the existing data accepts.
        """
        for name in self.given:
            if name not in accepted:
                raise ConfigError(
                    "the existing data has authentication enabled, and rejects the "
                    f"user {name!r} with this password; set users= to the existing "
                    "users and their passwords"
                )
        self.default = "root" if "root" in accepted else next(iter(self.given))
