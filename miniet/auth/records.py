"""`User` and `Role`, and their encoding in the backend as etcd's `authpb` messages."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from miniet.auth.permissions import Permission
from miniet.common.protowire import LENGTH_DELIMITED, fields, signed64, varint


def _tag(number: int) -> bytes:
    return bytes((number << 3 | LENGTH_DELIMITED,))


_FIELD_1, _FIELD_2, _FIELD_3, _FIELD_4 = map(_tag, (1, 2, 3, 4))
_NUMBER_1: Final = b"\x08"


@dataclass(slots=True)
class User:
    """A user.

    password_hash: the bcrypt hash; if it is empty, no password is accepted.
    has_no_password: the user was added to log in with a certificate only.
    roles: sorted.
    """

    name: str
    password_hash: bytes = field(default=b"", repr=False)
    roles: list[str] = field(default_factory=list)
    has_no_password: bool = False

    def encode(self) -> bytes:
        """Return the encoded `authpb.User`.

        As in etcd, the options field is written even if it is empty.
        """
        options = _NUMBER_1 + b"\x01" if self.has_no_password else b""
        return b"".join(
            (
                _text(_FIELD_1, self.name.encode()),
                _text(_FIELD_2, self.password_hash),
                *(_embedded(_FIELD_3, role.encode()) for role in self.roles),
                _embedded(_FIELD_4, options),
            )
        )

    @classmethod
    def decode(cls, data: bytes | memoryview) -> User:
        """Decode an `authpb.User`.

        Raises:
            ValueError: `data` is not an encoded user.
        """
        user = cls("")
        for number, value in fields(data):
            if number == 1:
                user.name = _bytes(value).decode()
            elif number == 2:
                user.password_hash = _bytes(value)
            elif number == 3:
                user.roles.append(_bytes(value).decode())
            elif number == 4:
                user.has_no_password = bool(dict(fields(_bytes(value))).get(1))
        return user


@dataclass(slots=True)
class Role:
    """A role; its permissions are sorted by key."""

    name: str
    permissions: list[Permission] = field(default_factory=list)

    def encode(self) -> bytes:
        """Return the encoded `authpb.Role`."""
        permissions = map(_encode_permission, self.permissions)
        return _text(_FIELD_1, self.name.encode()) + b"".join(
            _embedded(_FIELD_2, permission) for permission in permissions
        )

    @classmethod
    def decode(cls, data: bytes | memoryview) -> Role:
        """Decode an `authpb.Role`.

        Raises:
            ValueError: `data` is not an encoded role.
        """
        role = cls("")
        for number, value in fields(data):
            if number == 1:
                role.name = _bytes(value).decode()
            elif number == 2:
                role.permissions.append(_decode_permission(fields(_bytes(value))))
        return role


def _encode_permission(permission: Permission) -> bytes:
    kind = _NUMBER_1 + varint(permission.type) if permission.type else b""
    key, range_end = permission.key, permission.range_end
    return kind + _text(_FIELD_2, key) + _text(_FIELD_3, range_end)


def _decode_permission(
    found: Iterable[tuple[int, int | memoryview]],
) -> Permission:
    values = dict(found)
    kind = values.get(1, 0)
    if not isinstance(kind, int):
        raise ValueError("an auth record has a permission type that is not a number")
    return Permission(
        signed64(kind), _bytes(values.get(2, b"")), _bytes(values.get(3, b""))
    )


def _bytes(value: int | bytes | memoryview) -> bytes:
    if isinstance(value, int):
        raise ValueError("an auth record has a number where a string is expected")
    return bytes(value)


def _embedded(tag: bytes, message: bytes) -> bytes:
    return tag + varint(len(message)) + message


def _text(tag: bytes, text: bytes) -> bytes:
    return _embedded(tag, text) if text else b""
