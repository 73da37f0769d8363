"""The database: etcd's ten buckets in one LMDB file, where etcd uses bbolt.

    mvcc, lease, ... ──put, append, delete──► BatchTx ──┐ one write transaction,
                     ◄──get, range─────────── BatchTx ◄─┤ open all the time
                                                        │
    driver ──step_commit (by time, count or size)───────┤ commit: pages, sync,
                                                        ▼         meta page, sync
    hash, snapshot ◄──get, range── ReadTx ◄──────── member/snap/db

Start with `mapped_file`, which explains the memory map, a put, a get, a commit, and
which pages are resident.

Terms. *Bucket*: a named, ordered tree of key-value pairs; `miniet.common.schema` lists
the buckets. *Uncommitted*: written into the open transaction, but not yet to the file.
A crash loses uncommitted writes; the next startup replays them from the WAL, from the
consistent index on. `before_commit` writes that index into the same transaction as the
changes. *Allocated*: all pages that the file ever had. *In use*: the pages that can be
reached from the newest meta page.

Invariants.
- The file always holds the state of one complete commit, even if the process is
  killed or, with `durable`, the machine fails: LMDB never overwrites a page in use.
- Reads through `batch_tx` see all earlier writes. A `ReadTx` sees only the commits
  made before it was opened.
- Only one `Backend` on the machine has the file open. It takes an exclusive lock on
  the file before it reads anything; `defragment` also locks the new file.
- After a failed write or commit, every call is rejected until the backend is reopened.
  The writes of the open transaction are lost.
- Damaged trees are never served: `open` first checks all page and node headers of the
  file (`pages`), because LMDB itself would crash or miss keys. The bytes of
  a value have no checksum, neither here nor in bbolt.

Memory. Python's heap holds one `ReadTx` per open read and, while a commit runs, the
records appended in the meantime, up to 16 MiB plus one record. Uncommitted
pages are on LMDB's native heap, which tracemalloc does not see: 4 KiB or more for each
changed leaf and for the branches above it; `uncommitted_bytes` counts the keys and
values written to them. Committed pages are in the page cache. `mapped_file` explains
when they count in RSS.

Differences from etcd.
- Large values are committed before the timer (`Committer.is_due`).
- No read and write buffers: LMDB can read its own open transaction. bbolt's readers
  cannot, so etcd has buffers and copies them for each read; their effect on a Go heap
  is estimated from `uncommitted_operation_count` and `uncommitted_bytes`.
- The free list is in the file, not on the heap, and LMDB decides which pages to reuse.
  The sizes have the same meaning as bbolt's, but not the same values.
- Keys are limited to 511 bytes (bbolt: 32,768). Only names of users and roles can be
  longer; they get a hashed key, and snapshots restore the name (`long_names`).
- A second server on the same file fails immediately; etcd waits until the first stops.
- Appended key-value pairs fill LMDB's pages completely; bbolt leaves 10% of each free.

`BoltSnapshot` writes the database in bbolt's format, for `etcdctl snapshot restore`.
`import_bolt_file` converts a real etcd's database to LMDB.
`open_tree_file` reads a bbolt or LMDB file without locking or changing it.

Source: etcd v3.4.9 mvcc/backend/backend.go, batch_tx.go, read_tx.go.
"""

from miniet.backend.backend import Backend
from miniet.backend.bolt import BoltSnapshot
from miniet.backend.bolt_import import import_bolt_file, is_bolt_file
from miniet.backend.errors import (
    BackendBusyError,
    BackendDamagedError,
    NotADatabaseError,
)
from miniet.backend.read_tx import ReadTx
from miniet.backend.statistics import BackendStatistics
from miniet.backend.tree_file import TreeFile, is_database, is_lmdb_file, open_tree_file

__all__ = [
    "Backend",
    "BackendBusyError",
    "BackendDamagedError",
    "BackendStatistics",
    "BoltSnapshot",
    "NotADatabaseError",
    "ReadTx",
    "TreeFile",
    "import_bolt_file",
    "is_bolt_file",
    "is_database",
    "is_lmdb_file",
    "open_tree_file",
]
