"""Reads a snapshot file, or the data directory of a stopped or running member.

    from miniet.memory.datadir import read

    capture = read("/var/lib/etcd")       or a snapshot file
    capture.counts.index_revision_count   what a server would hold after startup

    member/snap/db ──► backend.TreeFile ──► small buckets: release, alarms, members
                             │
                             ├──► leases ───────► KeySet ─┐
    member/snap/*.snap ─┐    │                            ▼
    member/wal/*.wal ───┴──► LogCounter ──────────► PrefixTally ──► which keys?
                             │                            ▲
                             └──► revisions, newest first ┴► RevisionCounter ──► Counts

The result is a `Capture`, the same as from a running server, so every report on a
server also works on its files. Both file formats can be read: bbolt (etcd 3.3 to 3.7)
and LMDB (miniet).

**Counts** describe a member that has started from these files and has no clients yet:
the raft log since the last snapshot, the index and the leases. `unseen` lists the
unavailable counts: the client counts, and the raft log counts if there is no WAL. The
last 100 ms of a killed server's writes are only in the WAL; `estimated` reports how
many.

**Order.** Revisions are read newest first. The first record of a key is its current
value and later records are its history, so the reader only tracks which keys it has
seen.

**Read-only.** Nothing is locked, mapped or created. A read-only mount is sufficient,
and a server may be using the files.

**Damage.** Everything readable is counted. `files.damages` lists invalid pages and WAL
records, truncation, a WAL that ends before the database's applied index, an invalid
freelist and a wrong snapshot checksum. `read` rejects a database that is missing, empty
or without a valid meta page. bbolt pages have no checksums, so a changed value is
detected only in a snapshot file.

**Limits.** Memory: 40 MiB plus 7 bytes per key. The files record neither the member's
flags nor its patch release, so `profile` is a minor release. Keys and values are
counted as clients sent them, pages by their size in the file.
"""

from miniet.memory.datadir.progress import OnProgress
from miniet.memory.datadir.reader import read

__all__ = ["OnProgress", "read"]
