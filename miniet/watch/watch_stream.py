"""`WatchStream`: one Watch call with its watchers and its responses.

Source: etcd v3.4.23 mvcc/watcher.go, etcdserver/api/v3rpc/watch.go.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, Protocol

from miniet.errors import InvariantError
from miniet.releases import BASE_RELEASE, Release
from miniet.steps import Steps, cost, drain
from miniet.watch.errors import WatchStreamClosedError
from miniet.watch.event_batch import EventBatch, WatchEvent
from miniet.watch.messages import (
    STREAM_WATCH_ID,
    CancelReason,
    WatchCreate,
    WatchResponse,
)
from miniet.watch.outbox import Outbox, QueuedResponses
from miniet.watch.watcher import Watcher

_UNBOUNDED: Final = 1 << 62

SharedEvents = dict[tuple[EventBatch, bool], tuple[Sequence[bytes], int]]
"""Events ready to send and their size, by batch and `prev_kv`. No statistic counts this
memory, so keep it only for a moment."""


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

    def previous_pair(self, event: WatchEvent) -> bytes | None:
        """Return the encoded pair before the event; None if it does not exist."""
        ...

    def remove_stream(self, stream: "WatchStream") -> None:
        """Remove a stream that has no watchers left."""
        ...


class WatchStream:
    """Takes a client's requests and returns the responses to send.

    `WatchableStore.new_stream` creates it. A bad request raises no error, but is
    answered (created and canceled, with a reason). Responses wait in one queue: first
    the created answer of a watcher, then its events, then its canceled answer.

    Memory: per watcher a `Watcher` and an entry in the map of ids, until the watcher is
    canceled or the stream is closed. As in etcd, the number of watchers has no limit.
    The two limits of `Outbox` bound the waiting responses.
    """

    __slots__ = (
        "_drops_early_requests",
        "_fragment_bytes",
        "_host",
        "_is_closed",
        "_next_watch_id",
        "_outbox",
        "_refuses_negative",
        "_watchers",
        "tick_interval_s",
    )

    def __init__(
        self,
        host: StreamHost,
        outbox: Outbox,
        release: Release = BASE_RELEASE,
        *,
        fragment_bytes: int,
        tick_interval_s: float,
    ) -> None:
        self._host = host
        self._drops_early_requests = release.drops_early_progress_requests
        self._refuses_negative = release.refuses_negative_watches
        self._outbox = outbox
        # Responses of this size or more are split, for watchers with `fragment`.
        self._fragment_bytes = fragment_bytes
        # Seconds between calls of `tick_progress`.
        self.tick_interval_s = tick_interval_s
        self._watchers: dict[int, Watcher] = {}
        # The search for a free id begins here, so automatic ids are not used twice.
        self._next_watch_id = 0
        self._is_closed = False

    def __repr__(self) -> str:
        return f"WatchStream({len(self._watchers)} watchers, {self._outbox!r})"

    @property
    def accepts_requests(self) -> bool:
        """Whether to read the next request; if not, check again after `take`.

        This stops clients that send requests, but never read answers, from filling the
        memory.
        """
        return self._outbox.accepts_requests

    @property
    def outbox(self) -> Outbox:
        """The queue of responses, for inspection; do not change it."""
        return self._outbox

    @property
    def has_output(self) -> bool:
        """Whether `take` would return any responses."""
        return bool(self._outbox)

    def create(self, request: WatchCreate) -> None:
        """Create a watcher, or answer why it cannot be created.

        If the start revision is compacted, the watcher is created first, and the next
        `step_unsynced` cancels it. So it is with a negative one, unless the release
        refuses that.
        """
        self._refuse_if_closed()
        if self._refuses_negative and request.start_revision < 0:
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
        """Answer a create request with the reason why it is refused.

        The caller may use this, too, for example if the user has no permission: the
        answers then keep the order of the requests.
        """
        self._refuse_if_closed()
        self._answer(STREAM_WATCH_ID, created=True, canceled=True, reason=reason)

    def cancel(self, watch_id: int, reason: str = "") -> None:
        """Cancel a watcher and free its id; an unknown id gets no answer.

        Events that are already queued are still sent, before the answer.
        """
        self._refuse_if_closed()
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            # Send the canceled answer first: if all other watchers are synced, removing
            # this one sends a progress answer, which must not seem to include it.
            self._answer(watch_id, canceled=True, reason=reason)
            self._host.remove_watchers((watcher,))

    def request_progress(self) -> None:
        """Ask for the revision up to which all watchers have their events.

        The answer comes now, or as soon as all watchers of the stream are synced. With
        the rule `drops_early_progress_requests`, it comes now or never: the client must
        ask again.
        """
        self._refuse_if_closed()
        revision = self._host.current_revision
        if not self._drops_early_requests:
            self._outbox.request_progress(revision)
        elif self._watchers and all(
            watcher.has_all(revision) for watcher in self._watchers.values()
        ):
            self._outbox.put(STREAM_WATCH_ID, revision, None)

    def tick_progress(self) -> None:
        """Send the current revision to watchers that had no events since the last tick.

        Only synced watchers with `progress_notify` get it, and only if the outbox has
        room.
        """
        revision = self._host.current_revision
        # With this limit, a watcher that waits for a future revision is told, too.
        up_to = revision if self._drops_early_requests else _UNBOUNDED
        for watcher in self._watchers.values():
            if not watcher.progress_notify:
                continue
            if not watcher.had_events and watcher.has_all(up_to):
                watcher.send(revision, None)
            watcher.had_events = False

    def take(
        self,
        limit: int,
        bytes_max: int = _UNBOUNDED,
        events_max: int = _UNBOUNDED,
        shared: SharedEvents | None = None,
    ) -> list[WatchResponse]:
        """Remove and return the oldest responses; send them in this order.

        Args:
            limit: most responses to return; all fragments of a response count as one.
            bytes_max: most bytes of events; the last response may exceed it.
            events_max: stop before a response with more events; see `take_steps`.
            shared: lets streams that take the same batch share the work.
        Cost: with prev_kv, one read of the store per event.
        """
        responses: list[WatchResponse] = []
        while (
            limit > 0 and bytes_max > 0 and self._outbox.next_event_count <= events_max
        ):
            queued = self._outbox.pop(limit, bytes_max)
            if queued is None:
                break
            if isinstance(queued, WatchResponse):
                responses.append(queued)
                limit -= 1
            else:
                events, size = self._events(queued, shared)
                responses += self._finished(queued, events)
                limit -= len(queued.watch_ids)
                bytes_max -= len(queued.watch_ids) * size
        return responses

    def take_steps(self) -> Steps[list[WatchResponse]]:
        """Take the oldest response, of one watcher and any size, or its fragments."""
        if not self._outbox.next_event_count:
            return self.take(1)
        queued = self._outbox.pop()
        assert isinstance(queued, QueuedResponses)
        assert queued.batch is not None
        events: list[bytes] = []
        for some in drain(queued.batch.events.copy()):
            if queued.prev_kv:
                for event in some:
                    events.append(self._with_previous(event))
                    yield cost(2, len(events[-1]))
            else:
                events += [event.encoded for event in some]
                yield len(some)
        responses: list[WatchResponse] = []
        for response in self._finished(queued, events):
            responses.append(response)
            yield len(response.events)
        return responses

    def close(self) -> None:
        """Remove all watchers and waiting responses; a second call does nothing."""
        if self._is_closed:
            return
        self._is_closed = True
        self._outbox.clear()
        self._host.remove_watchers(self._watchers.values())
        self._watchers.clear()
        self._host.remove_stream(self)

    def watchers(self) -> Iterator[Watcher]:
        """Iterate over all watchers of the stream, also compacted ones."""
        yield from self._watchers.values()

    def queued(self) -> Iterator[QueuedResponses | WatchResponse]:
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

    def _events(
        self, queued: QueuedResponses, shared: SharedEvents | None
    ) -> tuple[Sequence[bytes], int]:
        """Return the encoded events and their size, with previous pairs if wanted."""
        batch = queued.batch
        if batch is None:
            return (), 0
        found = shared.get((batch, queued.prev_kv)) if shared else None
        if found is not None:
            return found
        if queued.prev_kv:
            events = [self._with_previous(event) for event in batch.events]
            found = events, sum(map(len, events))
        else:
            found = [event.encoded for event in batch.events], batch.byte_count
        if shared is not None and batch.holder_count:  # others still wait for it
            shared[batch, queued.prev_kv] = found
        return found

    def _finished(
        self, queued: QueuedResponses, events: Sequence[bytes]
    ) -> Iterator[WatchResponse]:
        """Turn a queue entry into messages, split into fragments if requested."""
        first, *more = queued.watch_ids
        response = WatchResponse(
            first,
            queued.revision,
            # Only a compaction notice has revision 0, and it cancels the watcher.
            canceled=queued.revision == 0,
            compact_revision=queued.compact_revision,
            events=events,
        )
        if not queued.fragment:
            response.more_ids = more
            yield response
            return
        # Clients can join fragments only if no other response comes between them.
        for watch_id in queued.watch_ids:
            yield from replace(response, watch_id=watch_id).fragments(
                self._fragment_bytes
            )

    def _with_previous(self, event: WatchEvent) -> bytes:
        previous = self._host.previous_pair(event)
        return event.encoded if previous is None else event.encoded_with(previous)

    def _refuse_if_closed(self) -> None:
        if self._is_closed:
            raise WatchStreamClosedError

    def _check(self) -> None:
        self._outbox._check()
        watchers = list(self.watchers())
        behind_count = sum(watcher.is_behind for watcher in watchers)
        if behind_count != self._outbox.behind_count:
            raise InvariantError(
                f"{self!r} has {behind_count} lagging watchers, but its counter differs"
            )
        for watch_id, watcher in self._watchers.items():
            if watcher.watch_id != watch_id or watcher.outbox is not self._outbox:
                raise InvariantError(f"{watcher!r} does not belong to {self!r}")
