"""`WatchEvent`: an encoded event that waits to be sent. `EventBatch`: a list of them.

An event is encoded once, when the first watcher wants it. All its watchers share the
encoded bytes, and mvcc's own event is no longer kept.
"""

from typing import Final

from miniet.common.protowire import read_varint, varint
from miniet.mvcc import Event, EventType

_TYPE_DELETE: Final = b"\x08\x01"
_KV: Final = b"\x12"
_PREV_KV: Final = b"\x1a"

WATCHERS_PER_ITEM: Final = 8
"""Adding an event to this many watchers' batches costs one unit of work (an *item*).
The server yields after a limited number of items; see `miniet.common.steps`."""


class WatchEvent:
    """An immutable change to one key, in the wire format of `mvccpb.Event`.

    Memory: the encoded bytes and one small object per change, until every stream and
    victim has sent the event.
    """

    __slots__ = ("create_revision", "encoded", "holder_count", "mod_revision")

    def __init__(self, event: Event) -> None:
        pair = event.kv
        kind = _TYPE_DELETE if event.type == EventType.DELETE else b""
        # A write does not wait for a slow watcher, so the event has its own copy of the
        # key and value, without prev_kv. etcd queues an `mvccpb.Event` in a channel.
        parts = kind, _KV, varint(len(pair)), pair
        self.encoded = b"".join(parts)  # an event, until sent or its streams close
        self.mod_revision = event.mod_revision
        # 0 for a deletion. If equal to mod_revision, the key did not exist before.
        self.create_revision = event.create_revision
        # Number of undelivered batches that contain this event; `Undelivered` updates
        # it.
        self.holder_count = 0

    def __repr__(self) -> str:
        return f"WatchEvent(revision {self.mod_revision}, {len(self.encoded)} bytes)"

    @property
    def key(self) -> bytes:
        """The key, decoded from the first field of the encoded key-value pair.

        The key is needed only to look up `prev_kv`, which is rare and costs far more
        than decoding. Storing the key would keep a second copy for every event.
        """
        encoded = self.encoded
        position = 1 if encoded.startswith(_KV) else len(_TYPE_DELETE) + 1
        _, position = read_varint(encoded, position)
        length, position = read_varint(encoded, position + 1)
        return encoded[position : position + length]

    def encoded_with(self, previous: bytes) -> bytes:
        """Return the encoded event, with the encoded `previous` added as prev_kv."""
        return b"".join((self.encoded, _PREV_KV, varint(len(previous)), previous))


class EventBatch:
    """The events for one response, in ascending order; a revision is never split.

    A batch does not change after it is queued, because all watchers that get the same
    events share it. Memory: about 200 bytes, and 8 bytes per event.
    """

    __slots__ = (
        "byte_count",
        "events",
        "history_end",
        "holder_count",
        "more_revision",
        "revision_count",
    )

    def __init__(self) -> None:
        self.events: list[WatchEvent] = []
        # Sum of the events' encoded sizes.
        self.byte_count = 0
        # Distinct revisions in `events`.
        self.revision_count = 0
        # First revision that did not fit into the batch; 0 if all did.
        self.more_revision = 0
        # The store's revision when the events were read from the backend; 0 if they did
        # not come from the backend. Inspections use it to work out how far etcd would
        # have read.
        self.history_end = 0
        # Number of queued responses and victims that hold this batch; `Undelivered`
        # updates it.
        self.holder_count = 0

    def __len__(self) -> int:
        return len(self.events)

    def __repr__(self) -> str:
        return f"EventBatch({len(self.events)} events, {self.byte_count} bytes)"

    def admits(self, revision: int, revisions_max: int) -> bool:
        """Return whether an event of `revision` fits; if not, set `more_revision`.

        Args:
            revision: not below the revision of the last event.
            revisions_max: maximum number of distinct revisions in the batch.
        """
        if self.more_revision:
            return False
        if self.revision_count < revisions_max:
            return True
        if self.events[-1].mod_revision == revision:
            return True
        self.more_revision = revision
        return False

    def add(self, event: WatchEvent) -> None:
        """Append an event; its revision must not be below that of the last event."""
        events = self.events
        if not events or events[-1].mod_revision != event.mod_revision:
            self.revision_count += 1
        events.append(event)
        self.byte_count += len(event.encoded)

    def copy(self) -> EventBatch:
        """Return a batch with the same events and a `holder_count` of 0."""
        batch = EventBatch()
        batch.events = self.events.copy()
        batch.byte_count = self.byte_count
        batch.revision_count = self.revision_count
        batch.more_revision = self.more_revision
        batch.history_end = self.history_end
        return batch
