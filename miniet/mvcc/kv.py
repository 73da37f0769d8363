"""Key-value pairs, their wire format, and the events of their changes.

The backend stores each pair in the wire format of `mvccpb.KeyValue`. Ranges and events
use the same bytes, so a pair is encoded only once per change. The encoding matches
etcd's byte for byte (fields in order of field number, zero values omitted), because
HashKV is computed from these bytes.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from miniet.common.keys import key_text
from miniet.common.protowire import signed64, varint

# Tags: field number times eight, plus the wire type.
_KEY_TAG: Final = 0x0A
_CREATE_REVISION_TAG: Final = 0x10
_MOD_REVISION_TAG: Final = 0x18
_VERSION_TAG: Final = 0x20
_VALUE_TAG: Final = 0x2A
_LEASE_TAG: Final = 0x30

_KEY, _VALUE = bytes((_KEY_TAG,)), bytes((_VALUE_TAG,))
_CREATE_REVISION: Final = bytes((_CREATE_REVISION_TAG,))
_MOD_REVISION: Final = bytes((_MOD_REVISION_TAG,))
_VERSION: Final = bytes((_VERSION_TAG,))
_LEASE: Final = bytes((_LEASE_TAG,))


class EventType(IntEnum):
    """Type of a change; the numbers are those of `mvccpb.Event.EventType`."""

    PUT = 0
    DELETE = 1


class Event:
    """One change of one key, for watchers. Events are shared: do not change them.

    type: put or deletion.
    key: the key; this object is shared with the index.
    mod_revision: main revision of the change.
    create_revision: main revision in which the key was created; 0 for DELETE.
    kv: the key-value pair in wire format; for DELETE only key and mod_revision.
    """

    __slots__ = ("create_revision", "key", "kv", "mod_revision", "type")

    def __init__(
        self,
        type: EventType,
        key: bytes,
        mod_revision: int,
        create_revision: int,
        kv: bytes,
    ) -> None:
        self.type = type
        self.key = key
        self.mod_revision = mod_revision
        self.create_revision = create_revision
        self.kv = kv

    def __repr__(self) -> str:
        return (
            f"<Event {self.type.name} {key_text(self.key, 48)}"
            f" mod_revision={self.mod_revision} kv_bytes={len(self.kv)}>"
        )


@dataclass(slots=True)
class KeyValue:
    """A decoded key-value pair; fields missing from the encoding are zero.

    version: number of puts since the key was created, this one included.
    lease: id of the lease that the key is attached to, 0 for none; may be negative.
    """

    key: bytes
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    value: bytes = b""
    lease: int = 0

    def encode(self) -> bytes:
        """Return the key-value pair in wire format."""
        return encode_key_value(
            self.key,
            self.create_revision,
            self.mod_revision,
            self.version,
            self.value,
            self.lease,
        )

    @classmethod
    def decode(cls, buffer: bytes | memoryview) -> KeyValue:
        """Decode a key-value pair from its wire format; all fields are copies.

        Raises:
            ValueError: `buffer` is not a complete message, or has a field that no
                etcd 3 writes.
        """
        return cls(*decode_key_value(bytes(buffer)))


def decode_key_value(data: bytes) -> tuple[bytes, int, int, int, bytes, int]:
    """Decode a key-value pair into a tuple of the fields of `KeyValue`.

    Watchers that catch up decode every record, so this reads varints inline. The
    general `protowire.fields` would take several times as long.
    """
    key = value = b""
    created = modified = version = lease = 0
    position, end = 0, len(data)
    try:
        while position < end:
            tag, number = data[position], data[position + 1]
            position += 2
            if number > 127:
                byte, number, shift = number, number & 127, 7
                while byte > 127:
                    if shift > 63:
                        raise ValueError(
                            "invalid protobuf: varint longer than ten bytes at "
                            f"offset {position}"
                        )
                    byte = data[position]
                    number |= (byte & 127) << shift
                    position += 1
                    shift += 7
            if tag == _KEY_TAG:
                key = data[position : position + number]
                position += number
            elif tag == _CREATE_REVISION_TAG:
                created = number
            elif tag == _MOD_REVISION_TAG:
                modified = number
            elif tag == _VERSION_TAG:
                version = number
            elif tag == _VALUE_TAG:
                value = data[position : position + number]
                position += number
            elif tag == _LEASE_TAG:
                lease = signed64(number & (1 << 64) - 1)
            else:
                raise ValueError(
                    f"the key-value record has an unknown field (tag {tag})"
                )
    except IndexError:
        raise ValueError("the key-value record is truncated") from None
    if position > end:
        raise ValueError("the key-value record is truncated")
    return key, created, modified, version, value, lease


def encode_key_value(
    key: bytes,
    create_revision: int,
    mod_revision: int,
    version: int,
    value: bytes | memoryview,
    lease: int,
) -> bytes:
    """Encode the key-value pair of a put; revisions and version must be above 0."""
    mod = varint(mod_revision)
    parts: tuple[bytes | memoryview, ...] = (
        _KEY,
        varint(len(key)),
        key,
        _CREATE_REVISION,
        mod if create_revision == mod_revision else varint(create_revision),
        _MOD_REVISION,
        mod,
        _VERSION,
        varint(version),
    )
    if value:
        parts += (_VALUE, varint(len(value)), value)
    if lease:
        parts += (_LEASE, varint(lease))
    return b"".join(parts)


def encode_tombstone(key: bytes) -> bytes:
    """Return the value that the backend stores for a deletion: only the key."""
    return b"".join((_KEY, varint(len(key)), key))


def encode_deleted(key: bytes, mod_revision: int) -> bytes:
    """Encode a DELETE event's key-value pair: the key and the deletion's revision."""
    return b"".join((_KEY, varint(len(key)), key, _MOD_REVISION, varint(mod_revision)))
