"""`Counts`: a member's object counts and sizes, defined alike for miniet and etcd."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from operator import attrgetter
from types import SimpleNamespace
from typing import Any, Self

from miniet.memory.components import Component
from miniet.memory.go_sizes import Go, allocated_bytes


def _count(source: str) -> int:
    """Declare a count that is read from a field of `ServerStatistics`."""
    value: int = field(default=0, metadata={"source": source})
    return value


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Counts and payload sizes at one moment; a count that is unavailable is 0.

    Each field names the statistics field that it is read from.
    """

    raft_entry_count: int = _count("raft.storage.entry_count")
    """Entries in the in-memory raft log (`MemoryStorage`)."""
    raft_payload_bytes: int = _count("raft.storage.entry_payload_bytes")
    """Bytes of data of the entries in the in-memory raft log."""
    raft_data_bytes: int = _count("etcd.raft_data_bytes")
    """Bytes that Go allocates for the data of the entries that etcd would hold; 0 if
    the size of each entry is unknown."""
    raft_reloaded_count: int = _count("etcd.raft_reloaded_count")
    """Older entries that only etcd would hold, such as after reading its WAL."""
    raft_first_index: int = _count("raft.storage.first_index")
    """Index of the first entry in the in-memory raft log."""
    raft_last_index: int = _count("raft.storage.last_index")
    """Index of the last entry in the in-memory raft log."""
    raft_snapshot_index: int = _count("raft.storage.snapshot_index")
    """Index of the last raft snapshot, 0 for none."""
    raft_unstable_count: int = _count("raft.unstable_entry_count")
    """Entries not yet confirmed as durable."""
    raft_unstable_payload_bytes: int = _count("raft.unstable_payload_bytes")
    """Bytes of data of the entries not yet confirmed as durable."""
    raft_inflight_count: int = _count("raft.inflight_message_count")
    """Messages with entries that a leader has sent and that are not acknowledged."""
    raft_inflight_bytes: int = _count("raft.inflight_payload_bytes")
    """Size of the entries in unacknowledged messages. They are shared with the raft
    log, so they take extra memory only after the log has dropped them."""

    key_count: int = _count("store.key_count")
    """Live keys."""
    index_key_count: int = _count("store.index_key_count")
    """Keys in the index: those that exist, and deleted keys not yet compacted."""
    index_key_bytes: int = _count("store.key_bytes")
    """Sum of the lengths of the keys in the index."""
    index_generation_count: int = _count("store.generation_count")
    """Generations in the index, including the empty generation of a deleted key."""
    index_revision_count: int = _count("store.index_revision_count")
    """Revisions in the index."""
    index_array_bytes: int = _count("etcd.index_array_bytes")
    """Size of the keys' arrays of generations and revisions in etcd; 0 if the history
    of each key is unknown."""
    index_cut_revision_count: int = _count("")
    """Revisions that the last compaction removed from keys that still exist. In etcd
    they still take memory: Go only re-slices a key's revision array, which keeps its
    size until it must grow. Only a planned workload has this count and the next."""
    index_compacted_revision_count: int = _count("")
    """Revisions that the last compaction left in the index, 0 before the first."""
    compaction_keep_count: int = _count("store.compaction_keep_count")
    """Revisions that the running compaction must retain."""
    current_revision: int = _count("store.current_revision")
    """Revision of the last change."""
    compact_revision: int = _count("store.compact_revision")
    """Oldest readable revision, -1 before the first compaction."""
    put_total: int = _count("store.put_total")
    """Puts since startup."""
    put_bytes_total: int = _count("store.put_size_bytes_total")
    """Lengths of all keys and values put since startup."""

    backend_size_bytes: int = _count("backend.size_bytes")
    """Size of all allocated backend pages, including free ones: etcd's DbSize."""
    backend_in_use_bytes: int = _count("backend.size_in_use_bytes")
    """Size of the backend pages that hold data: etcd's DbSizeInUse."""
    backend_opened_bytes: int = _count("backend.opened_size_bytes")
    """Size of the file when it was opened or last defragmented. At that moment the
    kernel reads in the whole file (bbolt maps it with MAP_POPULATE)."""
    backend_read_bytes: int = _count("backend.read_bytes_total")
    """Bytes of values read since the file was opened or last defragmented."""
    backend_uncommitted_count: int = _count("backend.uncommitted_operation_count")
    """Puts and deletes since the last commit."""
    backend_uncommitted_bytes: int = _count("backend.uncommitted_bytes")
    """Key and value bytes of the puts since the last commit."""
    backend_last_commit_count: int = _count("backend.last_commit_operation_count")
    """Puts and deletes in the last commit that was not empty. In etcd, the values of
    that commit stay in memory, because the backend's buffers point to them until new
    values take their place."""
    backend_last_commit_bytes: int = _count("backend.last_commit_bytes")
    """Key and value bytes of the puts in the last commit that was not empty."""

    lease_count: int = _count("lease.lease_count")
    """Leases granted and not revoked."""
    lease_count_max: int = _count("lease.lease_count_max")
    """Peak number of leases since startup: Go's maps never shrink."""
    keyed_lease_count: int = _count("lease.keyed_lease_count")
    """Leases with at least one key."""
    attached_key_count: int = _count("lease.attached_key_count")
    """Keys attached to leases."""
    attached_key_count_max: int = _count("lease.attached_key_count_max")
    """Peak number of attached keys since startup."""
    attached_key_bytes: int = _count("lease.attached_key_bytes")
    """Sum of the lengths of the attached keys."""
    lease_heap_element_count: int = _count("lease.heap_element_count")
    """Elements of the expiry heap."""

    connection_count: int = _count("")
    """Open client connections."""
    stream_count: int = _count("watch.stream_count")
    """Open watch streams."""
    watcher_count: int = _count("watch.open_count")
    """Watchers, including compacted ones that their clients have not canceled."""
    range_watcher_count: int = _count("watch.range_watcher_count")
    """Watchers of a range, not of a single key."""
    watched_key_count: int = _count("watch.watched_key_count")
    """Distinct single keys that up-to-date watchers watch. In Go the first watcher of a
    key takes more memory than the others. 0 if not known."""
    watcher_key_bytes: int = _count("watch.watcher_key_bytes")
    """Lengths of the keys and range ends of all watchers."""
    slow_watcher_count: int = _count("watch.slow_watcher_count")
    """Watchers that are not up to date."""
    pending_response_count: int = _count("watch.pending_response_count")
    """Responses that wait in watch streams."""
    pending_event_count: int = _count("watch.pending_event_count")
    """Events in the waiting responses, counted once per watcher."""
    held_event_count: int = _count("watch.held_event_count")
    """Distinct undelivered events, queued in streams or kept by victim watchers."""
    held_event_bytes: int = _count("watch.held_event_bytes")
    """Encoded size of the distinct undelivered events."""

    calls_in_flight: int = _count("requests.calls_in_flight")
    """gRPC calls that have begun and not ended, including streams."""
    response_in_flight_bytes: int = _count("requests.response_in_flight_bytes")
    """Size of the range responses that clients have not yet read."""
    response_in_flight_bytes_max: int = _count("requests.response_in_flight_bytes_max")
    """Highest `response_in_flight_bytes` since startup."""
    range_response_bytes_max: int = _count("requests.range_response_bytes_max")
    """Size of the largest range response since startup."""

    peer_queued_count: int = _count("network.queued_count")
    """Messages that wait to be sent to other members."""
    peer_snapshot_count: int = _count("network.snapshots_sending_count")
    """Snapshots being sent to peers, during which the raft log is not truncated."""
    peer_received_bytes_total: int = _count("network.received_bytes_total")
    """Bytes that other members have sent since startup, including snapshots."""

    wal_pending_bytes: int = _count("wal.pending_bytes")
    """Bytes of WAL records that are encoded and not yet written."""

    @classmethod
    def of(cls, statistics: Any, *, connection_count: int = 0) -> Self:
        """Read the counts from a `ServerStatistics`, field by field."""
        return cls(
            connection_count=connection_count,
            **{name: read(statistics) for name, read in _READERS.items()},
        )

    @classmethod
    def of_parts(cls, **parts: object) -> Self:
        """Read the counts from some fields of `ServerStatistics`; the others are 0."""
        statistics = SimpleNamespace(**parts)
        return cls(**{n: _READERS[n](statistics) for n in cls.names_in(*parts)})

    @classmethod
    def names_in(cls, *parts: str) -> frozenset[str]:
        """Return the counts that are read from these fields of `ServerStatistics`."""
        return frozenset(
            spec.name
            for spec in fields(cls)
            if spec.metadata["source"].partition(".")[0] in parts
        )

    @classmethod
    def from_json(cls, document: Mapping[str, int]) -> Self:
        """Make counts from what `to_json` returned; a missing field is 0.

        Raises:
            ValueError: a field is unknown, or its value is not a valid count.
        """
        if not isinstance(document, Mapping):
            raise ValueError("counts must be a JSON object that maps names to numbers")
        unknown = document.keys() - {spec.name for spec in fields(cls)}
        if unknown:
            raise ValueError(
                f"unknown counts: {', '.join(sorted(unknown))}; use the names under "
                "`counts` in the output of `miniet memory --json`"
            )
        for name, value in document.items():
            if type(value) is not int:
                raise ValueError(f"{name} is not a whole number: {value!r}")
            if value < -(name == "compact_revision"):
                raise ValueError(f"{name} must not be negative: {value}")
        return cls(**document)

    def payload_bytes(self, component: Component) -> int:
        """Return the size of the client data that a component keeps in memory."""
        return sum(getattr(self, name) for name in _PAYLOADS[component])

    def to_json(self) -> dict[str, int]:
        """Return the fields by name."""
        return {spec.name: getattr(self, spec.name) for spec in fields(self)}


def log_bounds(
    fewest: Sequence[int], most: Sequence[int], go: Go
) -> dict[str, tuple[int, int]]:
    """Return `Capture.bounds` for a raft log between these two lists of entry sizes."""
    low, high = (max(allocated_bytes(sizes, go), 1) for sizes in (fewest, most))
    return {
        "raft_entry_count": (len(fewest), len(most)),
        "raft_data_bytes": (low, high),
    }


_READERS = {
    spec.name: attrgetter(spec.metadata["source"])
    for spec in fields(Counts)
    if spec.metadata["source"]
}

_PAYLOADS: Mapping[Component, tuple[str, ...]] = {
    Component.RAFT: ("raft_payload_bytes",),
    Component.MVCC: ("index_key_bytes",),
    Component.BACKEND: ("backend_uncommitted_bytes",),
    Component.LEASE: ("attached_key_bytes",),
    Component.WATCH: ("watcher_key_bytes", "held_event_bytes"),
    Component.WAL: ("wal_pending_bytes",),
    Component.ENGINE: (),
    Component.SERVER: ("response_in_flight_bytes",),
}
