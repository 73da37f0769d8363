"""`Collected`: the changes of one step, grouped by the key or range that is watched."""

from collections.abc import Collection
from typing import Final

from miniet.mvcc import Event
from miniet.watch.event_batch import EventBatch, WatchEvent
from miniet.watch.watcher import Watcher
from miniet.watch.watcher_group import Place, watchers_in

_BYTES_MAX: Final = 64 * 1024
"""No more changes are collected after this size, so merged responses stay small."""


class Run:
    """The collected changes of one watched key or range; one revision each.

    changes: each event, with a batch that holds only this event.
    """

    __slots__ = ("_merged", "changes", "watchers")

    def __init__(self, watchers: Collection[Watcher]) -> None:
        self.watchers = watchers
        self.changes: list[tuple[Event, EventBatch]] = []
        self._merged: dict[tuple[int, bool, bool], EventBatch] = {}

    def merged_for(self, watcher: Watcher) -> EventBatch:
        """Return all events that a watcher wants; equal watchers share the batch."""
        start = max(watcher.min_revision, self.changes[0][0].mod_revision)
        options = (start, watcher.no_put, watcher.no_delete)
        batch = self._merged.get(options)
        if batch is None:
            batch = self._merged[options] = EventBatch()
            for event, single in self.changes:
                if watcher.wants(event):
                    batch.add(single.events[0])
        return batch


class Collected:
    """Revisions with a single change that the synced watchers have not yet received.

    The synced watchers must not change between `add` and `take`.

    is_full: whether to `take` the changes before adding another one.
    """

    __slots__ = ("_byte_count", "_revision_count", "_revisions_max", "_runs", "is_full")

    def __init__(self, revisions_max: int) -> None:
        self._revisions_max = revisions_max
        self._revision_count = self._byte_count = 0
        self._runs: dict[int, Run] = {}  # by the identity of the place
        self.is_full = False

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to take."""
        return not self._runs

    def add(self, event: Event, places: list[Place]) -> int:
        """Add an event for the watchers in `places`; see `WatcherGroup.places_of`.

        Returns:
            The number of watchers for which it is the first collected event.
        """
        single = EventBatch()
        single.add(WatchEvent(event))
        self._revision_count += 1
        self._byte_count += single.byte_count
        self.is_full = (
            self._byte_count >= _BYTES_MAX
            or self._revision_count >= self._revisions_max
        )
        new_count = 0
        for place in places:
            run = self._runs.get(id(place))
            if run is None:
                run = self._runs[id(place)] = Run(watchers_in(place))
                new_count += len(run.watchers)
            run.changes.append((event, single))
        return new_count

    def take(self) -> list[Run]:
        """Remove and return the runs, in the order of their first changes."""
        runs = list(self._runs.values())
        self._runs.clear()
        self._revision_count = self._byte_count = 0
        self.is_full = False
        return runs
