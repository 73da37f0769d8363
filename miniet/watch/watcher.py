"""`Watcher`: one watcher of a key or range, and the table of its states.

            +-------------- CAUGHT_UP --------------+
            v                                       |
    NEW --> SYNCED ------------ NO_ROOM --------> VICTIM
     |      |    ^                                ^    |
     |      |    | CAUGHT_UP            NO_ROOM   |    | BEHIND
     |      |    |                                |    |
     |      |    +----------- UNSYNCED -----------+    |
     |      |                 ^ ^  |  ^                |
     |      +-STORE_REPLACED--+ |  |  +----------------+
     +----------- BEHIND -------+  +--- COMPACTED --> COMPACTED

A watcher that becomes synced during a very large transaction falls BEHIND again.
An unsynced watcher that is still BEHIND stays unsynced. CANCEL leads from every state
but NEW to CANCELED, the final state. `TRANSITIONS` lists all allowed changes; any other
change is a bug.
"""

from enum import Enum
from types import MappingProxyType
from typing import Final

from miniet.common.keys import key_text
from miniet.mvcc import Event, EventType
from miniet.watch.errors import WatcherStateError
from miniet.watch.event_batch import EventBatch
from miniet.watch.messages import WatchCreate, WatchResponse
from miniet.watch.outbox import Outbox


class WatcherState(Enum):
    """State of a watcher."""

    NEW = "new"
    SYNCED = "synced"
    """The watcher has every event up to the store's revision, or waits for a future
    revision."""
    UNSYNCED = "unsynced"
    """The watcher needs older events from the store, starting at `min_revision`."""
    VICTIM = "victim"
    """The watcher holds a batch because its stream was full; that batch must be sent
    first."""
    COMPACTED = "compacted"
    """The watcher's revision was reported to the client as compacted; only its id is
    still in use."""
    CANCELED = "canceled"


class WatcherChange(Enum):
    """Events that change the state of a watcher."""

    CAUGHT_UP = "caught up"
    BEHIND = "behind"
    NO_ROOM = "no room"
    COMPACTED = "compaction"
    STORE_REPLACED = "a new store"
    CANCEL = "cancel"


_STATE, _CHANGE = WatcherState, WatcherChange

TRANSITIONS: Final = MappingProxyType(
    {
        (_STATE.NEW, _CHANGE.CAUGHT_UP): _STATE.SYNCED,
        (_STATE.NEW, _CHANGE.BEHIND): _STATE.UNSYNCED,
        (_STATE.SYNCED, _CHANGE.NO_ROOM): _STATE.VICTIM,
        (_STATE.SYNCED, _CHANGE.STORE_REPLACED): _STATE.UNSYNCED,
        (_STATE.SYNCED, _CHANGE.BEHIND): _STATE.UNSYNCED,
        (_STATE.SYNCED, _CHANGE.CANCEL): _STATE.CANCELED,
        (_STATE.UNSYNCED, _CHANGE.CAUGHT_UP): _STATE.SYNCED,
        (_STATE.UNSYNCED, _CHANGE.BEHIND): _STATE.UNSYNCED,
        (_STATE.UNSYNCED, _CHANGE.NO_ROOM): _STATE.VICTIM,
        (_STATE.UNSYNCED, _CHANGE.COMPACTED): _STATE.COMPACTED,
        (_STATE.UNSYNCED, _CHANGE.CANCEL): _STATE.CANCELED,
        (_STATE.VICTIM, _CHANGE.CAUGHT_UP): _STATE.SYNCED,
        (_STATE.VICTIM, _CHANGE.BEHIND): _STATE.UNSYNCED,
        (_STATE.VICTIM, _CHANGE.CANCEL): _STATE.CANCELED,
        (_STATE.COMPACTED, _CHANGE.CANCEL): _STATE.CANCELED,
    }
)
"""(state, change) -> next state; any other change is a bug."""


class Watcher:
    """One watcher of a stream.

    Memory: this object, and its copies of the key and the range end.
    """

    __slots__ = (
        "fragment",
        "had_events",
        "key",
        "min_revision",
        "no_delete",
        "no_put",
        "outbox",
        "prev_kv",
        "progress_notify",
        "range_end",
        "start_revision",
        "state",
        "watch_id",
    )

    def __init__(self, request: WatchCreate, watch_id: int, outbox: Outbox) -> None:
        self.key = bytes(memoryview(request.key)) or b"\x00"
        # As in mvcc.RangeQuery: b"" means only `key`, b"\x00" all keys from `key` on.
        self.range_end = bytes(memoryview(request.range_end))
        self.watch_id = watch_id
        # Queue for the events; all watchers of the stream share it.
        self.outbox = outbox
        # First revision that the client asked for; 0: the next one.
        self.start_revision = request.start_revision
        # Next revision that the watcher needs. Invariant: all wanted events below it
        # are in the outbox or were sent. It does not change while the watcher is
        # synced: the watcher then has all events up to the store's revision.
        self.min_revision = request.start_revision
        self.no_put = request.no_put
        self.no_delete = request.no_delete
        self.prev_kv = request.prev_kv
        self.fragment = request.fragment
        self.progress_notify = request.progress_notify
        # Whether events were queued since the last progress tick; if so, the next tick
        # is skipped.
        self.had_events = False
        self.state = WatcherState.NEW

    def __repr__(self) -> str:
        end = f"..{key_text(self.range_end, 24)}" if self.range_end else ""
        return (
            f"Watcher(id {self.watch_id} on {key_text(self.key, 24)}{end},"
            f" {self.state.value}"
            f" from revision {self.min_revision})"
        )

    @property
    def range_is_empty(self) -> bool:
        """Whether the range is empty because `range_end` is not above `key`."""
        return self.range_end not in (b"", b"\x00") and self.range_end <= self.key

    def has_all(self, revision: int) -> bool:
        """Return whether the watcher is synced and starts at or before `revision`.

        Args:
            revision: the current revision.
        """
        return self.state is WatcherState.SYNCED and self.start_revision <= revision

    @property
    def is_behind(self) -> bool:
        """Whether the watcher is unsynced or a victim."""
        return self.state in (WatcherState.UNSYNCED, WatcherState.VICTIM)

    def wants(self, event: Event) -> bool:
        """Return whether an event passes the filters and `min_revision`."""
        if event.mod_revision < self.min_revision:
            return False
        if self.no_put or self.no_delete:
            return not (self.no_put if event.type == EventType.PUT else self.no_delete)
        return True

    def is_compacted(self, compact_revision: int, keeps_deletes: bool = False) -> bool:
        """Return whether events that the watcher needs are compacted.

        A compaction keeps the puts at `compact_revision` itself, but keeps the
        deletions there only if `keeps_deletes` is true. If they are dropped, and that
        revision is the next one that the watcher needs, there are two cases:

        - The watcher asked to start at that revision. It gets the remaining events.
        - The watcher started earlier. It might miss a deletion, so it counts as
          compacted, and its client must restart the watch. (etcd lets it continue, and
          the deletion is lost silently.)
        """
        if self.min_revision < 0 or self.min_revision < compact_revision:
            return True
        return (
            not keeps_deletes
            and self.min_revision == compact_revision
            and self.min_revision != self.start_revision
        )

    def send(self, revision: int, batch: EventBatch) -> bool:
        """Queue a response with events; return False if the outbox is full."""
        queued = (self.watch_id, revision, batch, self.prev_kv, self.fragment)
        if not self.outbox.put(queued):
            return False
        self.had_events = True
        return True

    def send_notice(self, revision: int, *, compact_revision: int = 0) -> bool:
        """Queue a progress or compaction notice; return False if the outbox is full.

        Args:
            revision: the revision that a progress notice reports. Pass 0 to tell the
                client instead that its history is compacted up to `compact_revision`.
        """
        notice = WatchResponse(self.watch_id, revision, canceled=not revision)
        notice.compact_revision = compact_revision
        return self.outbox.put(notice)

    def change(self, change: WatcherChange) -> None:
        """Move to the state that `TRANSITIONS` gives for `change`.

        Raises:
            WatcherStateError: `TRANSITIONS` does not allow this change.
        """
        state = TRANSITIONS.get((self.state, change))
        if state is None:
            raise WatcherStateError(self.state.value, change.value)
        self.state = state


Batches = dict[Watcher, EventBatch]
"""Maps each watcher to the batch of events that it is to receive."""
