"""The contents of a log: metadata, hard state and entries, built from its records.

The CRC does not cover a record's type, so this module checks the type indirectly.
Entry, state and metadata records are accepted only in their canonical forms, so one
type cannot be mistaken for another.

Source: etcd v3.4.9 wal/wal.go, ReadAll; etcd v3.4.10, ValidSnapshotEntries.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from miniet.common.protowire import fields, varint
from miniet.raft.codec import decode_entry, decode_hard_state, encode_conf_state
from miniet.raft.messages import ConfState, Entry, HardState
from miniet.wal.beyond import commit_beyond
from miniet.wal.errors import REPLACE_MEMBER, SnapshotNotFoundError, TornWriteError
from miniet.wal.reader import RecordReader
from miniet.wal.record import RecordType
from miniet.wal.segment import list_segments, segments_from


@dataclass(slots=True, frozen=True)
class WalSnapshot:
    """A WAL record that marks a raft snapshot; index 0 is the start of the log."""

    index: int = 0
    term: int = 0


@dataclass(slots=True)
class WalContents:
    """The contents of a log; the caller owns them."""

    # As given to `Wal.create`: etcd's node id and cluster id.
    metadata: bytes = b""
    # The last hard state written; empty if the log has none.
    hard_state: HardState = field(default_factory=HardState)
    # All entries after the requested snapshot, in order and without gaps.
    entries: list[Entry] = field(default_factory=list)
    # Set if the log ends in a torn write; `Wal.open` raises it instead.
    torn: TornWriteError | None = None


TakeEntries = Callable[[list[Entry]], None]
"""A callback for committed entries, so that reading need not hold the whole log.

A log may be larger than memory.
"""


def read_log(
    directory: str | os.PathLike[str],
    at: WalSnapshot,
    take: TakeEntries | None = None,
) -> WalContents:
    """Read a log from a snapshot on, without locking or changing anything.

    A running server, miniet or etcd, may be writing the log; its last records may
    then be missing from the result.

    Args:
        take: called with the committed entries, in order; the returned contents
            then hold only the entries that are not committed.
    Raises:
        WalMissingError, WalDamagedError, SnapshotNotFoundError: as for `Wal.open`. A
            torn write is not an error; see `WalContents.torn`.
    Memory: retains nothing. Cost: 7 us per entry.
    """
    path = Path(directory)
    names = segments_from(list_segments(path), at.index, path)
    return gather(RecordReader([path / str(name) for name in names]), at, take)


def valid_snapshots(
    directory: str | os.PathLike[str], since: int = 0
) -> list[WalSnapshot]:
    """Return the snapshots at which the log may be opened, oldest first.

    These are the recorded snapshots up to the commit index. Load the newest snapshot
    file that matches one of them, and open the log at that snapshot.

    Args:
        since: log index; segments that end before it are not read.
    Raises:
        WalMissingError, WalDamagedError: as `Wal.open`.
    """
    path = Path(directory)
    names = list_segments(path)
    names = segments_from(names, max(since, names[0].first_index), path)
    reader = RecordReader([path / str(name) for name in names])
    found: list[WalSnapshot] = []
    commit = 0
    records = iter(reader)
    try:
        for kind, data in records:
            if kind == RecordType.SNAPSHOT:
                found.append(_decode_snapshot(reader, data))
            elif kind == RecordType.STATE:
                commit = _decode_state(reader, data, HardState()).commit
    except TornWriteError:
        pass  # A torn write was never acknowledged; `Wal.open` reports it.
    finally:
        records.close()
    return [snapshot for snapshot in found if snapshot.index <= commit]


def gather(
    reader: RecordReader, at: WalSnapshot, take: TakeEntries | None = None
) -> WalContents:
    """Build the contents of the log after snapshot `at` from its records.

    Args:
        take: as for `read_log`.
    Raises:
        WalDamagedError: a record is damaged, or contradicts another record.
        SnapshotNotFoundError: the log has no record of snapshot `at`.
    """
    contents = WalContents()
    entries = contents.entries
    start = at.index  # the log index before `entries[0]`
    metadata: bytes | None = None
    seen = False
    records = iter(reader)
    try:
        for kind, data in records:
            if kind == RecordType.ENTRY:
                _place(reader, entries, _decode_entry(reader, data), start)
            elif kind == RecordType.STATE:
                contents.hard_state = _decode_state(reader, data, contents.hard_state)
                if take is not None and contents.hard_state.commit > start:
                    committed = entries[: contents.hard_state.commit - start]
                    del entries[: len(committed)]
                    start += len(committed)
                    take(committed)
            elif kind == RecordType.SNAPSHOT:
                seen |= _matches(reader, _decode_snapshot(reader, data), at)
            elif kind == RecordType.METADATA:
                if metadata not in (None, data):
                    raise reader.damaged("the WAL has conflicting metadata records")
                metadata = contents.metadata = bytes(data)
    except TornWriteError as torn:
        contents.torn = torn
        last_index = start + len(entries)
        commit = commit_beyond(reader.path, reader.offset)
        if commit > last_index and not reader.has_grown():
            raise reader.damaged(
                "the WAL is damaged, not torn by a crash: a later record shows that "
                f"entry {last_index + 1} was committed"
            ) from torn
    finally:
        records.close()
    if not seen:
        raise SnapshotNotFoundError(
            f"no WAL record for snapshot index {at.index} term {at.term}",
            path=str(reader.path.parent),
            remedy=REPLACE_MEMBER,
        )
    return contents


def encode_wal_snapshot(
    snapshot: WalSnapshot, conf_state: ConfState | None = None
) -> bytes:
    """Encode the data of a snapshot record.

    The conf state is optional: etcd 3.4.9 leaves it out, 3.4.23 writes it.
    """
    parts = [b"\x08", varint(snapshot.index), b"\x10", varint(snapshot.term)]
    if conf_state is not None:
        encoded = encode_conf_state(conf_state)
        parts += b"\x1a", varint(len(encoded)), encoded
    return b"".join(parts)


def decode_wal_snapshot(data: memoryview) -> WalSnapshot:
    """Decode the data of a snapshot record; ignore its conf state.

    Raises:
        ValueError: `data` is not valid protobuf.
    """
    found = [0, 0, 0]
    for number, value in fields(data):
        if number < 3 and isinstance(value, int):
            found[number] = value
    return WalSnapshot(found[1], found[2])


def check_entry_form(entry: Entry) -> str | None:
    """Return the reason why the log cannot hold `entry`; None if it can.

    A membership change without data would look like a state record whose type is
    damaged. etcd's server never writes such an entry; only raft's automatic leave
    from a joint membership would need it.
    """
    if entry.type and not entry.data:
        return f"entry {entry.index} changes membership but has no data"
    return None


def _place(
    reader: RecordReader, entries: list[Entry], entry: Entry, start: int
) -> None:
    """Put `entry` at its index, replacing all entries from that index on.

    `entries` begins after index `start`. An entry at or before `start` is not stored,
    but it still replaces all later entries, so `entries` is emptied. etcd skips such an
    entry instead, and so restores entries that a later leader had removed.
    """
    position = entry.index - start - 1
    if position > len(entries):
        raise reader.damaged(f"WAL entries are missing before entry {entry.index}")
    if position < len(entries):
        del entries[max(position, 0) :]
    if position >= 0:
        entries.append(entry)


def _decode_entry(reader: RecordReader, data: memoryview) -> Entry:
    try:
        entry = decode_entry(data)
    except ValueError as error:
        raise reader.damaged(f"the WAL has an invalid entry record: {error}") from error
    if not entry.data and (reason := check_entry_form(entry)):
        raise reader.damaged(reason)
    return entry


def _decode_state(
    reader: RecordReader, data: memoryview, before: HardState
) -> HardState:
    try:
        state = decode_hard_state(data)
    except ValueError as error:
        raise reader.damaged(f"the WAL has an invalid state record: {error}") from error
    if state.term < max(before.term, 1):
        raise reader.damaged("the WAL has an invalid state record")
    return state


def _decode_snapshot(reader: RecordReader, data: memoryview) -> WalSnapshot:
    try:
        return decode_wal_snapshot(data)
    except ValueError as error:
        raise reader.damaged(
            f"the WAL has an invalid snapshot record: {error}"
        ) from error


def _matches(reader: RecordReader, found: WalSnapshot, at: WalSnapshot) -> bool:
    if found.index == at.index and found.term != at.term:
        raise reader.damaged(
            f"the WAL record of snapshot index {at.index} has term {found.term}, not "
            f"{at.term}"
        )
    return found == at
