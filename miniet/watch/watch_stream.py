"""`WatchStream`: one Watch call with its watchers and its responses.

Source: etcd v3.4.23 mvcc/watcher.go, etcdserver/api/v3rpc/watch.go.
"""

from collections.abc import Iterable, Iterator
from typing import Final, Protocol

from miniet.common.steps import Steps, cost, drain, finish
from miniet.releases import Release
from miniet.watch.errors import WatchStreamClosedError
from miniet.watch.event_batch import EventBatch, WatchEvent
from miniet.watch.messages import (
    STREAM_WATCH_ID,
    CancelReason,
    WatchCreate,
    WatchResponse,
)
from miniet.watch.outbox import Outbox, Queued
from miniet.watch.watcher import Watcher

_UNBOUNDED: Final = 1 << 62


class StreamHost(Protocol):
    """The methods of `WatchableStore` that a stream uses."""

    @property
    def current_revision(self) -> int:
        """Current revision of the store."""
        ...

    def add_watcher(self, watcher: Watcher) -> None:
        """Add a new watcher: as synced, or as unsynced if it starts in the past."""
        ...

    def remove_watchers(self, watchers: Iterable[Watcher]) -> None:
        """Remove watchers in any state, with the batches that victims keep."""
        ...

    def previous_pair(self, event: WatchEvent, is_shared: bool = False) -> bytes | None:
        """Return the event's encoded prev_kv, or None if there is none."""
        ...

    def remove_stream(self, stream: WatchStream) -> None:
        """Remove a stream that has no watchers left."""
        ...


class WatchStream:
    """Takes a client's requests and returns the responses to send.

    `WatchableStore.new_stream` creates it. An invalid request raises no error; it gets
    a response with `created` and `canceled` set, and a reason. Responses wait in one
    queue: first a watcher's created response, then its events, then its canceled
    response.

    Memory: per watcher a `Watcher` and an entry in the map of ids, until the watcher is
    canceled or the stream is closed. As in etcd, the number of watchers has no limit.
    The two limits of `Outbox` bound the waiting responses.
    """

    __slots__ = (
        "_host",
        "_is_closed",
        "_next_watch_id",
        "_outbox",
        "_release",
        "_watchers",
        "call",
        "fragment_bytes",
        "tick_interval_s",
    )

    def __init__(
        self,
        host: StreamHost,
        outbox: Outbox,
        release: Release,
        *,
        fragment_bytes: int,
        tick_interval_s: float,
    ) -> None:
        self._host = host
        self._release = release
        self._outbox = outbox
        # Responses of this size or more are split, for watchers with `fragment`.
        self.fragment_bytes = fragment_bytes
        # Seconds between calls of `tick_progress`.
        self.tick_interval_s = tick_interval_s
        # The server's object for the Watch call, which this package does not use.
        self.call: object = None
        self._watchers: dict[int, Watcher] = {}
        # The search for a free id begins here, so automatic ids are not used twice.
        self._next_watch_id = 0
        self._is_closed = False

    def __repr__(self) -> str:
        return f"WatchStream({len(self._watchers)} watchers, {self._outbox!r})"

    @property
    def accepts_requests(self) -> bool:
        """Whether to read the next request; if not, check again after `take`.

        This stops clients that send requests, but never read responses, from filling
        the memory.
        """
        return self._outbox.accepts_requests

    @property
    def outbox(self) -> Outbox:
        """The response queue; a caller that sends responses must `remove` them."""
        return self._outbox

    @property
    def has_output(self) -> bool:
        """Whether `take` would return any responses."""
        return bool(self._outbox)

    def create(self, request: WatchCreate) -> None:
        """Create a watcher, or respond with the reason why it cannot be created.

        A compacted start revision is not rejected here: the watcher is created, and the
        next catch-up pass cancels it. A negative start revision is treated the same
        way, except in etcd releases that reject it immediately.
        """
        self._refuse_if_closed()
        if self._release.refuses_negative_watches and request.start_revision < 0:
            self.refuse_create(CancelReason.NEGATIVE_START)
            return
        watcher = Watcher(request, self._free_watch_id(request.watch_id), self._outbox)
        if watcher.range_is_empty:
            self.refuse_create(CancelReason.EMPTY_RANGE)
        elif watcher.watch_id in self._watchers:
            self.refuse_create(CancelReason.DUPLICATE_ID)
        else:
            self._watchers[watcher.watch_id] = watcher
            if request.watch_id == 0:
                self._next_watch_id = watcher.watch_id + 1
            self._answer(watcher.watch_id, created=True)
            self._host.add_watcher(watcher)

    def refuse_create(self, reason: str) -> None:
        """Reject a create request by queueing a response with the reason.

        The server may also call this, for example if the user lacks permission. That
        keeps the responses in the order of the requests.
        """
        self._refuse_if_closed()
        self._answer(STREAM_WATCH_ID, created=True, canceled=True, reason=reason)

    def cancel(self, watch_id: int, reason: str = "") -> None:
        """Cancel a watcher and free its id; an unknown id gets no response.

        Events that are already queued are still sent, before the canceled response.
        """
        self._refuse_if_closed()
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            # Queue the canceled response before removing the watcher. Removing the last
            # unsynced watcher can trigger a progress response. If that response came
            # first, the client would conclude that this watcher had received all its
            # events.
            self._answer(watch_id, canceled=True, reason=reason)
            self._host.remove_watchers((watcher,))

    def request_progress(self) -> None:
        """Request the revision up to which all watchers have received their events.

        The response is queued now, or as soon as all watchers of the stream are synced.
        In releases with `drops_early_progress_requests`, it is queued now or never, and
        the client must repeat the request.
        """
        self._refuse_if_closed()
        if self._release.progress_needs_watcher and not self._watchers:
            return
        revision = self._host.current_revision
        if not self._release.drops_early_progress_requests:
            self._outbox.request_progress(revision)
        elif all(map(self._may_get_progress, self._watchers.values())):
            self._outbox.put(WatchResponse(STREAM_WATCH_ID, revision))

    def tick_progress(self) -> None:
        """Send the current revision to watchers that had no events since the last tick.

        Only synced watchers with `progress_notify` get it, and only if the outbox has
        room.
        """
        revision = self._host.current_revision
        for watcher in self._watchers.values():
            if not watcher.progress_notify:
                continue
            if not watcher.had_events and self._may_get_progress(watcher):
                watcher.send_notice(revision)
            watcher.had_events = False

    def _may_get_progress(self, watcher: Watcher) -> bool:
        waits = self._release.progress_waits_for_start
        return watcher.has_all(self._host.current_revision if waits else _UNBOUNDED)

    def take(self, limit: int) -> list[WatchResponse]:
        """Remove and return the oldest responses; send them in this order.

        Args:
            limit: maximum number of responses to return; all fragments of a response
                count as one.
        """
        responses: list[WatchResponse] = []
        while limit > 0 and self._outbox:
            responses += finish(self.take_steps())
            limit -= 1
        return responses

    def take_steps(self) -> Steps[list[WatchResponse]]:
        """Remove the oldest response, of any size; return it, or its fragments."""
        queued = next(iter(self._outbox), None)
        self._outbox.remove(1)
        if not isinstance(queued, tuple):
            return [] if queued is None else [queued]
        watch_id, revision, batch, prev_kv, fragment = queued
        events = yield from self.events_steps(batch, prev_kv)
        response = WatchResponse(watch_id, revision, events=events)
        if not fragment:
            return [response]
        fragments: list[WatchResponse] = []
        for part in response.fragments(self.fragment_bytes):
            fragments.append(part)
            yield len(part.events)
        return fragments

    def events_steps(self, batch: EventBatch, prev_kv: bool) -> Steps[list[bytes]]:
        """Return a batch's encoded events. Cost: with `prev_kv`, one read per event."""
        events: list[bytes] = []
        for some in drain(batch.events.copy()):
            if not prev_kv:
                events += [event.encoded for event in some]
                yield len(some)
                continue
            for event in some:
                is_shared = batch.holder_count > 0 or event.holder_count > 0
                pair = self._host.previous_pair(event, is_shared)
                events.append(event.encoded_with(pair) if pair else event.encoded)
                yield cost(2, len(events[-1]))
        return events

    def close(self) -> None:
        """Remove all watchers and waiting responses; a second call does nothing."""
        if self._is_closed:
            return
        self._is_closed, self.call = True, None
        self._outbox.clear()
        self._host.remove_watchers(self._watchers.values())
        self._watchers.clear()
        self._host.remove_stream(self)

    def watcher(self, watch_id: int) -> Watcher | None:
        """Return the watcher with this id, unless it has been canceled."""
        return self._watchers.get(watch_id)

    def watchers(self) -> Iterator[Watcher]:
        """Iterate over all watchers of the stream, including compacted ones."""
        yield from self._watchers.values()

    def queued(self) -> Iterator[Queued]:
        """Iterate over the waiting responses, oldest first."""
        yield from self._outbox

    def _free_watch_id(self, wanted: int) -> int:
        """Return the requested id, or the next free id if `wanted` is 0."""
        if wanted:
            return wanted
        watch_id = self._next_watch_id
        while watch_id in self._watchers:
            watch_id += 1
        return watch_id

    def _answer(
        self,
        watch_id: int,
        *,
        created: bool = False,
        canceled: bool = False,
        reason: str = "",
    ) -> None:
        self._outbox.put_control(
            WatchResponse(
                watch_id,
                self._host.current_revision,
                created=created,
                canceled=canceled,
                cancel_reason=reason,
            )
        )

    def _refuse_if_closed(self) -> None:
        if self._is_closed:
            raise WatchStreamClosedError
