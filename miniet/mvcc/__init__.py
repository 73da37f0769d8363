"""The multi-version key-value store: an in-memory index over records in the backend.

    write txn ──put──► TreeIndex      key -> generations of (main, sub)     memory
        │       └────► backend        (main, sub) -> encoded KeyValue       pages
        └─end──► current revision + 1, events to `Store.on_changes`
    read txn ──► TreeIndex: selects keys and revisions ──► backend: returns their bytes

Terms
    A *revision* is (main, sub). `main` numbers the write transactions that changed
    something, starting at 2; `sub` numbers the changes within one. A *generation* is
    the history of a key from its creation to its deletion, the *tombstone*.
    *Compaction* at revision C removes every revision that is invisible to reads at C or
    later. The older revisions that it must retain form the *keep* set.

Invariants
    - Revisions only increase, including across restarts and compactions.
    - A read at revision R sees exactly the changes with main <= R.
    - R is readable if compact_revision <= R <= current_revision.
    - Every revision in the index is in the backend. The reverse also holds while no
      compaction is running.
    - The backend stores key-value pairs in the client wire format, so responses need no
      decoding or encoding.

Long operations
    Methods named `*_steps` can be interrupted (see `miniet.common.steps`). A read keeps
    its revision with a `PinnedTxn`, which postpones later compactions. A write
    transaction may stay open across steps; its changes are invisible until `end`
    publishes their revision. Compaction advances on each call of
    `Store.step_compaction`.

Memory
    A 16-byte key takes about 264 bytes: the key, a `KeyIndex`, its packed revisions,
    and slots in a dict and a sorted list. Each further revision takes 17 bytes, or 18
    from the 31st on. A deleted key stays in memory until its tombstone is compacted;
    each closed generation takes about 130 bytes.
    The two `KeyLog`s take up to 8 bytes per key, and 2 MiB at most. During a compaction
    or hash, the keep set takes about 100 bytes per key.

The package uses no I/O, threads or clock. It reaches the backend and the lessor through
the protocols in `ports`. Where etcd releases differ, it follows the given `Release`:
for example, 3.6 and later retain a tombstone at the compaction revision.

Differences from etcd
    There are no locks and no transaction buffers. Filters, limits and sorting use the
    index before the backend is read, unless the store `loads_like_etcd`. Ranges are
    counted, and the revisions of a key are searched, by bisection. Index compaction
    frees memory immediately, whereas Go slices keep their capacity.
"""

from miniet.mvcc.errors import CompactedError, FutureRevisionError
from miniet.mvcc.hash import KvHash
from miniet.mvcc.key_index import KeyIndex
from miniet.mvcc.kv import Event, EventType, KeyValue
from miniet.mvcc.range_query import RangeQuery, RangeResult, SortOrder, SortTarget
from miniet.mvcc.store import Store, StoreStatistics
from miniet.mvcc.tree_index import TreeIndex
from miniet.mvcc.txn import ReadTxn, WriteTxn

__all__ = [
    "CompactedError",
    "Event",
    "EventType",
    "FutureRevisionError",
    "KeyIndex",
    "KeyValue",
    "KvHash",
    "RangeQuery",
    "RangeResult",
    "ReadTxn",
    "SortOrder",
    "SortTarget",
    "Store",
    "StoreStatistics",
    "TreeIndex",
    "WriteTxn",
]
