"""Encode and decode `raftpb.Message`, as members send it to each other."""

from typing import Final

from miniet.common.protowire import fields, varint
from miniet.raft.codec import (
    decode_entry,
    decode_snapshot,
    encode_entry_head,
    encode_snapshot,
    entry_size,
)
from miniet.raft.messages import Entry, Message, MessageType, Snapshot

MESSAGE_BYTES_MAX: Final = 512 * 1024 * 1024
"""Maximum size of a message on a stream, as in etcd."""

_TYPES: Final = tuple(MessageType)

# Field numbers of `raftpb.Message`.
_TYPE: Final = 1
_TO: Final = 2
_FROM: Final = 3
_TERM: Final = 4
_LOG_TERM: Final = 5
_INDEX: Final = 6
_ENTRIES: Final = 7
_COMMIT: Final = 8
_SNAPSHOT: Final = 9
_REJECT: Final = 10
_REJECT_HINT: Final = 11
_CONTEXT: Final = 12


def encode_message(message: Message) -> bytes:
    """Encode a message for another member.

    Cost: about 2 us, and a copy of the data.
    """
    parts = [
        b"\x08",
        varint(message.type),
        b"\x10",
        varint(message.to),
        b"\x18",
        varint(message.sender),
        b"\x20",
        varint(message.term),
        b"\x28",
        varint(message.log_term),
        b"\x30",
        varint(message.index),
    ]
    for entry in message.entries:
        parts += (
            b"\x3a",
            varint(entry_size(entry)),
            encode_entry_head(entry),
            entry.data,
        )
    parts += (b"\x40", varint(message.commit))
    if message.snapshot is not None:
        snapshot = encode_snapshot(message.snapshot)
        parts += (b"\x4a", varint(len(snapshot)), snapshot)
    parts += (
        b"\x50\x01" if message.reject else b"\x50\x00",
        b"\x58",
        varint(message.reject_hint),
    )
    if message.context:
        parts += (b"\x62", varint(len(message.context)), message.context)
    return b"".join(parts)


def encode_framed(message: Message) -> bytes:
    """Encode a message after its length, as in a stream or before a snapshot."""
    encoded = encode_message(message)
    return len(encoded).to_bytes(8, "big") + encoded


def decode_message(buffer: bytes | memoryview) -> Message:
    """Decode a message from a member of any release, copying all bytes it keeps.

    Raises:
        ValueError: `buffer` is not an encoded message.
    """
    numbers = [0] * 14
    entries: list[Entry] = []
    snapshot: Snapshot | None = None
    context = b""
    for number, value in fields(buffer):
        if isinstance(value, int):
            if number in (_ENTRIES, _SNAPSHOT, _CONTEXT):
                raise ValueError(
                    "a field of the raft message has the wrong type: expected bytes, "
                    "got a number"
                )
            if number < len(numbers):
                numbers[number] = value
        elif number == _ENTRIES:
            entries.append(decode_entry(value))
        elif number == _CONTEXT:
            context = bytes(value)
        elif number == _SNAPSHOT:
            snapshot = decode_snapshot(value)
        elif number <= _REJECT_HINT:
            raise ValueError(
                "a field of the raft message has the wrong type: expected a number, "
                "got bytes"
            )
    kind = numbers[_TYPE]
    if kind >= len(_TYPES):
        raise ValueError(f"the peer sent a raft message of unknown type {kind}")
    if snapshot is not None and snapshot.is_empty and kind != MessageType.SNAP:
        snapshot = None  # up to etcd 3.5, every message has an empty snapshot
    return Message(
        type=_TYPES[kind],
        to=numbers[_TO],
        sender=numbers[_FROM],
        term=numbers[_TERM],
        log_term=numbers[_LOG_TERM],
        index=numbers[_INDEX],
        entries=entries,
        commit=numbers[_COMMIT],
        snapshot=snapshot,
        reject=numbers[_REJECT] != 0,
        reject_hint=numbers[_REJECT_HINT],
        context=context,
    )
