"""The write-ahead log and the snapshot files, which make writes durable.

    engine --append--> pending (memory) --flush--> 0000..01-0000..9c.wal   the last
                                                   0000..00-0000..00.wal   older
           --save----> TTTT-IIII.snap              (membership up to index I)

The files have etcd's format, so etcd and miniet can read each other's files. `Wal`
writes the log, and `read_log` only reads it.

At startup, a server calls `Wal.open` at each of `SnapshotFiles.readable`, newest first,
until the log has recorded and committed that snapshot. If there is none, it opens the
log at index 0. After a `TornWriteError`, it calls `repair` and tries once more.

Terms. *segment*: one file of the log, rotated at 64,000,000 bytes. *record*: one framed
message in it: metadata, entry, state, snapshot, or CRC. *torn*: truncated by a crash
while it was written, so never acknowledged. *damaged*: changed after it was written.

Invariants. A segment file gets its final name only after its first records are on the
disk. Segment numbers have no gaps. One running CRC covers the data of all segments;
each segment begins with the value that the CRC has reached. The last record of the last
segment is followed by zeros only. `Wal.open` rejects a damaged log, and a torn log
until it is repaired.

Threads. The engine's thread calls `append`. Another thread may run `flush` and
`save_snapshot`; until they return, only `statistics` may be called on the same `Wal`.

Memory. For each record not yet flushed: its framed bytes (payload + about 60 bytes).
For each open segment: a name and a file descriptor. Entries read from the log are
handed to the caller and not kept; raft's codec copies their data, so it is
attributed to raft.

Differences from etcd. The next segment is preallocated when it is needed, not ahead
(`Wal._cut`). There is no write buffer that delays records: `flush` writes all of them.
A snapshot file is written under a temporary name and renamed, then the directory is
synced. `reader` and `contents` also check what the CRC does not cover, so they reject
some damage that etcd ignores or repairs as a torn write. An entry that changes
membership must have data. Startup reads the log once, and skips the segments that end
before the snapshot; etcd first reads all segments to choose the snapshot.
"""

from miniet.wal.contents import WalContents, WalSnapshot, read_log, valid_snapshots
from miniet.wal.errors import (
    SnapshotDamagedError,
    TornWriteError,
    WalDamagedError,
    WalMissingError,
)
from miniet.wal.purge import purge
from miniet.wal.repair import repair
from miniet.wal.snap import SnapshotFiles, read_snapshot, snapshot_name
from miniet.wal.wal import Wal, WalStatistics

__all__ = [
    "SnapshotDamagedError",
    "SnapshotFiles",
    "TornWriteError",
    "Wal",
    "WalContents",
    "WalDamagedError",
    "WalMissingError",
    "WalSnapshot",
    "WalStatistics",
    "purge",
    "read_log",
    "read_snapshot",
    "repair",
    "snapshot_name",
    "valid_snapshots",
]
