"""Readable names for a capture, its time, and its fields."""

from miniet.memory.capture import Capture

_FIELDS = {
    # Counts
    "raft_entry_count": "raft log entries",
    "raft_payload_bytes": "raft log data",
    "raft_data_bytes": "raft log data in etcd's heap",
    "raft_reloaded_count": "older raft entries that only etcd would hold",
    "raft_first_index": "first raft log index",
    "raft_last_index": "last raft log index",
    "raft_snapshot_index": "last raft snapshot index",
    "raft_unstable_count": "raft entries not yet in the WAL",
    "raft_unstable_payload_bytes": "raft data not yet in the WAL",
    "raft_inflight_count": "unacknowledged raft messages",
    "raft_inflight_bytes": "unacknowledged raft data",
    "key_count": "live keys",
    "index_key_count": "keys in the keyIndex",
    "index_key_bytes": "size of the keys in the keyIndex",
    "index_generation_count": "generations in the keyIndex",
    "index_revision_count": "revisions in the keyIndex",
    "index_array_bytes": "arrays of the keyIndex in etcd's heap",
    "index_cut_revision_count": "revisions of live keys removed by compaction",
    "index_compacted_revision_count": "revisions left by the last compaction",
    "compaction_keep_count": "revisions kept by the running compaction",
    "current_revision": "current revision",
    "compact_revision": "compaction revision",
    "put_total": "puts since startup",
    "put_bytes_total": "data put since startup",
    "backend_size_bytes": "backend size",
    "backend_in_use_bytes": "backend size in use",
    "backend_opened_bytes": "backend size when last opened",
    "backend_read_bytes": "data read from the backend",
    "backend_uncommitted_count": "uncommitted backend operations",
    "backend_uncommitted_bytes": "uncommitted data",
    "backend_last_commit_count": "operations in the last backend commit",
    "backend_last_commit_bytes": "data in the last backend commit",
    "lease_count": "leases",
    "lease_count_max": "peak number of leases",
    "keyed_lease_count": "leases with keys",
    "attached_key_count": "leased keys",
    "attached_key_count_max": "peak number of leased keys",
    "attached_key_bytes": "size of leased keys",
    "lease_heap_element_count": "entries in the lease expiry queue",
    "connection_count": "client connections",
    "stream_count": "watch streams",
    "watcher_count": "watchers",
    "range_watcher_count": "range watchers",
    "watched_key_count": "watched keys",
    "watcher_key_bytes": "size of watched keys",
    "slow_watcher_count": "slow watchers",
    "pending_response_count": "queued watch responses",
    "pending_event_count": "queued watch events",
    "held_event_count": "distinct queued watch events",
    "held_event_bytes": "size of queued watch events",
    "calls_in_flight": "gRPC calls in flight",
    "response_in_flight_bytes": "size of unread range responses",
    "response_in_flight_bytes_max": "peak size of unread range responses",
    "range_response_bytes_max": "largest range response",
    "peer_queued_count": "messages queued for peers",
    "peer_snapshot_count": "snapshots being sent to peers",
    "peer_received_bytes_total": "data received from peers",
    "wal_pending_bytes": "data in the WAL buffer",
    # ProcessMemory
    "resident_bytes": "RSS",
    "proportional_bytes": "PSS (proportional set size)",
    "anonymous_bytes": "anonymous RSS (heap and stacks)",
    "file_bytes": "file-backed RSS",
    "mapped_bytes": "mapped backend",
    "lazy_free_bytes": "released with MADV_FREE",
    "peak_resident_bytes": "peak RSS",
    # GoMemory
    "heap_alloc_bytes": "allocated heap objects",
    "heap_in_use_bytes": "heap in use",
    "heap_idle_bytes": "idle heap",
    "heap_released_bytes": "heap released to the OS",
    "stack_in_use_bytes": "goroutine stacks",
    "next_gc_bytes": "heap size at the next GC",
}


def field_label(name: str) -> str:
    """Return the label of a field of `Counts`, `ProcessMemory` or `GoMemory`."""
    return _FIELDS.get(name, name)


def capture_label(capture: Capture) -> str:
    """Return the server's name and the capture's label, as in `etcd 3.6.14, idle`."""
    return f"{capture.product}{f', {capture.label}' if capture.label else ''}"
