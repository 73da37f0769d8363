"""Read stored changes as events, for watchers that are behind."""

from collections.abc import Callable, Iterator

from miniet.mvcc.kv import Event, EventType, decode_key_value, encode_deleted
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.records import scan_records
from miniet.mvcc.revision import parse_revision_key, revision_key

type OnRecords = Callable[[list[tuple[bytes, bytes]]], None]
"""Is called with each batch of (backend key, value) pairs that has been read."""


def stored_events(
    tx: ReadTx, from_revision: int, to_revision: int, readers: list[OnRecords]
) -> Iterator[Event]:
    """Yield the events in a range of main revisions; see `Store.read_events`."""
    start = revision_key(max(from_revision, 0), 0)
    end = revision_key(max(to_revision + 1, 0), 0)
    for records, _ in scan_records(tx, start, end):
        copies = [(key.tobytes(), value.tobytes()) for key, value in records]
        for on_records in readers:
            on_records(copies)
        for record_key, pair in copies:
            yield _event_of(record_key, pair)


def _event_of(record_key: bytes, pair: bytes) -> Event:
    main, _, is_tombstone = parse_revision_key(record_key)
    fields = decode_key_value(pair)
    key, created = fields[0], fields[1]
    if is_tombstone:
        return Event(EventType.DELETE, key, main, 0, encode_deleted(key, main))
    return Event(EventType.PUT, key, main, created, pair)
