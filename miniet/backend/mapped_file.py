"""The backend's storage: a file of pages, mapped into memory, and its transactions.

The file holds one B+ tree per *bucket*. The bucket `key` maps each revision to the
key-value pair that was written then. LMDB maintains the trees; etcd uses bbolt.

    After        The value is                             It counts in RSS
    put          in a changed page, on LMDB's own heap    yes
    commit       in the file, and the OS's page cache     not until its page is mapped
    get          still there, and its pages are mapped    yes, once its bytes are used
    delete       in free pages, after the next commit     resident pages stay resident
    preload      mapped, like all pages, free or not      yes

A mapped page that the process has used is *resident*. It counts in RSS until the kernel
needs the memory or the file is unmapped; tracemalloc never sees it. A put reads the
pages that lead to its key, so writes make a part of the file resident, too.

Compaction deletes records, and later commits reuse their pages. The file never shrinks:
defragmentation replaces it with a copy that has no free pages.

`batch_tx.py` collects the writes of many requests in one transaction, and `backend.py`
commits it every 100 ms, or sooner if it is large (`Backend.step_commit`). Until then,
the write-ahead log protects the writes from a crash.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import lmdb

from miniet.common.schema import BUCKETS
from miniet.common.system import map_address, populate

# While the kernel maps a chunk, other threads may have to wait to allocate memory.
_PRELOAD_CHUNK_BYTES = 4 << 20


def map_file(path: Path, map_bytes: int, *, sync: bool) -> lmdb.Environment:
    """Map the file with `mmap`. That reserves addresses, but takes no memory yet.

    Args:
        map_bytes: size of the map; the file can grow up to it.
        sync: whether a commit waits for the disk.
    """
    return lmdb.open(
        os.fsencode(path),
        subdir=False,
        map_size=map_bytes,
        max_dbs=len(BUCKETS),
        mode=0o600,
        sync=sync,
        metasync=sync,
        lib_version=0,
    )


def preload(path: Path) -> None:
    """Make a whole mapped file resident, as etcd does by mapping it with MAP_POPULATE.

    A server does this at startup, after a defragmentation and after a leader's
    snapshot. RSS grows by the file's size, and later reads do not wait for the disk.

    LMDB cannot pass that flag, so this calls `madvise` on LMDB's map, where available.
    It may wait for the disk: once raft is running, call it on another thread.
    """
    address = map_address(path)
    if address is None:
        return
    size_bytes = path.stat().st_size
    for start in range(0, size_bytes, _PRELOAD_CHUNK_BYTES):
        if not populate(address + start, min(_PRELOAD_CHUNK_BYTES, size_bytes - start)):
            return


def begin(env: lmdb.Environment) -> "lmdb.Transaction[memoryview]":
    """Begin the write transaction of a mapped file; there is only one at a time."""
    return env.begin(write=True, buffers=True)


def commit(
    txn: "lmdb.Transaction[memoryview]", env: lmdb.Environment
) -> "lmdb.Transaction[memoryview]":
    """Write the changed pages to the file; return the next write transaction.

    They are written with system calls, not through the map, and only over free pages.
    A last write then switches to the new trees, so a crash never leaves half a commit.
    """
    txn.commit()
    return begin(env)


class Buckets:
    """The buckets as a transaction sees them: committed data plus its own writes.

    Args:
        databases: LMDB's handle of each bucket.
    """

    __slots__ = ("_databases", "_readers", "_txn", "_writers")

    def __init__(
        self,
        txn: "lmdb.Transaction[memoryview]",
        databases: Mapping[bytes, lmdb._Database],
    ) -> None:
        self._txn = txn
        self._databases = databases
        # A cursor searches its current page first. Reusing cursors therefore makes a
        # get a quarter faster, and a put a third faster.
        self._readers = {bucket: self.cursor(bucket) for bucket in databases}
        self._writers = {bucket: self.cursor(bucket) for bucket in databases}

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write a key-value pair into a copy of its page on LMDB's heap.

        Only the transaction's first change to a page makes the copy.
        """
        self._writers[bucket].put(key, value)

    def append(self, bucket: bytes, key: bytes, value: bytes) -> bool:
        """Put a key that sorts after all others, as a new revision does.

        Return False, and write nothing, if the key does not sort last.
        """
        is_added: bool = self._writers[bucket].put(key, value, append=True)
        return is_added

    def get(self, bucket: bytes, key: bytes) -> memoryview | None:
        """Return a view of the value in its page, not a copy; None if it is missing."""
        value: memoryview | None = self._readers[bucket].get(key)
        return value

    def get_each(
        self, bucket: bytes, keys: Iterable[bytes | bytearray]
    ) -> Iterator[memoryview | None]:
        """Yield the view that `get` returns for each key."""
        return map(self._readers[bucket].get, keys)

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Remove a key, if it exists. Pages that are no longer needed become free."""
        self._txn.delete(key, db=self._databases[bucket])

    def cursor(self, bucket: bytes) -> "lmdb.Cursor[memoryview]":
        """Return a new cursor, which yields views of a bucket's pairs in key order."""
        return self._txn.cursor(self._databases[bucket])
