"""`WatchStatistics`: counts of watchers, streams and waiting events."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class WatchStatistics:
    """Current counts of the watch package.

    stream_count: open streams.
    watcher_count: watchers that get events: synced, unsynced and victims.
    range_watcher_count: the part of `watcher_count` that watches a range, not one key.
    watched_key_count: distinct single keys that synced watchers watch.
    watcher_key_bytes: sum of the lengths of the watchers' keys and range ends.
    synced_count: watchers that have every event up to the current revision.
    unsynced_count: watchers that need older events from the store.
    victim_count: watchers that keep a batch because their stream was full.
    slow_watcher_count: unsynced watchers and victims (etcd's metric).
    compacted_count: watchers whose history is compacted. They keep their ID, but get no
        more events.
    pending_control_count: queued control responses, such as created or canceled.
    pending_response_count: other responses that wait in streams.
    pending_event_count: events in these responses, counted once per watcher.
    pending_event_bytes: encoded size of these events, counted once per watcher.
    victim_event_count, victim_event_bytes: the same for the batches of victims.
    held_event_count: distinct events that wait in streams or with victims.
    held_event_bytes: encoded size of these events: the memory that slow clients cost.
    events_total: events that were taken from streams to be sent, since startup.
    """

    stream_count: int
    watcher_count: int
    range_watcher_count: int
    watched_key_count: int
    watcher_key_bytes: int
    synced_count: int
    unsynced_count: int
    victim_count: int
    slow_watcher_count: int
    compacted_count: int
    pending_control_count: int
    pending_response_count: int
    pending_event_count: int
    pending_event_bytes: int
    victim_event_count: int
    victim_event_bytes: int
    held_event_count: int
    held_event_bytes: int
    events_total: int

    @property
    def open_count(self) -> int:
        """Watchers that are not canceled, even if compacted (etcd's metric)."""
        return self.watcher_count + self.compacted_count
