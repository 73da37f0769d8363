"""Requests and responses of a stream; field names are those of etcd's `rpc.proto`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

STREAM_WATCH_ID: Final = -1
"""Watch id of a response that applies to no watcher, or to all watchers of a stream."""

# Largest size of an encoded response without its events: header (four varints of up to
# ten bytes, with tags), watch id, compact revision, three booleans.
_ENVELOPE_BYTES_MAX: Final = 80


class CancelReason(StrEnum):
    """Why a watcher was not created; the texts are etcd's."""

    EMPTY_RANGE = "mvcc: watcher range is empty"
    NEGATIVE_START = "etcdserver: mvcc: required revision has been compacted"
    DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"


@dataclass(slots=True)
class WatchCreate:
    """A request to create a watcher.

    key, range_end: as in `mvcc.RangeQuery`; an empty key becomes a single zero byte.
    start_revision: first revision to watch; 0: the next one.
    watch_id: id for the watcher; 0: the next free id.
    progress_notify: regularly send the current revision if there are no events.
    no_put, no_delete: do not send these events.
    prev_kv: add the previous key-value pair to each event.
    fragment: split responses that are above the size limit.
    """

    key: bytes | memoryview
    range_end: bytes | memoryview = b""
    start_revision: int = 0
    watch_id: int = 0
    progress_notify: bool = False
    no_put: bool = False
    no_delete: bool = False
    prev_kv: bool = False
    fragment: bool = False


@dataclass(slots=True)
class WatchResponse:
    """One message to the client.

    revision: for the header; 0 if the watcher is canceled because of a compaction.
    compact_revision: the oldest readable revision; set only if the watcher is canceled
        because of a compaction.
    fragment: another fragment of the same batch follows.
    events: encoded `mvccpb.Event`s, shared with other responses.
    """

    watch_id: int
    revision: int
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    fragment: bool = False
    events: Sequence[bytes] = ()

    def fragments(self, limit_bytes: int) -> Iterator[WatchResponse]:
        """Split into responses below `limit_bytes`; a large event is sent alone.

        All but the last are marked as fragments. The size is computed with the largest
        possible header, so a fragment may be a few bytes smaller than etcd's.
        """
        begin, size = 0, _ENVELOPE_BYTES_MAX
        for position, event in enumerate(self.events):
            event_bytes = _field_bytes(len(event))
            if position > begin and size + event_bytes >= limit_bytes:
                yield replace(self, events=self.events[begin:position], fragment=True)
                begin, size = position, _ENVELOPE_BYTES_MAX
            size += event_bytes
        yield self if begin == 0 else replace(self, events=self.events[begin:])


def _field_bytes(length: int) -> int:
    """Return the size of a length-delimited field with a one-byte tag."""
    return 1 + max(1, -(-length.bit_length() // 7)) + length
