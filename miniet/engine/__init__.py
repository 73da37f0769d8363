"""engine: one member of an etcd cluster, without network and without waiting.

    propose ──► raft ──► ready ──► (driver writes the log) ──► persisted
                 ▲ │                    │
       messages ─┘ └─► messages         │
                                        │
    answer ◄── apply ◄── committed entries, in order
                 ├──► mvcc.Store, lease.Lessor, watch.WatchableStore
                 └──► alarms, membership        all in one backend transaction

`Engine` joins the parts of the core: it takes requests, and returns what to persist and
the answers. Only `Applier` changes the state; the result depends only on the log's
entries and the state before. `ConsistentIndex` knows which entries the backend has
already, so that each entry is applied exactly once, even after a restart.

Where to look
    `state`: everything that the log decides. `parts`: raft and what stands around it.
    `peers`: messages of other members. `leadership`: who leads. `read_points`:
    linearizable reads. `conf_changes`: which membership changes are applied;
    `quorum_checks`: which are not even proposed. `publication`: what a member tells the
    cluster about itself.

Definitions
    *proposal*: a request on its way through the log. *read point*: an index; once it is
    applied, the state has every write that was acknowledged before the read began.
    *serving*: the member has applied all entries from before its start, and published
    its name through the log. A follower serves, too: raft passes its proposals and
    reads to the leader, and it answers them when they are applied here.
    *primary*: the lessor of a leader whose term has begun; only there do leases expire.

Invariants: entries are applied in index order, each once. A request is answered only
after it is applied, and applied only after it is durable. A refused request changes
nothing (for an exception see `NoSpaceError`). After an entry that failed half-way,
nothing is committed. All members reach the same verdict about each entry.

Kept in memory: a closure and a queue entry per request in flight; a record per alarm
and per member, and the ids of removed members. Everything large belongs to the other
packages.

`requests` decodes an entry with the protobuf library and returns plain records, so no
protobuf object is kept. Differences from etcd: there is one thread, so no locks and no
apply queue; victim watchers are tried again after their stream was read; reads that
come while there is no leader wait for the next one, and do not fail when it comes.
"""

from miniet.deprecated import keep_old_names
from miniet.engine.config import EngineConfig
from miniet.engine.engine import Engine
from miniet.engine.statistics import EngineStatistics

__all__ = [
    "VERSION",  # deprecated
    "Engine",
    "EngineConfig",
    "EngineStatistics",
]


keep_old_names(globals())
