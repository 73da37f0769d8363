"""Consensus over a log in memory: etcd's raft library as a sans-I/O core.

The application calls `RawNode` (`tick`, `step`, `propose`, `read_index`, ...) and takes
a `Ready` from it: what to write, send and apply, and in which order. This package never
waits, does no I/O and reads no clock; random numbers come from the application.

::

    propose ──► Raft ──► Unstable ──Ready.entries──► files (the application)
      step ──►   │          │                             │ then
                 │          │ dropped by advance          ▼
                 │          └──────────────────────► MemoryStorage   KEEPS entries
                 │                                        │
                 ├── committed ──Ready.committed_entries──┴──► applied
                 └── Progress of each follower ──Ready.messages──► other nodes

Modules
    `steps`: which function handles a message. `elections`: voting. `proposals`: what
    enters the log. `replication` and `responses`: what a leader sends, and learns from
    the responses. `following`: what a follower does. `reads`: read indexes.
    `raft`: the state of a node, which all of these modules change. `progress`,
    `quorum`, `configuration` and `read_only` do not depend on `raft`.

Terms
    *stable*: durable in the files, and in the storage. *committed*: will be in the
    log of every future leader. *applied*: `advance` has confirmed that the entry is
    applied. *compacted*: dropped from the storage because a snapshot replaces it.
    *quorum*: a majority of the voters.
    *learner*: gets the log, but does not vote. *promise*: a response that others rely
    on: a vote, or the acknowledgement of entries.
    *encoded size* of an entry: `len(encode_entry(entry))`; *payload*: its data alone.

What a driver does with a Ready
    In this order; `Ready` gives the reasons. Then `advance`.

    ====================== =========================================================
    `soft_state`           Record the leader, and notify the lessor and others.
    `messages` of a leader Send them now.
    `snapshot`             Save it, and make it durable.
    `entries`,             Write them after the snapshot. If `must_sync`, make them
    `hard_state`           durable. Then put all three into the storage.
    `messages` of others   Send them now. etcd first applies committed membership
                           changes, if there are any. Of several `APP_RESP` to one
                           node the last is enough.
    `snapshot`             Replace the applied state with the snapshot.
    `committed_entries`    Apply them, each membership change also here.
    `read_states`          Serve the reads when their index is applied.
    ====================== =========================================================

    A `SNAP` message only means that a follower needs a snapshot. Send a snapshot of the
    applied state, and call `report_snapshot`. Do not send an older snapshot: a new
    member ignores one from before it was added. Do not compact the log during the
    transfer, or the follower immediately needs another snapshot.
    `step` trusts its input. Before calling it, drop messages that are not from the
    connection's member, and `APP` messages whose `LogSlice` is not valid.

Invariants
    applied <= applying <= committed <= last index.
    An entry in a log is never changed; callers get copies of the lists.
    A vote or an entry counts only once it is stable. Until then, promises, including
    those from a node to itself, wait in `Raft.messages_after_append`.
    A leader commits entries of earlier terms only together with an entry of its own
    term. Membership changes take effect when they are applied, one at a time.
    A term has one leader at most, because a node votes once in a term.

Memory
    Per entry, from `propose` or `step` until `MemoryStorage.compact`: an `Entry`, its
    data and a list slot. Until `advance`, it takes another list slot, in `Unstable`.
    Per other node: a `Progress`, and a tuple per message in flight to it. Per waiting
    read: its context.
    Only compaction frees entries, and only the application starts a compaction.

Differences from etcd's library (v3.7.0)
    There are no log lines, no limits on uncommitted or in-flight bytes, and none of the
    modes that etcd's server never uses: joint consensus, asynchronous storage writes,
    lease-based reads, `ForgetLeader` and stepping down on removal.
    A single voter serves a read only after the first commit of its term. etcd's
    library does not wait, although after a restart its commit index may be lower
    than the last write it acknowledged.
    A membership change that is applied after a newer snapshot has arrived is ignored,
    and the node keeps the snapshot's membership. etcd's library applies the change,
    and panics if it is invalid for that membership.
    Where etcd's library panics, `RaftInvariantError` is raised with the same text.
    Encoded sizes are those of v3.6.
"""

from miniet.raft.codec import decode_conf_change, encode_conf_change
from miniet.raft.config import RaftConfig
from miniet.raft.errors import RaftInvariantError
from miniet.raft.memory_storage import MemoryStorage
from miniet.raft.messages import (
    NO_NODE,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    Snapshot,
    SoftState,
    StateType,
)
from miniet.raft.raw_node import RawNode
from miniet.raft.ready import RaftStatistics, Ready, Status
from miniet.raft.sizes import NO_LIMIT

__all__ = [
    "NO_LIMIT",
    "NO_NODE",
    "ConfChange",
    "ConfChangeType",
    "ConfState",
    "Entry",
    "EntryType",
    "HardState",
    "MemoryStorage",
    "Message",
    "MessageType",
    "RaftConfig",
    "RaftInvariantError",
    "RaftStatistics",
    "RawNode",
    "Ready",
    "Snapshot",
    "SoftState",
    "StateType",
    "Status",
    "decode_conf_change",
    "encode_conf_change",
]
