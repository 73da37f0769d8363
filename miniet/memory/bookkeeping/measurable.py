"""Decides whether tracemalloc's totals by package are the sizes of one member."""

from collections.abc import Iterator
from sys import getsizeof
from tracemalloc import get_object_traceback

from miniet.common.units import KIB
from miniet.lease import Lessor
from miniet.memory.bookkeeping import member_count
from miniet.memory.bookkeeping.unread_events import unread_batches
from miniet.mvcc import Store
from miniet.raft import MemoryStorage
from miniet.watch import WatchableStore

_UNTRACED_BYTES_MAX = 4 * KIB
"""Allows for the entries that a server writes at startup, and a few small requests."""


def why_unmeasurable(
    log: MemoryStorage, store: Store, lessor: Lessor, watchers: WatchableStore
) -> str:
    """Return why tracemalloc cannot measure these structures, or "" if it can.

    The text completes the sentence "The heap is estimated from counts, because".
    """
    if member_count() > 1:
        return (
            "another node or server is alive in this process. "
            "A variable or a notebook's output keeps even a closed node alive."
        )
    if get_object_traceback(MemoryStorage) is not None:
        return (
            "tracemalloc also counts miniet's code, which was imported while it was "
            "on. To measure the heap, start it once the node or server is running."
        )
    untraced_bytes = sum(
        size_bytes
        for item, size_bytes in _items(log, store, lessor, watchers)
        if get_object_traceback(item) is None
    )
    if untraced_bytes > _UNTRACED_BYTES_MAX:
        return (
            "tracemalloc has not seen what was stored before it started. "
            "To measure the heap, start it before the first write."
        )
    return ""


def _items(
    log: MemoryStorage, store: Store, lessor: Lessor, watchers: WatchableStore
) -> Iterator[tuple[object, int]]:
    """Yield each item that the structures hold, with the least memory that it takes."""
    for entry in log:
        yield entry, getsizeof(entry) + len(entry.data)
    for key in store.index:
        # After Ctrl-C in a compaction, a listed key may have lost its keyIndex.
        if (key_index := store.index.entry(key)) is not None:
            yield key_index, getsizeof(key_index) + len(key)
    for item in (*lessor.values(), *watchers):
        yield item, getsizeof(item)
    for batches in unread_batches(watchers):
        for batch in batches:
            yield batch, batch.byte_count
