"""`Outbox`: the queue of everything that one stream still has to send.

It has two kinds of responses, and both are bounded. Responses for watchers (events,
progress notifications, compaction notices) are rejected if the outbox is full; the
store then makes the watcher a victim. Control responses (created, canceled, requested
progress) are never rejected; instead, the caller stops reading requests while
`accepts_requests` is false.

etcd has a channel for each kind, and delays a watcher's events until its created
response is sent. A single queue keeps that order by itself.
"""

from collections.abc import Callable, Iterator

from miniet.watch.event_batch import EventBatch
from miniet.watch.messages import STREAM_WATCH_ID, WatchResponse
from miniet.watch.undelivered import Undelivered

QueuedEvents = tuple[int, int, EventBatch, bool, bool]
"""A response with events, not yet encoded: watch id, revision, batch, and whether the
watcher wants `prev_kv` and `fragment`. A tuple, because a put makes one per watcher."""

Queued = QueuedEvents | WatchResponse
"""An entry of an outbox; each one is one response."""


class Outbox:
    """The queue between the store and one stream.

    Memory: 88 bytes per response, plus its batch of events. Responses may share a
    batch.

    The queue is a list, because it is short and an empty list takes almost no memory (a
    deque takes 600 bytes).
    """

    __slots__ = (
        "_account",
        "_controls",
        "_controls_max",
        "_on_output",
        "_progress_requested",
        "_queue",
        "_responses_max",
        "behind_count",
        "on_room",
        "room_count",
    )

    def __init__(
        self,
        account: Undelivered,
        on_output: Callable[[], None],
        *,
        responses_max: int,
        controls_max: int,
    ) -> None:
        self._account = account
        self._on_output = on_output
        self._responses_max = responses_max
        self._controls_max = controls_max
        self._queue: list[Queued] = []
        # The entries of the queue that are control responses, in the same order.
        self._controls: list[WatchResponse] = []
        # How many more responses for watchers fit.
        self.room_count = responses_max
        # Whether to send a progress response as soon as behind_count is 0.
        self._progress_requested = False
        # Watchers of this stream that are unsynced or victims; the store updates it.
        self.behind_count = 0
        # One-shot callback for when a response is removed from the queue. It is set
        # only while watchers are waiting for room.
        self.on_room: Callable[[Outbox], None] | None = None

    def __len__(self) -> int:
        return len(self._queue)

    def __iter__(self) -> Iterator[Queued]:
        """Iterate over the queue, oldest first."""
        return iter(self._queue)

    def __repr__(self) -> str:
        return (
            f"Outbox({self.response_count} responses, {len(self._controls)} controls)"
        )

    @property
    def response_count(self) -> int:
        """Number of queued responses for watchers."""
        return self._responses_max - self.room_count

    @property
    def is_half_full(self) -> bool:
        """Whether at least half of the capacity for watcher responses is used."""
        return 2 * self.room_count <= self._responses_max

    @property
    def accepts_requests(self) -> bool:
        """Whether to read further requests of the client."""
        return len(self._controls) < self._controls_max

    def put(self, queued: Queued) -> bool:
        """Append a response for a watcher; return False if the outbox is full."""
        if not self.room_count:
            return False
        self.room_count -= 1
        self._account.enter_queue(queued[2] if isinstance(queued, tuple) else None)
        self._queue.append(queued)
        if len(self._queue) == 1:
            self._on_output()
        return True

    def put_control(self, response: WatchResponse) -> None:
        """Queue a control response, such as created or canceled."""
        self._controls.append(response)
        self._account.control_count += 1
        self._queue.append(response)
        if len(self._queue) == 1:
            self._on_output()

    def request_progress(self, revision: int) -> None:
        """Send a progress response as soon as all watchers of the stream are synced.

        If several requests wait, they get one common response.
        """
        self._progress_requested = True
        self.answer_progress(revision)

    def answer_progress(self, revision: int) -> None:
        """Send the requested progress response, if all watchers are synced."""
        if self._progress_requested and not self.behind_count:
            self._progress_requested = False
            self.put_control(WatchResponse(STREAM_WATCH_ID, revision))

    def remove(self, count: int, *, sent: bool = True) -> None:
        """Remove the `count` oldest entries."""
        batches: list[EventBatch | None] = []
        for queued in self._queue[:count]:
            if isinstance(queued, tuple):
                batches.append(queued[2])
            elif self._controls and self._controls[0] is queued:
                del self._controls[0]
                self._account.control_count -= 1
            else:
                batches.append(None)
        del self._queue[:count]
        if batches:
            self.room_count += len(batches)
            self._account.leave_queue(batches, sent=sent)
            on_room, self.on_room = self.on_room, None
            if on_room is not None:
                on_room(self)

    def clear(self) -> None:
        """Drop the whole queue and a waiting progress request; the stream is closed."""
        self._progress_requested = False
        self.remove(len(self._queue), sent=False)
        # The Watch call holds this outbox, and `_on_output` holds the call. Break that
        # reference cycle, so that an ended call is freed without a garbage collection.
        self._on_output = lambda: None
