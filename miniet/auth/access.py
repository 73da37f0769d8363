"""`Access`: decides whether a user may do what a call asks for."""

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
    """What a user may do, merged over all roles."""

    roles: tuple[str, ...]
    readable: KeyRanges
    writable: KeyRanges
    is_root: bool


class Access:
    """Decides whether a user may do what a call asks for.

    While authentication is off, everybody may do everything.

    Memory: the merged permissions of each user who has made a call since users or roles
        last changed.
    """

    def __init__(self, store: AuthStore) -> None:
        self._store = store
        # Rights by user, as of one auth revision; later ones start with an empty map.
        self._rights: dict[str, _Rights] = {}
        self._rights_revision = 0

    def reset(self) -> None:
        """Forget all rights, because auth revisions begin again at 1."""
        self._rights.clear()

    def identify(self, token: str) -> Identity:
        """Return the user of a token.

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
        """Refuse a call without a user.

        Raises:
            NoUserError
        """
        if self._store.is_enabled and identity is None:
            raise NoUserError

    def is_root(self, identity: Identity | None) -> bool:
        """Tell whether a user may do everything; while auth is off, everybody may."""
        if not self._store.is_enabled:
            return True
        rights = self._rights_of(identity.user) if identity is not None else None
        return rights is not None and rights.is_root

    def check_root(self, identity: Identity | None) -> None:
        """Refuse a call of a user without the role `root`.

        Raises:
            NoUserError, UserNotFoundError, PermissionDeniedError
        """
        self.check_role(identity, ROOT)

    def check_role(self, identity: Identity | None, role: str) -> None:
        """Refuse a call of a user who has neither this role nor the role `root`.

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
        """Refuse to read a key, or a range that the user may not read as a whole.

        Raises:
            NoUserError, OldAuthRevisionError, PermissionDeniedError
        """
        if self._store.is_enabled:
            rights = self._current_rights(identity)
            if not rights.is_root and not rights.readable.covers(key, range_end):
                raise PermissionDeniedError

    def check_present(self, identity: Identity | None) -> None:
        """Refuse to read with an identity that is not of the present auth revision.

        A signed token can even be from a later revision than a restored backup.

        Raises:
            OldAuthRevisionError
        """
        if identity is not None and identity.revision != self._store.revision:
            raise OldAuthRevisionError

    def check_write(
        self, identity: Identity | None, key: bytes, range_end: bytes = b""
    ) -> None:
        """Refuse to write a key or range; the errors are those of `check_read`."""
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
        """Return what a user may do; None if there is no such user."""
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
