"""The values that `RawNode` returns: `Ready`, `Status` and `RaftStatistics`."""

from dataclasses import dataclass

from miniet.raft.messages import (
    ConfState,
    Entry,
    HardState,
    Message,
    ReadState,
    Snapshot,
    SoftState,
)
from miniet.raft.progress import Progress


@dataclass(slots=True)
class Ready:
    """What the application must do next. Follow these steps, then call `advance`:

    1. If `soft_state` shows that this node is the leader, or it is None and the node
       was already the leader: send `messages` now, so that the followers write in
       parallel with this node.
    2. Write `snapshot`, then `entries` and `hard_state`, to the files. If `must_sync`,
       or there is a snapshot, wait until they are durable. If not, only the commit
       index changed, and losing it in a crash does no harm.
    3. Put them into the storage: `apply_snapshot`, `append`, `set_hard_state`.
    4. If this node is not the leader: send `messages` now, not earlier. They promise
       that this node has voted, or has the entries.
    5. Apply `snapshot`, then `committed_entries` in order. Respond to the clients that
       proposed these entries only after that. For each membership change call
       `RawNode.apply_conf_change`, with node id 0 if you reject the change.
    6. Serve each read in `read_states` once its index is applied.

    While step 2 waits for the disk, you may call `tick`, `step`, `propose` and
    `read_index`: their results are in the next Ready. Never do step 5 before step 3 if
    `committed_entries` overlap `entries`, for example in a new cluster.

    The receiver may change the lists, but not the entries in them.

    `__init__` is written by hand because mypyc does not compile a dataclass's own.
    """

    soft_state: SoftState | None
    """Leader and role, if either changed."""

    hard_state: HardState | None
    """Term, vote and commit index, if any changed."""

    entries: list[Entry]
    """Entries to write. They replace stored entries from the first one's index on."""

    snapshot: Snapshot | None
    """Snapshot to write and apply before anything else."""

    committed_entries: list[Entry]
    """Entries to apply."""

    messages: list[Message]
    """Messages to other nodes, in sending order. They may be lost, duplicated or
    reordered. Report a loss with `report_unreachable`. After a `SNAP` message, always
    call `report_snapshot`."""

    read_states: list[ReadState]
    """Results of `read_index` calls."""

    must_sync: bool
    """Whether the writes (step 2 in the class docstring) must be synced to disk."""

    def __init__(
        self,
        soft_state: SoftState | None,
        hard_state: HardState | None,
        entries: list[Entry],
        snapshot: Snapshot | None,
        committed_entries: list[Entry],
        messages: list[Message],
        read_states: list[ReadState],
        must_sync: bool,
    ) -> None:
        self.soft_state = soft_state
        self.hard_state = hard_state
        self.entries = entries
        self.snapshot = snapshot
        self.committed_entries = committed_entries
        self.messages = messages
        self.read_states = read_states
        self.must_sync = must_sync


@dataclass(slots=True, frozen=True)
class Status:
    """State of a node, for display and health checks."""

    id: int
    hard_state: HardState
    soft_state: SoftState

    conf_state: ConfState
    """Membership after the last applied change."""

    transferee: int
    """Target of this leader's leadership transfer; 0 = none."""

    progress: dict[int, Progress]
    """On a leader: each member's replication progress, by node id.

    These are the node's own records, so read them before the next call to the node."""


@dataclass(slots=True, frozen=True)
class StorageStatistics:
    """Counts and sizes of what a storage keeps in memory."""

    entry_count: int
    """Number of entries, without the dummy entry before the first one."""

    entry_payload_bytes: int
    """Sum of the lengths of the entries' `data`."""

    first_index: int
    """Index of the first entry, or of the next entry if there is none."""

    last_index: int
    """Index of the last entry; `first_index` - 1 if there is none."""

    snapshot_index: int
    """Index of the last entry that the snapshot replaces; 0 if there is no snapshot."""

    snapshot_payload_bytes: int
    """Length of the snapshot's `data`."""


@dataclass(slots=True, frozen=True)
class RaftStatistics:
    """What raft keeps in memory, and its term and indexes."""

    term: int
    leader_id: int
    """Id of the leader; 0 = unknown."""

    committed: int
    """Index of the last committed entry."""

    applying: int
    """Index of the last entry given to the application to apply."""

    applied: int
    """Index of the last entry confirmed as applied."""

    applying_bytes: int
    """Encoded size of entries given to the application and not confirmed as applied."""

    uncommitted_payload_bytes: int
    """Payload bytes proposed by this leader and not yet confirmed as applied."""

    unstable_entry_count: int
    """Entries not yet confirmed as durable."""

    unstable_payload_bytes: int
    """Payload bytes of the entries not yet confirmed as durable. An entry counts here
    until `advance` is called, even if it is already in the storage."""

    postponed_read_count: int
    """Reads that wait for the first commit of the term, or for a quorum."""

    inflight_message_count: int
    """Messages with entries that this leader has sent and followers have not
    acknowledged."""

    inflight_payload_bytes: int
    """Payload size of the entries in the inflight messages. The log shares these
    entries, so they take additional memory only after the log has dropped them."""

    storage: StorageStatistics
    """The stable entries and the snapshot."""
