"""Predict the live heap of each component: Go's heap right after a collection.

There is one function per component. It takes counts and the `History` of earlier
counts, and returns a `Band`. The formulas follow etcd's data structures with the sizes
of Go; fitted constants are in `calibration.py`.
"""

from collections.abc import Mapping
from dataclasses import replace

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.etcd_sizes import (
    GENERATION_BYTES,
    KEY_INDEX_BYTES,
    PAIR_BYTES,
    REVISION_BYTES,
)
from miniet.memory.go_sizes import (
    PAGE_BYTES,
    channel_bytes,
    grown_capacity,
    map_bytes,
    mean_capacity,
    size_class,
)
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.history import History
from miniet.memory.predict.prediction import Band
from miniet.memory.predict.profiles import Profile

SLOT_BYTES = 48
"""Size of one slot in the backend's buffers: two slice headers, for key and value."""
BUFFER_SLOTS_MIN = 512
BUCKET_COUNT = 2
"""Number of buffered backend buckets: `key` and `meta`. Each has a read buffer and a
write buffer."""
BACKEND_KEY_BYTES = 18
"""Capacity of the byte slice that holds an encoded revision."""
LEASE_BYTES = 112 + 48 + 96
"""Size of a `Lease`, its map of items and its channel."""


def live_heap(
    counts: Counts, profile: Profile, history: History, *, peer_count: int = 0
) -> dict[str, Band]:
    """Predict the live heap of every component, in the order of `GoComponent`.

    Args:
        peer_count: number of other members in the cluster.
    """
    connections = _connections(counts, profile)
    if peer_count:
        connections += _peers(counts, profile, peer_count)
    return {
        GoComponent.RAFT: raft_log(counts, profile, history),
        GoComponent.MVCC: key_index(counts, profile, history),
        GoComponent.BACKEND: backend(counts, profile, history),
        GoComponent.LEASE: leases(counts, profile),
        GoComponent.WATCH: watchers(counts, profile),
        GoComponent.CONNECTIONS: connections,
        GoComponent.REQUESTS: requests(counts, profile),
        GoComponent.WAL: exactly(fitted.WAL_BYTES),
        GoComponent.FIXED: around(fitted.FIXED_BYTES, 0.04) + _closed(counts, history),
    }


def empty_heap(profile: Profile, peer_count: int) -> int:
    """Predict the live heap plus stacks of a member with no data and one client."""
    counts = Counts(connection_count=1)
    parts = live_heap(counts, profile, History(profile), peer_count=peer_count)
    return sum(band.likely for band in parts.values()) + fitted.STACK_BYTES


def raft_log(counts: Counts, profile: Profile, history: History) -> Band:
    """Predict the raft log: the data of its entries, and the array that holds them.

    Without `Counts.raft_data_bytes`, the likely value assumes that all entries have the
    mean size. The high value allows for mixed sizes, which Go rounds up to its size
    classes. That adds at most a seventh of the payload, and less than a page per entry.
    """
    count, payload = counts.raft_entry_count, counts.raft_payload_bytes
    if counts.raft_data_bytes:
        data = exactly(counts.raft_data_bytes)
    elif count:
        likely = max(payload, count * size_class(payload / count, profile.go))
        mixed = round(min(1.15 * payload, payload + PAGE_BYTES * count))
        data = Band(payload, likely, max(likely, mixed))
    else:
        return exactly(0)
    slot, entry = profile.release.entry_slot_bytes, profile.release.entry_object_bytes
    used = (count + 1) * slot + count * entry
    array = max(used, history.log_slots * slot + count * entry)
    others = counts.raft_reloaded_count * (slot + entry)
    others += counts.raft_unstable_payload_bytes
    return data + Band(used, array, round(1.15 * array)) + exactly(others)


def key_index(counts: Counts, profile: Profile, history: History) -> Band:
    """Predict the treeIndex: keys, keyIndexes, their arrays, and the B-tree."""
    keys = counts.index_key_count
    if not keys:
        return exactly(0)
    each = size_class(counts.index_key_bytes / keys, profile.go) + KEY_INDEX_BYTES
    tree = keys * profile.release.tree_item_bytes
    fixed = Band(*(round(keys * each + tree * share) for share in fitted.TREE_SHARE))
    if counts.index_array_bytes:
        return fixed + exactly(counts.index_array_bytes)
    return fixed + _average_arrays(counts, profile, history)


def _average_arrays(counts: Counts, profile: Profile, history: History) -> Band:
    """Predict the arrays of keys that all have the same history; see `KeyArray`."""
    keys = counts.index_key_count
    mean_count = counts.index_generation_count / keys
    slots = keys * mean_capacity(mean_count, GENERATION_BYTES, profile.go)
    arrays = REVISION_BYTES * history.array_count * history.array_slots
    used = REVISION_BYTES * counts.index_revision_count
    revisions = Band(round(min(arrays, used)), round(arrays), round(1.1 * arrays))
    return exactly(GENERATION_BYTES * slots) + revisions


def structure_bytes(component: GoComponent, counts: Counts, profile: Profile) -> Band:
    """Predict the raft log or the keyIndex from one set of counts."""
    history = History(profile)
    history.see(counts, is_restarted=False, rested_s=0)
    predict = {GoComponent.RAFT: raft_log, GoComponent.MVCC: key_index}[component]
    return predict(counts, profile, history)


def bounded_bytes(
    component: GoComponent,
    counts: Counts,
    bounds: Mapping[str, tuple[int, int]],
    profile: Profile,
) -> Band:
    """Predict like `structure_bytes`, where some counts have only (least, most)."""
    least = replace(counts, **{name: each[0] for name, each in bounds.items()})
    most = replace(counts, **{name: each[1] for name, each in bounds.items()})
    low = structure_bytes(component, least, profile).low
    high = max(low, structure_bytes(component, most, profile).high)
    likely = structure_bytes(component, counts, profile).likely
    return Band(low, min(max(likely, low), high), high)


def backend(counts: Counts, profile: Profile, history: History) -> Band:
    """Predict the backend: buffer slots, stale key-value pairs, bbolt's free list.

    A commit empties the buffers only by resetting a counter. So the keys and values of
    the largest batch stay live until new ones overwrite them (`History.stale_count`).
    """
    go = profile.go
    slots = BUFFER_SLOTS_MIN * (2 * BUCKET_COUNT - 1) + buffer_slots(
        history.buffer_count
    )
    stale = 0.0
    if history.stale_count:
        pair = history.stale_bytes / history.stale_count + PAIR_BYTES
        stale = history.stale_count * (
            size_class(pair, go) + size_class(BACKEND_KEY_BYTES, go)
        )
    free_bytes = counts.backend_size_bytes - counts.backend_in_use_bytes
    free = max(0, free_bytes) / 4096 * fitted.FREE_PAGE_BYTES
    least = slots * SLOT_BYTES + 0.7 * free
    return Band(
        round(least + (0 if history.is_stale_gone else 0.5 * stale)),
        round(slots * SLOT_BYTES + (0 if history.is_stale_gone else stale) + free),
        round(slots * SLOT_BYTES + 2 * stale + 1.4 * free),
    )


def buffer_slots(pair_count: int) -> int:
    """Return the slots of a bucket's buffer that has held `pair_count` items."""
    slots = BUFFER_SLOTS_MIN
    while slots < pair_count:
        slots = slots * 3 // 2
    return slots


def leases(counts: Counts, profile: Profile) -> Band:
    """Predict leases, the expiry heap, attached keys, and maps that never shrink."""
    go = profile.go
    element = size_class(profile.release.lease_element_bytes, go)
    queued = counts.lease_heap_element_count
    heap = queued * element + 8 * grown_capacity(0, queued, 8, go)
    by_id = map_bytes(max(counts.lease_count_max, counts.lease_count), 8, 8, go)
    total = counts.lease_count * LEASE_BYTES + heap + 2 * by_id
    keys = counts.attached_key_count
    by_key = max(counts.attached_key_count_max, keys)
    if by_key:
        total += map_bytes(by_key, 16, 8, go)
    if keys:
        each = keys / max(1, counts.keyed_lease_count)
        items = map_bytes(each, 16, 0, go) - map_bytes(0, 16, 0, go)
        total += counts.keyed_lease_count * items
        total += keys * size_class(counts.attached_key_bytes / keys, go)
    return around(total, 0.1)


def watchers(counts: Counts, profile: Profile) -> Band:
    """Predict watch streams with their channels, watchers, and unsent events.

    Some releases (`Release.shares_history`) keep in memory all the history that they
    have read for slow watchers. That behavior is known from etcd's source and an
    operator's report; it was not measured.
    """
    go = profile.go
    channel = channel_bytes(profile.release.watch_channel_slots, 48, go)
    streams = counts.stream_count * (fitted.STREAM_BYTES + channel)
    on_keys = counts.watcher_count - counts.range_watcher_count
    distinct = on_keys
    if counts.watched_key_count:
        distinct = min(on_keys, counts.watched_key_count + counts.slow_watcher_count)
    entry = fitted.SWISS_MAP_ENTRY_BYTES * go.has_swiss_maps
    held = (
        on_keys * (fitted.KEY_WATCHER_BYTES + entry)
        + distinct * (fitted.WATCHED_KEY_BYTES + entry)
        + counts.range_watcher_count * (fitted.RANGE_WATCHER_BYTES + 2 * entry)
        + counts.watcher_count * profile.release.watcher_span_bytes
    )
    events = counts.pending_event_count * profile.release.event_bytes
    if counts.held_event_count:
        payload = counts.held_event_bytes / counts.held_event_count
        each = profile.release.key_value_bytes + size_class(payload, go)
        is_shared = counts.pending_event_count > counts.held_event_count
        copies = fitted.EVENT_COPIES if is_shared and is_catching_up(counts) else 1.0
        events += round(copies * counts.held_event_count * each)
    if profile.release.shares_history and is_catching_up(counts):
        events = max(events, counts.backend_in_use_bytes)
    return around(streams + held, 0.1) + around(events, 0.3)


def requests(counts: Counts, profile: Profile) -> Band:
    """Predict unsent range responses, and watch responses encoded in advance.

    While a range response is being built, its decoded values exist too, which doubles
    its size.
    """
    ranges = counts.response_in_flight_bytes
    blocked = min(
        counts.stream_count,
        -(-counts.pending_response_count // profile.release.watch_channel_slots),
    )
    ahead = 0.0
    if blocked:
        per_response = counts.pending_event_count / counts.pending_response_count
        size = counts.held_event_bytes / max(1, counts.held_event_count)
        ahead = blocked * max(
            fitted.SEND_QUOTA_BYTES, fitted.BLOCKED_RESPONSES * per_response * size
        )
    return Band(ranges, ranges, 2 * ranges) + around(ahead, 0.3)


def is_catching_up(counts: Counts) -> bool:
    """Return whether watchers are catching up on history.

    They are assumed to be if their unsent responses average more than two events.
    """
    return counts.pending_event_count > 2 * counts.pending_response_count


def exactly(value: float) -> Band:
    """Return a band whose low, likely and high values are all `value`."""
    return Band(round(value), round(value), round(value))


def around(value: float, share: float) -> Band:
    """Return a band around `value`, with a relative error of `share` either way."""
    return Band(round(value * (1 - share)), round(value), round(value * (1 + share)))


def _closed(counts: Counts, history: History) -> Band:
    """Predict the memory retained by closed connections, streams and watchers."""
    channels = counts.connection_count + counts.stream_count
    closed = history.channel_count_max - channels
    canceled = history.watcher_count_max - counts.watcher_count
    total = closed * fitted.CLOSED_BYTES + canceled * fitted.CANCELED_WATCHER_BYTES
    return around(total, 0.3)


def _connections(counts: Counts, profile: Profile) -> Band:
    is_new = profile.release.returns_write_buffers
    total = counts.connection_count * fitted.CONNECTION_BYTES[is_new]
    total += counts.stream_count * fitted.HTTP_STREAM_BYTES[is_new]
    return around(total, 0.05)


def _peers(counts: Counts, profile: Profile, peer_count: int) -> Band:
    """Predict each peer's message channels, and buffers as large as the mean entry."""
    entry = counts.raft_payload_bytes / max(1, counts.raft_entry_count)
    buffers = 4 * size_class(entry, profile.go)
    return around(
        peer_count * (fitted.PEER_BYTES * profile.release.entry_slot_bytes / 72), 0.5
    ) + (around(peer_count * buffers, 0.9))
