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
from tests.support.invariants.messages import check_count, difference


@check_invariants.register
def _check_event_batch(batch: EventBatch) -> None:
    revisions = [event.mod_revision for event in batch.events]
    if revisions != sorted(revisions):
        raise InvariantError(f"{batch!r} has its revisions out of order: {revisions}")
    check_count("revisions", batch.revision_count, len(set(revisions)), batch)
    byte_count = sum(len(event.encoded) for event in batch.events)
    check_count("event bytes", batch.byte_count, byte_count, batch)
    if batch.more_revision and batch.more_revision <= revisions[-1]:
        raise InvariantError(
            f"{batch!r} continues at revision {batch.more_revision}, but already has "
            f"revision {revisions[-1]}"
        )


@check_invariants.register
def _check_interval_tree(tree: IntervalTree) -> None:
    """Verify the order, the priority and the cached maximum range end of each node."""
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
            f"{known!r} instead of {node.end_max!r}"
        )


@check_invariants.register
def _check_outbox(outbox: Outbox) -> None:
    for queued in outbox._queue:
        if isinstance(queued, tuple):
            check_invariants(queued[2])
    counted = outbox.response_count + len(outbox._controls)
    check_count("queued responses", counted, len(outbox._queue), outbox)
    if outbox.room_count < 0:
        raise InvariantError(
            f"{outbox!r} is {-outbox.room_count} responses over its limit"
        )
    if outbox._progress_requested and not outbox.behind_count:
        raise InvariantError(
            f"a progress request is still pending in {outbox!r}, although all "
            "watchers are synced"
        )


@check_invariants.register
def _check_tick_schedule(ticks: TickSchedule) -> None:
    expected = {due: stream for stream, due in ticks._due_of.items()}
    if expected != ticks._streams:
        raise InvariantError(
            "compared with the streams' due times, the progress schedule "
            + difference(ticks._streams.items(), expected.items())
        )


def check_undelivered(
    undelivered,
    *,
    control_count: int,
    response_count: int,
    pending: list[EventBatch],
    kept: list[EventBatch],
) -> None:
    """Verify the counters of undelivered responses and events.

    Args:
        pending: the batches queued in outboxes, once per response that holds them.
        kept: the batches held for victim watchers, once per watcher.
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
    for batch, count in holders.items():
        check_count("responses that hold the batch", batch.holder_count, count, batch)
    references = sum(event.holder_count for event in held)
    check_count("references from batches to watch events", references, len(events))


@check_invariants.register
def _check_watch_stream(stream: WatchStream) -> None:
    check_invariants(stream._outbox)
    watchers = list(stream.watchers())
    behind_count = sum(watcher.is_behind for watcher in watchers)
    check_count("lagging watchers", stream._outbox.behind_count, behind_count, stream)
    for watch_id, watcher in stream._watchers.items():
        if watcher.watch_id != watch_id or watcher.outbox is not stream._outbox:
            raise InvariantError(f"{watcher!r} does not belong to {stream!r}")


@check_invariants.register
def _check_watchable_store(store: WatchableStore) -> None:
    """Verify the watcher groups and counters against the streams and their queues."""
    watchers = [w for stream in store._ticks for w in stream.watchers()]
    for stream in store._ticks:
        check_invariants(stream)
    check_invariants(store._ticks)
    _check_places(store._places, watchers)
    compacted = sum(w.state is WatcherState.COMPACTED for w in watchers)
    check_count("compacted watchers", store._places.compacted_count, compacted)
    if store._told_revision > store.current_revision:
        raise InvariantError(
            f"watchers were notified of revision {store._told_revision}, which is "
            f"beyond the current revision, {store.current_revision}"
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
    check_count("watchers", group._size, sum(1 for _ in group), group)
    places = [(key, b"", place) for key, place in group._by_key.items()]
    places += [(key, end or _FROM_KEY, place) for key, end, place in group._by_range]
    for key, range_end, place in places:
        watchers = watchers_in(place)
        if not watchers:
            raise InvariantError(
                f"{group!r} still has the range {key, range_end}, without watchers"
            )
        for watcher in watchers:
            if (watcher.key, watcher.range_end) != (key, range_end):
                raise InvariantError(
                    f"{watcher!r} is indexed under {key, range_end}, but watches "
                    f"{watcher.key, watcher.range_end}"
                )


def _check_places(places, watchers: Iterable[Watcher]) -> None:
    """Verify the synced, unsynced and victim groups against all streams' `watchers`."""
    check_invariants(places.synced)
    live = [w for w in watchers if w.state is not WatcherState.COMPACTED]
    by_state = {
        WatcherState.SYNCED: list(places.synced),
        WatcherState.UNSYNCED: list(places.all_unsynced()),
        WatcherState.VICTIM: [w for kept in places.victims.values() for w in kept],
    }
    for state, found in by_state.items():
        expected = {w for w in live if w.state is state}
        if set(found) != expected:
            raise InvariantError(
                f"compared with the watchers in that state, the {state.value} group "
                + difference(found, expected)
            )
    if (grouped := sum(map(len, by_state.values()))) != len(live):
        raise InvariantError(
            f"the groups of {places!r} have {grouped} watchers, but the streams have "
            f"{len(live)}"
        )
    range_count = sum(1 for w in live if w.range_end)
    check_count("range watchers", places.range_watcher_count, range_count)
    key_bytes = sum(len(w.key) + len(w.range_end) for w in live)
    check_count("bytes of watched keys", places.key_bytes, key_bytes)
    unsynced_count = len(by_state[WatcherState.UNSYNCED])
    check_count("unsynced watchers", places.unsynced_count, unsynced_count)
    for outbox in (*places.parked, *places.victims):
        is_due = outbox in places.resumable and outbox not in places.parked
        if not is_due and (outbox.room_count or outbox.on_room is None):
            raise InvariantError(
                f"the watchers of {outbox!r} would wait forever: it has room for "
                f"{outbox.room_count} responses, and its callback is {outbox.on_room}"
            )
    _check_victims(places)


def _check_victims(places) -> None:
    victim_count = sum(len(kept) for kept in places.victims.values())
    check_count("victim watchers", places.victim_count, victim_count)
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
                    f"{watcher!r} would receive the events of {batch!r} twice: it "
                    f"resumes at revision {watcher.min_revision}, and the batch ends "
                    f"at {batch.events[-1].mod_revision}"
                )
