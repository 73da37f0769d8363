"""Describes the watchers of a running member, and their unsent events."""

from collections.abc import Iterator
from itertools import chain, islice

from miniet.common.keys import key_text, prefix_range
from miniet.common.steps import Steps, drain, step_items
from miniet.memory.inspection import model
from miniet.memory.inspection.holders import Amount
from miniet.memory.inspection.selection import Selection
from miniet.releases import WATCH_BATCH_REVISIONS
from miniet.watch import WatchableStore
from miniet.watch.event_batch import EventBatch, WatchEvent
from miniet.watch.outbox import Outbox
from miniet.watch.watcher import Watcher, WatcherState

_STATES = {
    WatcherState.VICTIM: model.WatcherState.VICTIM,
    WatcherState.UNSYNCED: model.WatcherState.UNSYNCED,
    WatcherState.SYNCED: model.WatcherState.SYNCED,
}
"""The watcher states to list, in the order in which they are listed."""


class WatcherScan:
    """Finds the watchers of the selected keys."""

    def __init__(self, watch: WatchableStore, selection: Selection) -> None:
        self._watch = watch
        self._selection = selection
        self._found: dict[WatcherState, list[Watcher]] = {each: [] for each in _STATES}
        self._watcher_count = 0

    def count_steps(self, events: Amount) -> Steps[None]:
        """Find the watchers of the selected keys, and add unsent events to `events`.

        This visits all watchers, so call it only when inspecting one key or prefix.
        """
        batches: set[EventBatch] = set()
        for stream in self._watch.streams():
            batches.update(batch for _, batch in _queued(stream.outbox))
            yield 1 + len(stream.outbox) // 4
            for watchers in drain(list(stream.watchers())):
                for watcher in watchers:
                    self._add(watcher)
                    if batch := self._victim_batch(watcher):
                        batches.add(batch)
                yield len(watchers)
        seen: set[WatchEvent] = set()
        waiting = chain.from_iterable(batch.events for batch in batches)
        while part := list(islice(waiting, step_items())):
            for event in part:
                if event not in seen and self._selection.has(event.key):
                    seen.add(event)
                    events.add(len(event.encoded))
            yield len(part)

    def backlog_steps(self, backlog: Amount) -> Steps[None]:
        """Add to `backlog` the extra events that etcd would hold for victims.

        For a watcher that is catching up, miniet ends a response after a few MiB, and
        etcd only after 1,000 revisions. The estimate assumes that the events that
        miniet has not read yet resemble those that it has read.
        """
        # Watchers that caught up together share their batches, so count each batch
        # once.
        seen: set[EventBatch] = set()
        for outbox, kept in list(self._watch.places.victims.items()):
            queued = [each for each in _queued(outbox) if each[1].history_end]
            yield 1 + len(outbox) // 4
            for watcher, batch in list(kept.items()):
                if batch.history_end and batch not in seen:
                    seen.add(batch)
                    own = [each for owner, each in queued if owner == watcher.watch_id]
                    _add_unread(backlog, [*own, batch], watcher.min_revision)
                yield 1 + len(queued) // 4

    def _add(self, watcher: Watcher) -> None:
        found = self._found.get(watcher.state)
        if found is None or not self._selection.overlaps(
            watcher.key, watcher.range_end
        ):
            return
        self._watcher_count += 1
        if len(found) < self._selection.limit:
            found.append(watcher)

    def _victim_batch(self, watcher: Watcher) -> EventBatch | None:
        return self._watch.places.victims.get(watcher.outbox, {}).get(watcher)

    def describe(self, size: model.Size) -> model.Watchers:
        """Describe the watchable store."""
        counts, watchers = self._watch.statistics(), self._first_watchers()
        is_all = self._selection.key is None
        selected_count = counts.watcher_count if is_all else self._watcher_count
        return model.Watchers(
            size=size,
            stream_count=counts.stream_count,
            synced_count=counts.synced_count,
            unsynced_count=counts.unsynced_count,
            victim_count=counts.victim_count,
            compacted_count=counts.compacted_count,
            event_count=counts.held_event_count,
            event_bytes=counts.held_event_bytes,
            watchers=watchers,
            omitted_count=selected_count - len(watchers),
        )

    def _first_watchers(self) -> tuple[model.Watcher, ...]:
        places = self._watch.places
        found: Iterator[Watcher] = chain(*self._found.values())
        if self._selection.key is None:
            victims = chain.from_iterable(places.victims.values())
            found = chain(victims, places.all_unsynced(), places.synced)
        streams = {each.outbox: n for n, each in enumerate(self._watch.streams(), 1)}
        return tuple(
            self._watcher(watcher, streams[watcher.outbox])
            for watcher in islice(found, self._selection.limit)
            if watcher.state in _STATES  # it may have been canceled since the scan
        )

    def _watcher(self, watcher: Watcher, stream: int) -> model.Watcher:
        outbox, kept = watcher.outbox, self._victim_batch(watcher)
        batches = [
            (batch, False)
            for owner, batch in _queued(outbox)
            if owner == watcher.watch_id
        ]
        batches += [(kept, True)] if kept else []
        newest = (
            model.Event(
                revision=event.mod_revision,
                key=key_text(event.key),
                size_bytes=len(event.encoded),
                is_in_victim_batch=is_kept,
            )
            for batch, is_kept in reversed(batches)
            for event in reversed(batch.events)
        )
        key, range_end = watcher.key, watcher.range_end
        if (key, range_end) == prefix_range(b""):
            key = b""
        is_prefix = range_end == prefix_range(key)[1]
        next_revision = watcher.min_revision
        if watcher.state is WatcherState.SYNCED:
            next_revision = max(next_revision, self._watch.current_revision + 1)
        return model.Watcher(
            stream=stream,
            id=watcher.watch_id,
            key=key_text(key),
            range_end="" if is_prefix else key_text(range_end),
            is_prefix=is_prefix,
            state=_STATES[watcher.state],
            next_revision=next_revision,
            queued_count=outbox.response_count,
            queue_limit=outbox.response_count + outbox.room_count,
            event_count=sum(len(batch) for batch, _ in batches),
            event_bytes=sum(batch.byte_count for batch, _ in batches),
            victim_event_count=len(kept or ()),
            events=tuple(islice(newest, self._selection.nested_limit))[::-1],
        )


def _add_unread(backlog: Amount, read: list[EventBatch], next_revision: int) -> None:
    """Add to `backlog` the events that etcd would have read, but miniet has not.

    Their number and size are extrapolated from `read`, the batches that miniet has
    read.
    """
    # A very large batch is emptied when it is sent. An empty batch gives nothing to
    # extrapolate from, so add no estimate.
    if not all(read):
        return
    revisions = sum(batch.revision_count for batch in read)
    unread = max(0, read[-1].history_end + 1 - next_revision)
    share = min(
        unread / (next_revision - read[0].events[0].mod_revision),
        WATCH_BATCH_REVISIONS * len(read) / revisions - 1,
    )
    backlog.count += round(share * sum(map(len, read)))
    backlog.size_bytes += round(share * sum(batch.byte_count for batch in read))


def _queued(outbox: Outbox) -> Iterator[tuple[int, EventBatch]]:
    """Yield each queued batch of events with the ID of its watcher."""
    for each in outbox:
        if isinstance(each, tuple):
            yield each[0], each[2]
