"""One member of an etcd cluster as a state machine, without I/O.

    propose ──► raft ──► ready ──► (the driver writes the log) ──► persisted
                 ▲ │                    │
       messages ─┘ └─► messages         │
                                        │
    response ◄── apply ◄── committed entries, in order
                   ├──► mvcc.Store, lease.Lessor, watch.WatchableStore
                   └──► alarms, membership        all in one backend transaction

`Engine` combines the core packages. It accepts requests and delivers their results
through callbacks. Its *driver*, the server's I/O loop, fetches the raft entries to
persist and the messages to send. The result of an entry depends only on that entry and
the state before it. `ConsistentIndex` records which entries the backend contains, so
each entry is applied exactly once, even across restarts.

Modules by topic
    Interface       engine, config, ports, errors, statistics
    Requests        requests, results, validation, request_codec, request_ids
    Proposing       proposals, waiters
    Applying        state, apply, txn, consistent_index
    Raft            peers, leadership, leader_checks, read_points, log_snapshots
    Membership      membership, conf_changes, quorum_checks, publication, versions
    Leases          lease_store, lease_expiry, renewals, queued_revokes
    Compaction      compactions (runs them), compactor (auto-compaction)
    Quota           quota, space, alarms
    Authentication  auth_calls, authorization
    v2 formats      v2_requests, v2_tree

Terms
    A *proposal* is a request that waits for raft to commit it. Once a *read index* (the
    module `read_points`) is applied, the state contains every write acknowledged before
    the read began. A member is *serving* when it has replayed its log and published its
    name; followers serve by forwarding proposals and read index requests to the leader.
    The leader's lessor is the *primary*, the only one on which leases expire.

Invariants
    - Entries are applied once, in index order, with the same outcome on all members.
    - An entry is durable before it is applied, and applied before it is acknowledged.
    - A rejected request changes nothing (see `NoSpaceError` for the exception).
    - The backend never commits part of an entry, whether it failed or is between steps.

Memory
    The engine keeps a callback and a queue element per request in flight, a record per
    alarm and member, and the IDs of removed members. Requests are decoded into plain
    records, so no protobuf object is retained. Other packages own all large structures.

Differences from etcd
    There is one thread: a long entry is applied in steps that alternate with raft's
    work. Reads that arrive while there is no leader wait for the next leader; in etcd,
    they fail when that leader is elected.
"""

from miniet.engine.config import EngineConfig
from miniet.engine.engine import Engine

__all__ = [
    "Engine",
    "EngineConfig",
]
