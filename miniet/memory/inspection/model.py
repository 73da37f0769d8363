"""`Inspection`: the contents of a member's structures, as plain data of limited size.

Each structure lists a few items, counts all of them, and has `omitted_count` for the
items that match but are not listed. Values never appear, only their sizes.

A change has the same `revision` and `key` in every structure that holds a copy of it.
Keys are printable text, see `miniet.common.keys.key_text`. Lease IDs are hexadecimal,
as etcdctl prints them.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Self

from miniet.memory.capture import Source
from miniet.memory.inspection import render
from miniet.memory.records import Format

FORMAT = Format("miniet inspection", 1, "miniet inspect --json")
_LABELS = {"raft_log": "raft log", "index": "keyIndex", "leases": "lease heap"}


class Structure(StrEnum):
    """The data structures of a member; each value names a field of `Inspection`."""

    RAFT_LOG = "raft_log"
    INDEX = "index"
    BACKEND = "backend"
    LEASES = "leases"
    WATCHERS = "watchers"

    @property
    def label(self) -> str:
        """The name of the structure in reports."""
        return _LABELS.get(self, self.value)


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """The memory usage of a whole structure, even if only some keys are selected."""

    miniet_bytes: int
    """miniet's usage, estimated from item counts without tracemalloc."""
    etcd_bytes: int
    """The predicted usage of a real etcd with the same contents."""
    etcd_bytes_min: int | None = None
    etcd_bytes_max: int | None = None
    """The range of etcd's usage, for a structure whose size its files do not determine;
    otherwise None."""


# ---- raft log


class Stage(StrEnum):
    """The stage that a log entry has reached in the write path."""

    UNSTABLE = "unstable"
    """Only in memory; not yet in the WAL."""
    STABLE = "stable"
    """In the WAL and in MemoryStorage; not known to be committed."""
    COMMITTED = "committed"
    """Durable on a quorum, and waiting to be applied."""
    APPLIED = "applied"


@dataclass(frozen=True, slots=True, kw_only=True)
class Write:
    """A put or a delete in a log entry."""

    key: str
    range_end: str = ""
    """Empty unless a range is deleted."""
    value_bytes: int | None = None
    """None for a delete."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogEntry:
    """One entry of the raft log."""

    index: int
    term: int
    stage: Stage
    kind: str
    """`put`, `delete`, `txn`, `compact`, `lease grant`, `new leader`, ..."""
    detail: str = ""
    """A request argument other than the keys, such as a lease ID."""
    writes: tuple[Write, ...] = ()
    """For a txn, the writes of both branches: the log stores the whole request."""
    omitted_write_count: int = 0
    size_bytes: int
    revision: int | None = None
    """The revision that the entry created. None if it created none, or if that is
    unknown: the log does not store revisions, so a restart forgets them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Follower:
    """The leader's view of another member's replication progress."""

    name: str
    """The member's name, or its hexadecimal ID until it has published a name."""
    match_index: int
    """The index of the last entry that the member has acknowledged."""
    next_index: int
    state: str
    """How the leader replicates to this member.

    `replicate`: the leader sends new entries immediately.
    `probe`: the leader waits for a response before it sends more.
    `snapshot`: the leader is sending the whole backend.
    """
    is_learner: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftLog:
    """The raft log: the entries in MemoryStorage, followed by the unstable entries."""

    size: Size
    entry_count: int
    """All entries, including unstable ones."""
    unstable_count: int
    payload_bytes: int
    first_index: int
    last_index: int
    snapshot_index: int
    """0 before the first raft snapshot."""
    commit_index: int
    applied_index: int
    truncation_in: int
    """How many more entries it takes until the oldest entry is dropped from memory."""
    entries: tuple[LogEntry, ...]
    """The newest entries, oldest first."""
    omitted_count: int
    role: str = ""
    """`leader`, `follower`, `learner`, `candidate` or `pre-candidate`.

    Empty when inspecting files instead of a running server.
    """
    term: int = 0
    """The current raft term; 0 when inspecting files."""
    followers: tuple[Follower, ...] = ()
    """The other members, sorted by name. Empty unless this member is the leader."""

    def __repr__(self) -> str:
        return render.text(self)


# ---- index


@dataclass(frozen=True, slots=True, kw_only=True)
class Revision:
    """One change of a key. `sub` is its position in its transaction."""

    revision: int
    sub: int = 0
    is_tombstone: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Generation:
    """The revisions of a key from one creation to the next tombstone."""

    revisions: tuple[Revision, ...]
    """The revisions, oldest first. As in etcd, a deleted key's last generation has
    none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyHistory:
    """The keyIndex of one key."""

    key: str
    generations: tuple[Generation, ...]
    """The generations that contain the key's newest revisions, oldest first."""
    revision_count: int
    omitted_count: int
    """The number of older revisions that `generations` leaves out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Index:
    """The treeIndex."""

    size: Size
    key_count: int
    """Live keys, and deleted keys that are not yet compacted."""
    live_key_count: int
    revision_count: int
    keys: tuple[KeyHistory, ...]
    """A sample of the keys, in key order.

    Keys in `Backend.records` are chosen first; the lowest other keys fill the rest.
    """
    omitted_count: int

    def __repr__(self) -> str:
        return render.text(self)


# ---- backend


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """One record of the bucket `key`."""

    revision: int
    sub: int = 0
    key: str
    value_bytes: int | None
    """None for a tombstone."""
    lease: str = ""
    is_live: bool
    """Whether this record holds the key's current value."""
    is_committed: bool = True
    """False while the record exists only in the open write transaction."""
    version: int = 0
    """The number of puts since the key was created; 0 for a tombstone."""
    create_revision: int = 0
    """The revision that began this generation; 0 for a tombstone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backend:
    """The backend's file and its open write transaction."""

    size: Size
    """The memory used by resident pages and write buffers."""
    format: str
    """`LMDB` or `bbolt`."""
    record_count: int
    page_bytes: int
    in_use_bytes: int
    free_bytes: int
    """The size of the free pages, which writes reuse and defragmentation releases."""
    resident_bytes: int | None
    """The size of the pages that count toward miniet's RSS; None if unknown."""
    uncommitted_count: int
    """Puts and deletes in the open transaction, in all buckets."""
    uncommitted_bytes: int
    records: tuple[Record, ...]
    """The newest records, oldest first."""
    omitted_count: int

    def __repr__(self) -> str:
        return render.text(self)


# ---- leases


@dataclass(frozen=True, slots=True, kw_only=True)
class Lease:
    """A lease, or the heap element that a revoked lease has left behind."""

    id: str
    ttl_s: int
    """The granted TTL; 0 if the lease is revoked."""
    expires_in_s: float | None
    """None for files and followers, because only a running leader tracks expiry."""
    is_revoked: bool = False
    key_count: int
    keys: tuple[str, ...]
    """Some of the attached keys, sorted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Leases:
    """The lessor and its expiry heap."""

    size: Size
    lease_count: int
    heap_count: int
    """Elements of the heap, including those of revoked leases."""
    leases: tuple[Lease, ...]
    """The listed leases, ordered by earliest expiry."""
    omitted_count: int

    def __repr__(self) -> str:
        return render.text(self)


# ---- watchers


class WatcherState(StrEnum):
    """The group that a watcher is in."""

    SYNCED = "synced"
    """Gets each new event as it happens."""
    UNSYNCED = "unsynced"
    """Catches up by reading older revisions from the backend."""
    VICTIM = "victim"
    """Keeps a batch of events that did not fit into its stream's queue."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """An event that waits to be sent."""

    revision: int
    key: str
    size_bytes: int
    is_in_victim_batch: bool = False
    """True if the event is in a victim watcher's batch, not in the stream's queue."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Watcher:
    """One watcher. The watchers of a stream share one queue of responses."""

    stream: int
    """The number of the watcher's stream, counted from 1 within this inspection."""
    id: int
    """Unique within its stream."""
    key: str
    range_end: str = ""
    """Empty for a single key or a prefix."""
    is_prefix: bool = False
    state: WatcherState
    next_revision: int
    """The first revision that has not yet been queued for this watcher."""
    queued_count: int
    """Responses in the stream's queue, for any of its watchers."""
    queue_limit: int
    event_count: int
    """The number of this watcher's unsent events, in the queue or its victim batch."""
    event_bytes: int
    victim_event_count: int
    events: tuple[Event, ...]
    """The newest waiting events, oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Watchers:
    """The watchable store."""

    size: Size
    stream_count: int
    synced_count: int
    unsynced_count: int
    victim_count: int
    compacted_count: int = 0
    """The number of watchers that a compaction ended, but no client has canceled yet.

    They do not appear in `watchers`.
    """
    event_count: int
    """The number of unsent events. An event shared by several watchers counts once."""
    event_bytes: int
    watchers: tuple[Watcher, ...]
    """Victims first, then unsynced, then synced watchers."""
    omitted_count: int

    def __repr__(self) -> str:
        return render.text(self)


# ---- the data directory


@dataclass(frozen=True, slots=True, kw_only=True)
class File:
    """A file of the data directory."""

    name: str
    """Begins with `wal/` or `snap/`."""
    size_bytes: int
    """The file size as `ls` shows it, including preallocated space."""
    index: int | None = None
    """The raft index of a WAL segment's first entry, or of a snapshot's last entry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FileGroup:
    """The files of one kind."""

    size_bytes: int
    files: tuple[File, ...]
    """The listed files: those whose names sort last. For WAL segments and raft
    snapshots, these are the newest."""
    omitted_count: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """The data directory."""

    segments: FileGroup
    """The WAL."""
    spare_segments: FileGroup
    """etcd preallocates its next segment as `0.tmp` or `1.tmp`; miniet does not."""
    raft_snapshots: FileGroup
    others: FileGroup
    """Other files, such as LMDB's lock file or a backend that is being received."""
    db_bytes: int
    """The size of the backend's file, as `ls` shows it.

    `etcdctl endpoint status` instead reports the sum of `Backend.in_use_bytes` and
    `Backend.free_bytes`.
    """


# ---- the complete inspection


@dataclass(frozen=True, slots=True, kw_only=True)
class Holder:
    """Data of the selected keys that one structure stores, and what frees it."""

    structure: Structure
    count: int
    what: str
    """A description that includes the count, such as `2 old revisions`."""
    size_bytes: int
    is_estimate: bool = False
    """Whether the size comes from a sample; the count is exact."""
    freed_by: str
    """How the bytes are freed, such as `compaction, then defragmentation`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Inspection:
    """The contents of a member's raft log, keyIndex, backend, leases and watchers."""

    product: str
    """The program that runs the server or wrote the files, such as `etcd 3.6`."""
    release: str
    """The etcd release that the predictions are for."""
    source: Source
    revision: int
    compact_revision: int
    """0 before the first compaction."""
    key: str | None = None
    """The selected key or prefix; None if all keys are selected."""
    is_prefix: bool = False
    raft_log: RaftLog | None
    """None for a snapshot file."""
    index: Index
    backend: Backend
    leases: Leases
    watchers: Watchers | None
    """None when inspecting files instead of a running server."""
    disk: Disk | None = None
    """None for a snapshot file, and for a server without a data directory."""
    holders: tuple[Holder, ...] = ()
    """Where the data of the selected keys is stored; empty if `key` is None."""
    alarms: tuple[str, ...] = ()
    """The kinds of the cluster's active alarms: `NOSPACE`, `CORRUPT`."""
    notes: tuple[str, ...] = ()
    """Notes for the reader about assumptions, and about damaged or incomplete data."""

    def __repr__(self) -> str:
        return render.text(self)

    def _repr_html_(self) -> str:
        return render.html(self)

    def to_json(self) -> dict[str, Any]:
        """Return a dict for `json.dumps`, with `format`, `version` and all fields."""
        return FORMAT.to_json(self)

    @classmethod
    def from_json(cls, document: Any) -> Self:
        """Build an inspection from the output of `to_json`.

        Raises:
            ValueError: the document is not an inspection of this version.
        """
        return FORMAT.from_json(cls, document)
