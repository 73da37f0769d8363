"""Tracks the watchers that stay open during a history, and checks their events."""

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Protocol

from miniet.pb import rpc_pb2
from miniet.testing import wire
from miniet.testing.api import (
    CancelWatcher,
    OpenWatcher,
    Outcome,
    ProgressAnswer,
    RequestProgress,
    StopReading,
    StreamRequest,
    Watch,
    WatchAnswer,
    WatchEvent,
)
from miniet.testing.model import Model
from miniet.testing.responses import describe

_WHOLE_STREAM = -1
"""The watch id of a response to a progress request."""


class Stream(Protocol):
    """One Watch call. Its methods raise the errors of a `Target`."""

    def send(self, request: rpc_pb2.WatchRequest) -> None: ...

    def stop_reading(self) -> None:
        """Stop reading until the next `receive`, so the server queues responses."""

    def receive(self, *, is_creating: bool) -> rpc_pb2.WatchResponse | str | None:
        """Return the next response or an error; None if the server sends no more."""

    def close(self) -> None: ...


def promised(model: Model, events: Iterable[WatchEvent]) -> list[WatchEvent]:
    """Return `events` without the parts that etcd does not guarantee.

    If the txn at a compact revision changed a key twice, compaction keeps only the
    second change. Also, only some releases set `prev_kv` when a key is created.
    """
    events = list(events)
    final = {
        (second.key, second.revision): second
        for key in {change.key for change, _ in events}
        for first, second in pairwise(model.histories.get(key, []))
        if first.revision == second.revision and second.revision in model.compactions
    }
    kept: list[WatchEvent] = []
    replaced = set[tuple[bytes, int]]()
    for change, previous in reversed(events):
        if (place := (change.key, change.revision)) in final:
            # A txn changed this key twice at a compact revision, so only the second
            # change is guaranteed. Drop the first change, even if a watch filter has
            # removed the second.
            if place in replaced or change.is_deletion != final[place].is_deletion:
                continue
            replaced.add(place)
        kept.append((change, None if change.version == 1 else previous))
    return kept[::-1]


@dataclass
class _Watcher:
    """One watcher, as its client sees it.

    too_old: the start revision if it was already compacted, otherwise 0. The server
        may then only cancel the watcher as compacted.
    synced_from: the start revision of a watcher that was synced from the start, because
        that revision was still in the future. It is 0 if the watcher had to catch up,
        or if a snapshot from the leader could force it to.
    is_canceling: the client has canceled the watcher, and awaits no more events.
    ending: a description of the response that ended the watcher.
    progress: each progress response's revision, and how many events preceded it.
    fault: a description of a response that is wrong regardless of the expected events.
    """

    watcher_id: int
    watch: Watch
    events: list[WatchEvent] = field(default_factory=list)
    too_old: int = 0
    synced_from: int = 0
    is_canceling: bool = False
    compact_revision: int = 0
    ending: str = ""
    progress: list[tuple[int, int]] = field(default_factory=list)
    fault: str = ""

    @property
    def next_revision(self) -> int:
        if self.events:
            return self.events[-1][0].revision + 1
        return self.watch.start_revision

    @property
    def is_open(self) -> bool:
        return not (self.ending or self.is_canceling or self.fault)

    def is_waiting(self, last_revision: int) -> bool:
        """Return whether a cancellation, or an event up to `last_revision`, is due."""
        if self.too_old:
            return self.is_open and self.next_revision == self.too_old
        return self.is_open and self.next_revision <= last_revision

    def take(self, response: rpc_pb2.WatchResponse) -> None:
        answer = WatchAnswer(
            [*map(wire.event, response.events)], response.compact_revision
        )
        is_empty = answer == WatchAnswer([])
        if self.ending and not (is_empty and response.canceled):
            self.fault = f"after {self.ending}: {describe(answer)[0]}"
        elif is_empty and not (response.created or response.canceled):
            self.take_progress(response.header.revision)
        elif response.compact_revision and not response.canceled:
            self.fault = f"compact revision {response.compact_revision}, not canceled"
        elif response.compact_revision:
            self.compact_revision = response.compact_revision
            self.ending = "the compaction notice"
        elif response.canceled and self.is_canceling:
            self.ending = "its cancellation"
        elif response.canceled:
            self.fault = f"canceled: {response.cancel_reason}"
        self.events += answer.events

    def take_progress(self, revision: int) -> None:
        if self.is_open:
            self.progress.append((revision, len(self.events)))


class Watchers:
    """Sends a history's watch stream requests, after `model` has applied them.

    has_crossed: whether the events of some watcher were checked after a compaction had
        passed its start revision.
    has_progress: whether a progress response was checked after a compaction.
    """

    def __init__(
        self,
        model: Model,
        open_stream: Callable[[], Stream],
        may_get_snapshots: bool = False,
    ) -> None:
        self._may_get_snapshots = may_get_snapshots
        self._model = model
        self._open_stream = open_stream
        self._stream: Stream | None = None
        self._watchers: dict[int, _Watcher] = {}  # by the server's watch id
        # For each unanswered progress request, the watchers that were open then.
        self._asked: deque[list[_Watcher]] = deque()
        self._error = ""
        self.has_crossed = self.has_progress = False

    @property
    def are_open(self) -> bool:
        """Whether the stream has any watcher to check."""
        return bool(self._watchers)

    @property
    def has_asked(self) -> bool:
        """Whether a progress response is pending, or has arrived but is unchecked."""
        return bool(self._asked) or any(w.progress for w in self._watchers.values())

    def apply(self, request: StreamRequest) -> tuple[Outcome, Outcome]:
        """Run a request, and return the expected and actual outcome if they differ.

        Return `(None, None)` if nothing is wrong.
        """
        if isinstance(request, OpenWatcher):
            watch = self._model.watchers[request.watcher_id]
            self.open(_Watcher(request.watcher_id, watch) for _ in range(request.count))
        elif self._stream is None or not self._watchers:
            pass
        elif isinstance(request, StopReading):
            self._stream.stop_reading()
        elif isinstance(request, RequestProgress):
            self._asked.append([*self._watchers.values()])
            self._stream.send(rpc_pb2.WatchRequest(progress_request={}))
        elif isinstance(request, CancelWatcher):
            for watch_id, watcher in self._watchers.items():
                if watcher.watcher_id == request.watcher_id:
                    watcher.is_canceling = True
                    cancel = rpc_pb2.WatchCancelRequest(watch_id=watch_id)
                    self._stream.send(rpc_pb2.WatchRequest(cancel_request=cancel))
        else:
            return self._read()
        error, self._error = self._error, ""
        return None, error or None

    def open(self, watchers: Iterable[_Watcher]) -> None:
        """Create the watchers on the server, and wait until it has confirmed each.

        A watcher that has already received events resumes after the last of them.
        """
        waiting = deque(watchers)
        for watcher in waiting:
            self._stream = self._stream or self._open_stream()
            if watcher.next_revision < self._model.compact_revision:
                watcher.too_old = watcher.too_old or watcher.next_revision
            is_future = watcher.next_revision > self._model.revision
            stays_synced = is_future and not self._may_get_snapshots
            watcher.synced_from = watcher.next_revision if stays_synced else 0
            create = wire.message(watcher.watch)
            # Like most clients, use start revision 0 to ask for the next revision.
            is_next = watcher.next_revision == self._model.revision + 1
            create.start_revision = 0 if is_next else watcher.next_revision
            self._stream.send(rpc_pb2.WatchRequest(create_request=create))
        while waiting and (response := self._receive(is_creating=True)):
            if response.created:
                self._watchers[response.watch_id] = waiting.popleft()
                self._watchers[response.watch_id].take(response)

    def close(self) -> list[_Watcher]:
        """End the stream, and return the watchers that were still open."""
        stream, self._stream = self._stream, None
        watchers, self._watchers = self._watchers.values(), {}
        self._asked.clear()
        if stream is not None:
            stream.close()
        return [replace(each, progress=[]) for each in watchers if each.is_open]

    def abandon(self) -> None:
        """Close the stream after a failure, ignoring errors that would mask it."""
        with suppress(Exception):
            self.close()

    def _receive(self, *, is_creating: bool = False) -> rpc_pb2.WatchResponse | None:
        if self._stream is None:
            return None
        response = self._stream.receive(is_creating=is_creating)
        if not isinstance(response, rpc_pb2.WatchResponse):
            if response is not None:
                self._error = response
                self.abandon()
            return None
        if response.created:
            pass
        elif response.watch_id in self._watchers:
            self._watchers[response.watch_id].take(response)
        elif response.watch_id == _WHOLE_STREAM and self._asked:
            # A server may drop progress requests, so it is unknown which pending
            # request this response belongs to. Apply the response only to the watchers
            # that were open at the oldest pending request. It is valid for those
            # watchers in every case.
            for watcher in self._asked.popleft():
                watcher.take_progress(response.header.revision)
        return response

    def _read(self) -> tuple[Outcome, Outcome]:
        watchers = [*self._watchers.values()]
        due = {watch: self._due(watch) for watch in {each.watch for each in watchers}}
        for watcher in watchers:
            last = max((each.revision for each, _ in due[watcher.watch]), default=0)
            while watcher.is_waiting(last) and self._receive():
                pass
            if self._error or watcher.is_waiting(last):
                # Stop at the first failure, or each remaining watcher would time out
                # too.
                break
        compacted = self._model.compact_revision
        self.has_crossed |= any(
            each.watch.start_revision < compacted and each.events for each in watchers
        )
        self.has_progress |= compacted > 1 and any(each.progress for each in watchers)
        for each in (watcher, *watchers):
            expected, actual = self._compare(each, due[each.watch])
            if self._error or expected != actual:
                actual, self._error = self._error or actual, ""
                self.abandon()  # otherwise every later read would fail too
                return expected, actual
        early = [*filter(None, map(self._early_progress, watchers))]
        return (replace(early[0], is_early=False), early[0]) if early else (None, None)

    def _due(self, watch: Watch) -> list[WatchEvent]:
        """Return a watcher's events as the API shows them: without sub revisions."""
        events = []
        for change in self._model.wanted(watch):
            pair = self._model.pair(change.key, change.revision - 1)
            previous = replace(pair, sub=0) if pair and watch.prev_kv else None
            events.append((replace(change, sub=0), previous))
        return promised(self._model, events)

    def _compare(
        self, watcher: _Watcher, due: list[WatchEvent]
    ) -> tuple[WatchAnswer, Outcome]:
        model, needed = self._model, watcher.too_old or watcher.next_revision
        events = promised(model, watcher.events)
        # Accept a missing prev_kv: the server reads it when it sends the event, and it
        # may be compacted by then.
        bare = {each for each, previous in events if previous is None}
        due = [
            (each, None)
            if each.revision <= model.compact_revision and each in bare
            else (each, previous)
            for each, previous in due
        ]
        notice = watcher.compact_revision
        # `oldest` is the lowest compact revision that may cancel this watcher. Normally
        # that is one above the revision that the watcher needs next. On a release that
        # drops the deletions at the compact revision, it is the needed revision itself.
        oldest = needed + model.release.keeps_deletes_at_compaction
        if notice and (notice < oldest or notice not in model.compactions):
            notice = model.compact_revision if needed < model.compact_revision else 0
        elif not notice and watcher.too_old and not watcher.is_canceling:
            notice = model.compact_revision
        if watcher.synced_from and not any(
            watcher.synced_from <= each.revision <= notice for each, _ in due
        ):
            # Expect no cancellation. This watcher started in sync, and has no events at
            # or below the compact revision, so it cannot have fallen behind the
            # compaction.
            notice = 0
        if notice or (watcher.is_canceling and not watcher.compact_revision):
            due = [each for each in due if each[0].revision < needed]
        actual = watcher.fault or WatchAnswer(events, watcher.compact_revision)
        return WatchAnswer(due, notice), actual

    def _early_progress(self, watcher: _Watcher) -> ProgressAnswer | None:
        progress, watcher.progress = watcher.progress, []
        due = self._model.wanted(watcher.watch) if progress else []
        for revision, count in progress:
            if late := [e for e in watcher.events[count:] if e[0].revision <= revision]:
                return ProgressAnswer(revision, late[0], is_early=True)
            lost = [c for c in due if watcher.next_revision <= c.revision <= revision]
            if lost and watcher.compact_revision:
                return ProgressAnswer(revision, (lost[0], None), is_early=True)
        return None
