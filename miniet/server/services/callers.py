"""`Callers`: identifies the user of a call, and rejects unauthorized calls."""

from miniet.auth import Identity
from miniet.engine import Engine
from miniet.releases import Caller
from miniet.server.rpc.method import Call, Check, Unchecked


class Callers:
    """Identifies and authorizes callers; does nothing while auth is disabled."""

    def __init__(self, engine: Engine) -> None:
        self._auth = engine.auth
        self._access = engine.access

    def identity(self, call: Call) -> Identity | None:
        """Return the user of a call; None if it has none, or authentication is off.

        A token in the metadata takes precedence over the client's certificate.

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
        # etcd's gateway connects with its own certificate, and its clients must not
        # inherit that certificate's permissions.
        if not name or "grpcgateway-accept" in metadata:
            return None
        return Identity(name, self._auth.revision)

    def only(self, caller: Caller) -> Check | Unchecked:
        """Return the check that limits a method to this kind of caller."""
        if caller == "anyone":
            return Unchecked.PUBLIC
        return self.check_user if caller == "user" else self.check_root

    def check_user(self, call: Call) -> Identity | None:
        """Like `identity`, but reject a call that has no user.

        Raises:
            NoUserError, InvalidTokenError
        """
        identity = self.identity(call)
        self._access.check_user(identity)
        return identity

    def check_root(self, call: Call) -> None:
        """Reject a call unless its user has the role `root`.

        Raises:
            NoUserError, InvalidTokenError, PermissionDeniedError
        """
        self._access.check_root(self.identity(call))
