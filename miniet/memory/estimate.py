"""Estimate miniet's Python memory from its counts, for what tracemalloc did not see.

tracemalloc ignores the release of a block that was allocated before tracing began.
A compaction replaces such blocks of the index with smaller ones. tracemalloc sees only
the new blocks, so without an estimate the index would seem to grow.

The sizes are those of 64-bit CPython. `tests/integration/memory/test_estimates.py`
compares them with tracemalloc.
"""

from collections.abc import Mapping

from miniet.memory.components import Component
from miniet.memory.counts import Counts

_REVISION_BYTES = 17
_ITEM_BYTES_MAX = 400
"""Upper bound on the size of an entry, key, lease or event, excluding its payload."""

# Bytes per item, by field of `Counts`. Slots in hash tables are mostly left out,
# because the tables do not shrink when items are removed.
_ITEM_BYTES: Mapping[Component, Mapping[str, int]] = {
    Component.RAFT: {
        "raft_entry_count": 137,
        "raft_payload_bytes": 1,
        "raft_unstable_count": 137,
        "raft_unstable_payload_bytes": 1,
    },
    Component.MVCC: {
        # A key with one generation takes 175 bytes, and each closed generation 140.
        "index_key_count": 175 - 140,
        "index_generation_count": 140,
        "index_key_bytes": 1,
        "index_revision_count": _REVISION_BYTES,
        "compaction_keep_count": 100,
    },
    Component.LEASE: {
        "lease_count": 90,
        "lease_heap_element_count": 60,
        "keyed_lease_count": 216,
        "attached_key_count": 55,
        "attached_key_bytes": 1,
    },
    Component.WATCH: {
        "stream_count": 500,
        "watcher_count": 215,
        "range_watcher_count": 120,
        "watcher_key_bytes": 1,
        "held_event_count": 340,
        "held_event_bytes": 1,
    },
    Component.WAL: {"wal_pending_bytes": 1},
    Component.SERVER: {
        "connection_count": 5000,
        "stream_count": 3000,
        "response_in_flight_bytes": 1,
    },
}

# Relative error of the item sizes; 0.2 for other components. Payload sizes are exact.
# An item's share of a hash table varies, and leases are in several tables.
_ERROR_SHARES = {Component.RAFT: 0.05, Component.LEASE: 1.0}
_ITEM_ERRORS = [
    (component, name, round(size * _ERROR_SHARES.get(component, 0.2)))
    for component, items in _ITEM_BYTES.items()
    for name, size in items.items()
    if size > 1
]

_EMPTY = dict.fromkeys(Component, 0)

# For each component, a field of `Counts` that rises when the component drops items,
# even if it gains more than it drops.
_REMOVAL_MARKS = {
    Component.RAFT: "raft_first_index",
    Component.MVCC: "compact_revision",
}
# Bytes per item for its slots in hash tables and sorted lists, which `estimated_bytes`
# leaves out.
_KEY_SLOT_BYTES = 60
_LEASE_SLOT_BYTES = 130
_ATTACHED_KEY_SLOT_BYTES = 35
_FURTHER_KEY_SLOT_BYTES = 65  # per key after the first, in a lease's set of keys


def estimated_bytes(counts: Counts) -> dict[Component, int]:
    """Return the Python memory of the items that each component holds."""
    sizes = _EMPTY.copy()
    for component, items in _ITEM_BYTES.items():
        for name, size in items.items():
            sizes[component] += size * getattr(counts, name)
    return sizes


def whole_bytes(counts: Counts) -> dict[Component, int]:
    """Return `estimated_bytes` plus the items' slots in hash tables and lists."""
    sizes = estimated_bytes(counts)
    sizes[Component.MVCC] += _KEY_SLOT_BYTES * counts.index_key_count
    further_count = counts.attached_key_count - counts.keyed_lease_count
    sizes[Component.LEASE] += (
        _LEASE_SLOT_BYTES * counts.lease_count
        + _ATTACHED_KEY_SLOT_BYTES * counts.attached_key_count
        + _FURTHER_KEY_SLOT_BYTES * further_count
    )
    return sizes


def error_bytes_max(before: Counts, after: Counts) -> dict[Component, int]:
    """Return, per component, how far the estimated growth can be off, in bytes.

    The estimated growth is the change in `estimated_bytes` from `before` to `after`.
    """
    errors = _EMPTY.copy()
    for component, name, size in _ITEM_ERRORS:
        errors[component] += size * abs(getattr(after, name) - getattr(before, name))
    return errors


def allocated_bytes_max(component: Component, before: Counts, after: Counts) -> int:
    """Return an upper bound on the bytes that requests added to `component`.

    The bound covers memory that was allocated between the two counts and is still held,
    including items that replace dropped ones. Growth above it is a leak.
    """
    added: int = sum(
        size * max(getattr(after, name) - getattr(before, name), 0)
        for name, size in _ITEM_BYTES.get(component, {}).items()
    )
    entries = max(after.raft_last_index - before.raft_last_index, 0)
    puts = max(after.put_total - before.put_total, 0)
    put_bytes = max(after.put_bytes_total - before.put_bytes_total, 0)
    key_bytes = after.index_key_bytes // max(after.index_key_count, 1)
    match component:
        case Component.RAFT:
            return added + _ITEM_BYTES_MAX * (entries + puts) + put_bytes
        case Component.MVCC:
            # Each put, delete or compaction of a key may reallocate the byte string
            # that holds the key's revisions.
            deletes = max(before.key_count + puts - after.key_count, 0)
            written = before.index_revision_count + puts + deletes
            changes = puts + deletes + max(written - after.index_revision_count, 0)
            packed_bytes = _REVISION_BYTES * after.index_revision_count
            return added + changes * (_ITEM_BYTES_MAX + key_bytes) + packed_bytes
        case Component.LEASE:
            return (
                added + _ITEM_BYTES_MAX * entries + puts * (_ITEM_BYTES_MAX + key_bytes)
            )
        case Component.WATCH:
            events = min(puts + entries, after.held_event_count)
            return (
                added
                + _ITEM_BYTES_MAX * events
                + min(put_bytes, after.held_event_bytes)
            )
    return added


def has_dropped_items(component: Component, before: Counts, after: Counts) -> bool:
    """Return whether the counts prove that a component has removed items."""
    mark = _REMOVAL_MARKS.get(component)
    if mark and getattr(after, mark) > getattr(before, mark):
        return True
    return any(
        getattr(after, name) < getattr(before, name)
        for name in _ITEM_BYTES.get(component, ())
    )


def has_replaced_items(component: Component, before: Counts, after: Counts) -> bool:
    """Return whether the counts prove that a component has reallocated existing items.

    This happens in the index: deleting a key replaces the byte string that holds its
    revisions with a longer copy.
    """
    return (
        component is Component.MVCC
        and after.index_generation_count - after.index_key_count
        > before.index_generation_count - before.index_key_count
    )
