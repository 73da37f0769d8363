"""Delivers changes to watchers, and counts the backlog of slow clients.

Start with `watchable_store`, which defines the terms and follows one slow client.
`watcher.TRANSITIONS` has the rules for a watcher's states. The server takes responses
from each stream's `Outbox`, adds `prev_kv` and splits them into fragments.

Invariants
- Each watcher gets its revisions in ascending order, none missing, none twice. All
  events of a revision are in one response, or in fragments of one response.
- A synced watcher gets one response per revision, and the synced watchers of a stream
  get their responses in the order of the revisions.
- An unsynced watcher becomes synced if its client keeps reading, even while writes
  continue.
- The revision of a response is not below that of its last event. A progress notice with
  revision r comes after all events up to r: progress ticks go to synced watchers only,
  and a manual request is served when all watchers of the stream are synced.
- An outbox keeps the order: first the created response of a watcher, then its events,
  then its canceled response. Control responses come in the order of their requests.
- The server sends between the steps of a burst of writes (`step_costs`), but writes
  wait only briefly for it. So a client that keeps up can have victims, too: if the
  server is overloaded, or if one revision has more responses than fit into the outbox.
- A slow client never delays a write. It costs memory instead, and this memory is
  bounded: the outbox, one batch per victim, and the unread control responses, whose
  number the server limits with `WatchStream.accepts_requests`.
- `WatcherPlaces` keeps each watcher in exactly one collection, chosen by its state.

Memory. Per watcher: a `Watcher`, its copies of key and range end, its slot in
`WatcherPlaces`, an entry in the stream's map of ids. Per stream: a `WatchStream`, an
`Outbox`, a place in the tick schedule. Per undelivered event: one `WatchEvent` with the
encoded bytes, shared by all watchers that wait for it. Per queued response: a tuple;
per batch, 8 bytes for each event. Events are encoded here, so that tracemalloc
attributes waiting events to this package; `Undelivered` counts them. While events wait
for several watchers with `prev_kv`, up to 4 MiB of their previous values are cached in
`PreviousPairs`.

Differences from etcd
- An event is encoded when the first watcher wants it; only the encoded bytes are kept.
- Each stream has one queue instead of two channels and parked responses, so no event of
  a watcher can come after its canceled response.
- A catch-up pass serves up to 16,384 watchers instead of 512.
- A catch-up pass reads a bounded window; etcd reads from the lowest revision to the end
  each time. As in etcd, a response has up to 1000 revisions of history; it has fewer if
  the pass reached one of its limits.
- Writes slow down while watchers catch up, and while streams with room are sending.
- A manual progress response never precedes the events, unlike in etcd 3.4.23.
- If a compaction reaches exactly the next revision of an unsynced watcher, and the
  release drops deletions at that revision, the watcher is canceled as compacted. etcd
  3.4 continues without the deletion.
- Every negative start revision is treated as compacted. etcd 3.4 accepts -1 if the
  store was never compacted, and then skips history.
- After a leader's snapshot, synced watchers continue after the last revision that they
  received; etcd 3.4.9 starts again at their start revision.
"""

from miniet.watch.event_batch import EventBatch
from miniet.watch.messages import WatchCreate, WatchResponse
from miniet.watch.statistics import WatchStatistics
from miniet.watch.watch_stream import WatchStream
from miniet.watch.watchable_store import WatchableStore

__all__ = [
    "EventBatch",
    "WatchCreate",
    "WatchResponse",
    "WatchStatistics",
    "WatchStream",
    "WatchableStore",
]
