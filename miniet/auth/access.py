"""`Access`: checks whether a user has permission for a request."""

from dataclasses import dataclass

from miniet.auth.errors import (
    InvalidTokenError,
    NoUserError,
    OldAuthRevisionError,
    PermissionDeniedError,
    UserNotFoundError,
)
from miniet.auth.permissions import KeyRanges, PermissionType
from miniet.auth.records import User
from miniet.auth.store import ROOT, AuthStore
from miniet.auth.tokens import Identity


@dataclass(slots=True, frozen=True)
class _Rights:
    """A user's permissions, merged over all of the user's roles."""

    roles: tuple[str, ...]
    readable: KeyRanges
    writable: KeyRanges
    is_root: bool


class Access:
    """Checks whether a user has permission for a request.

    While authentication is off, every request is allowed.

    Memory: the merged permissions of each user who has made a call since users or roles
        last changed.
    """

    def __init__(self, store: AuthStore) -> None:
        self._store = store
        # Cache of rights by user name. It is cleared when the auth revision changes.
        self._rights: dict[str, _Rights] = {}
        self._rights_revision = 0

    def reset(self) -> None:
        """Clear the cached rights after the backend was replaced or emptied.

        The auth revision may then repeat, so it cannot show that the cache is stale.
        """
        self._rights.clear()

    def identify(self, token: str) -> Identity:
        """Return the identity that a token belongs to.

        Raises:
            InvalidTokenError: the token is unknown or has expired.
        """
        identity = self._store.tokens.identity(token, self._store.revision)
        if identity is None:
            raise InvalidTokenError
        return identity

    def server_identity(self) -> Identity | None:
        """Return the identity for the server's own writes; None while auth is off."""
        store = self._store
        return Identity(ROOT, store.revision) if store.is_enabled else None

    def check_user(self, identity: Identity | None) -> None:
        """Reject a call that has no user, if auth is on.

        Raises:
            NoUserError
        """
        if self._store.is_enabled and identity is None:
            raise NoUserError

    def is_root(self, identity: Identity | None) -> bool:
        """Return whether the user has the role `root`; always True if auth is off."""
        if not self._store.is_enabled:
            return True
        rights = self._rights_of(identity.user) if identity is not None else None
        return rights is not None and rights.is_root

    def check_root(self, identity: Identity | None) -> None:
        """Reject the call unless its user has the role `root`.

        Raises:
            NoUserError, UserNotFoundError, PermissionDeniedError
        """
        self.check_role(identity, ROOT)

    def check_role(self, identity: Identity | None, role: str) -> None:
        """Reject the call unless its user has `role` or the role `root`.

        Raises:
            NoUserError, UserNotFoundError, PermissionDeniedError
        """
        if self._store.is_enabled:
            if identity is None:
                raise NoUserError
            rights = self._rights_of(identity.user)
            if rights is None:
                raise UserNotFoundError
            if role not in rights.roles and not rights.is_root:
                raise PermissionDeniedError

    def check_read(
        self, identity: Identity | None, key: bytes, range_end: bytes = b""
    ) -> None:
        """Reject a read unless the user may read the key or the whole range.

        Raises:
            NoUserError, OldAuthRevisionError, PermissionDeniedError
        """
        if self._store.is_enabled:
            rights = self._current_rights(identity)
            if not rights.is_root and not rights.readable.covers(key, range_end):
                raise PermissionDeniedError

    def check_present(self, identity: Identity | None) -> None:
        """Reject a read whose identity is not at the current auth revision.

        After a backup is restored, a signed token's revision can even be higher than
        the current one.

        Raises:
            OldAuthRevisionError
        """
        if identity is not None and identity.revision != self._store.revision:
            raise OldAuthRevisionError

    def check_write(
        self, identity: Identity | None, key: bytes, range_end: bytes = b""
    ) -> None:
        """Reject a write unless the user may write the key or the whole range.

        Raises the same errors as `check_read`.
        """
        if self._store.is_enabled:
            rights = self._current_rights(identity)
            if not rights.is_root and not rights.writable.covers(key, range_end):
                raise PermissionDeniedError

    def _current_rights(self, identity: Identity | None) -> _Rights:
        if identity is None:
            raise NoUserError
        if identity.revision < self._store.revision:
            raise OldAuthRevisionError
        rights = self._rights_of(identity.user)
        if rights is None:
            raise PermissionDeniedError
        return rights

    def _rights_of(self, name: str) -> _Rights | None:
        """Return a user's merged permissions, or None if there is no such user."""
        if self._rights_revision != self._store.revision:
            self._rights_revision = self._store.revision
            self._rights.clear()
        rights = self._rights.get(name)
        if rights is None:
            user = self._store.find_user(name)
            if user is None:
                return None
            rights = self._rights[name] = self._merged(user)
        return rights

    def _merged(self, user: User) -> _Rights:
        roles = map(self._store.find_role, user.roles)
        given = [each for role in roles if role for each in role.permissions]
        readable = (PermissionType.READ, PermissionType.READWRITE)
        writable = (PermissionType.WRITE, PermissionType.READWRITE)
        return _Rights(
            tuple(user.roles),
            KeyRanges(each for each in given if each.type in readable),
            KeyRanges(each for each in given if each.type in writable),
            ROOT in user.roles,
        )
