"""Invariants of the watchers and their queues."""

from collections import Counter
from collections.abc import Iterable
from itertools import pairwise

from miniet.errors import InvariantError
from miniet.watch.event_batch import EventBatch
from miniet.watch.interval_tree import IntervalTree, _in_order
from miniet.watch.outbox import Outbox
from miniet.watch.tick_schedule import TickSchedule
from miniet.watch.watch_stream import WatchStream
from miniet.watch.watchable_store import WatchableStore
from miniet.watch.watcher import Watcher, WatcherState
from miniet.watch.watcher_group import _FROM_KEY, WatcherGroup, watchers_in
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_event_batch(batch: EventBatch) -> None:
    revisions = [event.mod_revision for event in batch.events]
    if (
        revisions != sorted(revisions)
        or batch.revision_count != len(set(revisions))
        or batch.byte_count != sum(len(event.encoded) for event in batch.events)
        or (batch.more_revision and batch.more_revision <= revisions[-1])
    ):
        raise InvariantError(
            f"{batch!r} has wrong counters, or its revisions are out of order: "
            f"{revisions}"
        )


@check_invariants.register
def _check_interval_tree(tree: IntervalTree) -> None:
    """Verify the order, priorities and greatest ends of all nodes."""
    nodes = list(_in_order(tree._root))
    if len(nodes) != tree._size:
        raise InvariantError(
            f"the interval tree has {len(nodes)} ranges, but its counter is "
            f"{tree._size}"
        )
    for before, after in pairwise(nodes):
        if not before.sorts_before(after.begin, after.end):
            raise InvariantError(
                f"the interval tree is out of order: {before.begin!r} precedes "
                f"{after.begin!r}"
            )
    _check_subtree(tree._root)


def _check_subtree(node):
    if node is None:
        return
    for child in (node.left, node.right):
        _check_subtree(child)
        if child is not None and child.priority > node.priority:
            raise InvariantError(
                f"interval tree node {child.begin!r} has a higher priority than its "
                f"parent {node.begin!r}"
            )
    known = node.end_max
    node.renew_end_max()
    if node.end_max != known:
        raise InvariantError(
            f"interval tree node {node.begin!r} caches a wrong maximum range end: "
            f"{known!r}"
        )


@check_invariants.register
def _check_outbox(outbox: Outbox) -> None:
    for queued in outbox._queue:
        if isinstance(queued, tuple):
            check_invariants(queued[2])
    counted = outbox.response_count + len(outbox._controls)
    if outbox.room_count < 0 or counted != len(outbox._queue):
        raise InvariantError(
            f"the watch send queue {outbox!r} is over its limit or miscounts its "
            f"{len(outbox._queue)} entries"
        )
    if outbox._progress_requested and not outbox.behind_count:
        raise InvariantError(
            f"a progress request is still pending in {outbox!r}, although all "
            "watchers are synced"
        )


@check_invariants.register
def _check_tick_schedule(ticks: TickSchedule) -> None:
    if {due: stream for stream, due in ticks._due_of.items()} != ticks._streams:
        raise InvariantError(
            f"{ticks!r} does not match its {len(ticks._streams)} scheduled progress "
            "notifications"
        )


def check_undelivered(
    undelivered,
    *,
    control_count: int,
    response_count: int,
    pending: list[EventBatch],
    kept: list[EventBatch],
) -> None:
    """Verify the counts.

    Args:
        pending, kept: the batches in outboxes and with victims, each as often as it
            waits.
    """
    while undelivered.backlog:
        undelivered.step_backlog()
    holders = Counter((*pending, *kept))
    events = [event for batch in holders for event in batch.events]
    held = {id(event): event for event in events}.values()
    expected = {
        "control_count": control_count,
        "response_count": response_count,
        "pending_event_count": sum(len(batch) for batch in pending),
        "pending_event_bytes": sum(batch.byte_count for batch in pending),
        "victim_event_count": sum(len(batch) for batch in kept),
        "victim_event_bytes": sum(batch.byte_count for batch in kept),
        "held_event_count": len(held),
        "held_event_bytes": sum(len(event.encoded) for event in held),
    }
    for name, value in expected.items():
        if getattr(undelivered, name) != value:
            raise InvariantError(
                f"the watch counter {name} should be {value}, but is "
                f"{getattr(undelivered, name)}"
            )
    if any(batch.holder_count != count for batch, count in holders.items()):
        raise InvariantError(
            "an event batch's reference count does not match the responses that hold it"
        )
    if sum(event.holder_count for event in held) != len(events):
        raise InvariantError(
            "a watch event's reference count does not match the batches that hold it"
        )


@check_invariants.register
def _check_watch_stream(stream: WatchStream) -> None:
    check_invariants(stream._outbox)
    watchers = list(stream.watchers())
    behind_count = sum(watcher.is_behind for watcher in watchers)
    if behind_count != stream._outbox.behind_count:
        raise InvariantError(
            f"{stream!r} has {behind_count} lagging watchers, but its counter differs"
        )
    for watch_id, watcher in stream._watchers.items():
        if watcher.watch_id != watch_id or watcher.outbox is not stream._outbox:
            raise InvariantError(f"{watcher!r} does not belong to {stream!r}")


@check_invariants.register
def _check_watchable_store(store: WatchableStore) -> None:
    """Verify all places and counts against the streams and their queues."""
    watchers = [w for stream in store._ticks for w in stream.watchers()]
    for stream in store._ticks:
        check_invariants(stream)
    check_invariants(store._ticks)
    _check_places(store._places, watchers)
    compacted = sum(w.state is WatcherState.COMPACTED for w in watchers)
    if compacted != store._places.compacted_count:
        raise InvariantError(
            f"{compacted} watchers are in the compacted state, but the counter differs"
        )
    if store._told_revision > store.current_revision:
        raise InvariantError(
            f"watchers were notified of revision {store._told_revision}, which is "
            "beyond the current revision"
        )
    queued = [queued for stream in store._ticks for queued in stream.queued()]
    response_count = sum(stream.outbox.response_count for stream in store._ticks)
    check_undelivered(
        store._undelivered,
        control_count=len(queued) - response_count,
        response_count=response_count,
        pending=[each[2] for each in queued if isinstance(each, tuple)],
        kept=[b for kept in store._places.victims.values() for b in kept.values()],
    )


@check_invariants.register
def _check_watcher_group(group: WatcherGroup) -> None:
    check_invariants(group._by_range)
    if group._size != sum(1 for _ in group):
        raise InvariantError(
            f"the size counter of {group!r} does not match its watchers"
        )
    places = [(key, b"", place) for key, place in group._by_key.items()]
    places += [(key, end or _FROM_KEY, place) for key, end, place in group._by_range]
    for key, range_end, place in places:
        watchers = watchers_in(place)
        if not watchers:
            raise InvariantError(f"{group!r} has a key or range without watchers")
        if not all((w.key, w.range_end) == (key, range_end) for w in watchers):
            raise InvariantError(
                f"a watcher is indexed under key {key!r}, but watches another key "
                "or range"
            )


def _check_places(places, watchers: Iterable[Watcher]) -> None:
    """Verify places and counts against `watchers`, the watchers of all streams."""
    check_invariants(places.synced)
    live = [w for w in watchers if w.state is not WatcherState.COMPACTED]
    by_state = {
        WatcherState.SYNCED: list(places.synced),
        WatcherState.UNSYNCED: list(places.all_unsynced()),
        WatcherState.VICTIM: [w for kept in places.victims.values() for w in kept],
    }
    if sum(map(len, by_state.values())) != len(live):
        raise InvariantError(
            f"the groups of {places!r} do not add up to the {len(live)} live watchers"
        )
    for state, found in by_state.items():
        if set(found) != {w for w in live if w.state is state}:
            raise InvariantError(
                f"the {state.value} group ({len(found)} watchers) does not match "
                "the watchers in that state"
            )
    if places.range_watcher_count != sum(1 for w in live if w.range_end):
        raise InvariantError(
            f"the count of range watchers is wrong: {places.range_watcher_count}"
        )
    if places.key_bytes != sum(len(w.key) + len(w.range_end) for w in live):
        raise InvariantError(
            f"the total size of watched keys is wrong: {places.key_bytes} bytes"
        )
    if places.unsynced_count != len(by_state[WatcherState.UNSYNCED]):
        raise InvariantError(
            f"the count of unsynced watchers is wrong: {places.unsynced_count}"
        )
    for outbox in (*places.parked, *places.victims):
        is_due = outbox in places.resumable and outbox not in places.parked
        if not is_due and (outbox.room_count or outbox.on_room is None):
            raise InvariantError(f"the watchers of {outbox!r} would wait forever")
    _check_victims(places)


def _check_victims(places) -> None:
    if places.victim_count != sum(len(kept) for kept in places.victims.values()):
        raise InvariantError(
            f"the count of victim watchers is wrong: {places.victim_count}"
        )
    for outbox, kept in places.victims.items():
        for watcher, batch in kept.items():
            check_invariants(batch)
            if watcher.outbox is not outbox or not batch:
                raise InvariantError(
                    f"the victim {watcher!r} is on the wrong stream, or its "
                    f"{batch!r} is empty"
                )
            if watcher.min_revision <= batch.events[-1].mod_revision:
                raise InvariantError(
                    f"{watcher!r} would receive the events of {batch!r} twice"
                )
