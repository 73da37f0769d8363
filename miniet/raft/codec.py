"""Encode and decode `raftpb` messages, as stored in the WAL and in snapshot files.

The encoding is the same as in etcd up to 3.6 (proto2): scalars are always written,
even if they are zero; empty `bytes` fields are left out; repeated numbers are not
packed. Decoders skip unknown fields and copy the bytes that they keep.

Source: etcd v3.4.9 raft/raftpb/raft.pb.go.
"""

from functools import lru_cache
from typing import Final

from miniet.common.protowire import fields, read_varint, varint
from miniet.raft.messages import (
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Snapshot,
)

_ENTRY_TYPES: Final = tuple(EntryType)

# Tags of an entry's fields.
_TYPE_TAG: Final = 0x08
_TERM_TAG: Final = 0x10
_INDEX_TAG: Final = 0x18
_DATA_TAG: Final = 0x22
_ENTRY_TAGS: Final = (_TYPE_TAG, _TERM_TAG, _INDEX_TAG, _DATA_TAG)


@lru_cache(maxsize=64)
def _type_and_term(kind: int, term: int) -> bytes:
    return b"\x08" + varint(kind) + b"\x10" + varint(term) + b"\x18"


def encode_entry(entry: Entry) -> bytes:
    return encode_entry_head(entry) + entry.data


def encode_entry_head(entry: Entry) -> bytes:
    """Encode the fields that precede an entry's data. Cost: about 0.5 us."""
    size = len(entry.data)
    head = _type_and_term(entry.type, entry.term) + varint(entry.index)
    return head + b"\x22" + varint(size) if size else head


def entry_size(entry: Entry) -> int:
    """Return `len(encode_entry(entry))` without encoding."""
    size = len(entry.data)
    if size:
        size += 1 + ((size.bit_length() + 6) // 7)
    return (
        size
        + 4  # three tags, and the type, which is below 128
        + ((entry.term.bit_length() + 6) // 7 or 1)
        + ((entry.index.bit_length() + 6) // 7 or 1)
    )


def decode_entry(buffer: bytes | memoryview) -> Entry:
    """Decode an entry; its data is a copy.

    Called for each entry that a follower receives or a restart reads. Decoding with the
    generic `fields` would take three times as long.

    Raises:
        ValueError: `buffer` is not an encoded entry.
    Memory: a follower or a restarted member keeps the entry in its raft log. Callers
        that only scan the WAL drop it sooner.
    """
    kind = term = index = position = 0
    request = b""
    end = len(buffer)
    while position < end:
        tag = buffer[position]
        if tag not in _ENTRY_TAGS:
            return _decode_odd_entry(buffer)
        value, position = read_varint(buffer, position + 1)
        if tag == _DATA_TAG:
            start, position = position, position + value
            if position > end:
                raise ValueError("the raft entry's data is truncated")
            request = bytes(buffer[start:position])  # in a raft log, until truncation
        elif tag == _TYPE_TAG:
            kind = value
        elif tag == _TERM_TAG:
            term = value
        else:
            index = value
    return _entry(kind, term, index, request)


def _decode_odd_entry(buffer: bytes | memoryview) -> Entry:
    """Decode an entry with fields that etcd's entries do not have."""
    kind = term = index = 0
    data = b""
    for number, value in fields(buffer):
        if number == 4:
            data = _blob(value)
        elif number == 1:
            kind = _number(value)
        elif number == 2:
            term = _number(value)
        elif number == 3:
            index = _number(value)
    return _entry(kind, term, index, data)


def _entry(kind: int, term: int, index: int, data: bytes) -> Entry:
    if kind >= len(_ENTRY_TYPES):
        raise ValueError(f"the raft entry has unknown type {kind}")
    return Entry(term, index, _ENTRY_TYPES[kind], data)  # in a log, until truncation


def encode_hard_state(state: HardState) -> bytes:
    return b"".join(
        (
            b"\x08",
            varint(state.term),
            b"\x10",
            varint(state.vote),
            b"\x18",
            varint(state.commit),
        )
    )


def decode_hard_state(buffer: bytes | memoryview) -> HardState:
    """Decode the term, vote and commit index of a state record in the WAL.

    Raises:
        ValueError: `buffer` is not a result of `encode_hard_state`.
    """
    term, position = read_varint(buffer, 1)
    vote, position = read_varint(buffer, position + 1)
    commit, position = read_varint(buffer, position + 1)
    state = HardState(term, vote, commit)
    if encode_hard_state(state) != buffer:
        raise ValueError("the fields are not those of a hard state")
    return state


def encode_conf_state(state: ConfState) -> bytes:
    """Encode a cluster membership as `raftpb.ConfState`."""
    parts = [b"\x08" + varint(node_id) for node_id in state.voters]
    parts += [b"\x10" + varint(node_id) for node_id in state.learners]
    parts.append(b"\x28\x00")  # auto_leave, which etcd always writes
    return b"".join(parts)


def decode_conf_state(buffer: bytes | memoryview) -> ConfState:
    """Decode a cluster membership from `raftpb.ConfState`.

    Raises:
        ValueError: `buffer` is not an encoded membership, or is a joint one.
    """
    voters, learners = [], []
    for number, value in fields(buffer):
        if number == 1:
            voters.append(_number(value))
        elif number == 2:
            learners.append(_number(value))
        elif number in (3, 4):
            raise ValueError("joint memberships are not supported")
    return ConfState(tuple(voters), tuple(learners))


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Encode a snapshot: its data, then its metadata."""
    conf_state = encode_conf_state(snapshot.conf_state)
    metadata = b"".join(
        (
            b"\x0a",
            varint(len(conf_state)),
            conf_state,
            b"\x10",
            varint(snapshot.index),
            b"\x18",
            varint(snapshot.term),
        )
    )
    parts = [b"\x12", varint(len(metadata)), metadata]
    if snapshot.data:
        parts[:0] = [b"\x0a", varint(len(snapshot.data)), snapshot.data]
    return b"".join(parts)


def decode_snapshot(buffer: bytes | memoryview) -> Snapshot:
    """Decode a snapshot; its data is a copy.

    Raises:
        ValueError: `buffer` is not an encoded snapshot.
    """
    data = b""
    conf_state, index, term = ConfState(), 0, 0
    for number, value in fields(buffer):
        if number == 1:
            data = _blob(value)
        elif number == 2:
            for inner, part in fields(_view(value)):
                if inner == 1:
                    conf_state = decode_conf_state(_view(part))
                elif inner == 2:
                    index = _number(part)
                elif inner == 3:
                    term = _number(part)
    return Snapshot(index, term, conf_state, data)


def encode_conf_change(change: ConfChange) -> bytes:
    """Encode a membership change as the data of a log entry."""
    parts = [
        b"\x08",
        varint(change.id),
        b"\x10",
        varint(change.type),
        b"\x18",
        varint(change.node_id),
    ]
    if change.context:
        parts += (b"\x22", varint(len(change.context)), change.context)
    return b"".join(parts)


def decode_conf_change(buffer: bytes | memoryview) -> ConfChange:
    """Decode a membership change; its context is a copy.

    Raises:
        ValueError: `buffer` is not an encoded membership change.
    """
    change_id = kind = node_id = 0
    context = b""
    for number, value in fields(buffer):
        if number == 1:
            change_id = _number(value)
        elif number == 2:
            kind = _number(value)
        elif number == 3:
            node_id = _number(value)
        elif number == 4:
            context = _blob(value)
    return ConfChange(change_id, ConfChangeType(kind), node_id, context)


def _number(value: int | memoryview) -> int:
    if not isinstance(value, int):
        raise ValueError(
            "a field of the raft record has the wrong type: expected a number, got "
            "bytes"
        )
    return value


def _view(value: int | memoryview) -> memoryview:
    if isinstance(value, int):
        raise ValueError(
            "a field of the raft record has the wrong type: expected bytes, got a "
            "number"
        )
    return value


def _blob(value: int | memoryview) -> bytes:
    return bytes(_view(value))
