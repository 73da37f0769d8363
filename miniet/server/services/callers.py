"""`Callers`: finds the user of a call, and refuses calls that need another user."""

from miniet.auth import Identity
from miniet.engine import Engine
from miniet.releases import Caller
from miniet.server.rpc.method import Call, Check, Unchecked


class Callers:
    """Finds the user of a call; does nothing while authentication is off."""

    def __init__(self, engine: Engine) -> None:
        self._auth = engine.auth
        self._access = engine.access

    def identity(self, call: Call) -> Identity | None:
        """Return the user of a call; None if it has none, or authentication is off.

        The token in the metadata counts first, then the client's certificate.

        Raises:
            InvalidTokenError: the token is unknown or has expired.
        """
        if not self._auth.is_enabled:
            return None
        metadata = call.metadata
        token = metadata.get("token", metadata.get("authorization"))
        if token is not None:
            return self._access.identify(token.removeprefix("Bearer "))
        name = call.certificate_name
        # A gateway of etcd has its own certificate, which must not lend its rights.
        if not name or "grpcgateway-accept" in metadata:
            return None
        return Identity(name, self._auth.revision)

    def only(self, caller: Caller) -> Check | Unchecked:
        """Return the check of a method that is open to this kind of caller."""
        if caller == "anyone":
            return Unchecked.PUBLIC
        return self.check_user if caller == "user" else self.check_root

    def check_user(self, call: Call) -> Identity | None:
        """Return the user as `identity`, but refuse a call without one.

        Raises:
            NoUserError, InvalidTokenError
        """
        identity = self.identity(call)
        self._access.check_user(identity)
        return identity

    def check_root(self, call: Call) -> None:
        """Refuse a call of a user without the role `root`.

        Raises:
            NoUserError, InvalidTokenError, PermissionDeniedError
        """
        self._access.check_root(self.identity(call))
