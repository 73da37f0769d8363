"""Describes key histories and backend records, from a live member or from files."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from miniet.common.keys import key_text
from miniet.common.protowire import LENGTH_DELIMITED, read_varint
from miniet.memory.inspection.model import Generation, KeyHistory, Record, Revision
from miniet.mvcc.revision import parse_revision_key

_KEY_FIELD, _CREATE_FIELD, _VERSION_FIELD, _VALUE_FIELD, _LEASE_FIELD = 1, 2, 4, 5, 6
_FIELD_HEAD_BYTES: Final = 11


@dataclass(frozen=True, slots=True)
class Pair:
    """A stored `mvccpb.KeyValue` without its value."""

    key: bytes
    value_bytes: int
    lease: int
    version: int
    create_revision: int

    def record(
        self, backend_key: bytes, *, is_live: bool, is_committed: bool = True
    ) -> Record:
        """Describe the backend record that stores this key-value pair."""
        revision, sub, is_tombstone = parse_revision_key(backend_key)
        return Record(
            revision=revision,
            sub=sub,
            key=key_text(self.key),
            value_bytes=None if is_tombstone else self.value_bytes,
            lease=lease_text(self.lease) if self.lease else "",
            is_live=is_live,
            is_committed=is_committed,
            version=self.version,
            create_revision=self.create_revision,
        )


def read_pair(read: Callable[[int, int], bytes], start: int, size_bytes: int) -> Pair:
    """Decode a key-value pair without reading its value.

    Args:
        read: a function that takes an offset and a size, and returns those bytes.
    """
    key, numbers = b"", {}
    position = start
    while position < start + size_bytes:
        head = read(position, _FIELD_HEAD_BYTES)
        number, head_bytes = read_varint(head, 1)
        position += head_bytes
        field = head[0] >> 3
        if field == _KEY_FIELD:
            key = read(position, number)
        numbers[field] = number  # for a bytes field, this is its length
        if head[0] & 7 == LENGTH_DELIMITED:
            position += number
    wanted = (_VALUE_FIELD, _LEASE_FIELD, _VERSION_FIELD, _CREATE_FIELD)
    return Pair(key, *(numbers.get(each, 0) for each in wanted))


def pair_of(record: bytes | memoryview) -> Pair:
    """Decode a key-value pair from a record that is in memory."""
    return read_pair(lambda at, size: bytes(record[at : at + size]), 0, len(record))


def key_history(key: bytes, newest: Sequence[bytes], total: int) -> KeyHistory:
    """Build the history of a key.

    Args:
        newest: the backend keys of its newest revisions, oldest first.
        total: the number of all its revisions.
    """
    generations: list[list[Revision]] = [[]]
    for backend_key in newest:
        revision, sub, is_tombstone = parse_revision_key(backend_key)
        generations[-1].append(
            Revision(revision=revision, sub=sub, is_tombstone=is_tombstone)
        )
        if is_tombstone:
            generations.append([])
    return KeyHistory(
        key=key_text(key),
        generations=tuple(Generation(revisions=tuple(each)) for each in generations),
        revision_count=total,
        omitted_count=total - len(newest),
    )


def lease_text(lease_id: int) -> str:
    """Return a lease ID as etcdctl prints it."""
    return f"{lease_id & (1 << 64) - 1:016x}"
