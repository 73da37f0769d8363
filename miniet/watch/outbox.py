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

from miniet.errors import InvariantError
from miniet.watch.event_batch import EventBatch
from miniet.watch.messages import STREAM_WATCH_ID, WatchResponse
from miniet.watch.undelivered import Undelivered


class QueuedResponses:
    """Equal responses to one or several watchers, not yet encoded.

    Previous pairs and fragments are added later.

    watch_ids: ids of the watchers, in the order of their responses; at least one.
    batch: the events; None in progress ticks and compaction notices.
    revision, compact_revision: as in `WatchResponse`.
    """

    __slots__ = (
        "batch",
        "compact_revision",
        "fragment",
        "prev_kv",
        "revision",
        "watch_ids",
    )

    def __init__(
        self,
        watch_ids: list[int],
        revision: int,
        batch: EventBatch | None,
        *,
        compact_revision: int,
        prev_kv: bool,
        fragment: bool,
    ) -> None:
        self.watch_ids = watch_ids
        self.revision = revision
        self.batch = batch
        self.compact_revision = compact_revision
        self.prev_kv = prev_kv
        self.fragment = fragment

    def __repr__(self) -> str:
        return f"QueuedResponses({len(self.watch_ids)} watchers, {self.batch!r})"

    def split(self, count: int) -> "QueuedResponses":
        """Remove and return the first `count` responses; others must remain."""
        first, self.watch_ids = self.watch_ids[:count], self.watch_ids[count:]
        return QueuedResponses(
            first,
            self.revision,
            self.batch,
            compact_revision=self.compact_revision,
            prev_kv=self.prev_kv,
            fragment=self.fragment,
        )


class Outbox:
    """The queue between the store and one stream.

    Memory: 8 bytes per response; per queued batch an object of 160 bytes and the batch,
    which other streams may share. The queue is a list, because it is short and an empty
    list takes almost no memory (a deque takes 600 bytes).
    """

    __slots__ = (
        "_account",
        "_control_count",
        "_controls_max",
        "_on_output",
        "_progress_requested",
        "_queue",
        "_response_count",
        "_responses_max",
        "behind_count",
        "on_room",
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
        self._queue: list[QueuedResponses | WatchResponse] = []
        # Watcher responses and control responses in the queue.
        # Invariant: _response_count <= _responses_max.
        self._response_count = 0
        self._control_count = 0
        # Whether to send a progress response as soon as behind_count is 0.
        self._progress_requested = False
        # Watchers of this stream that are unsynced or victims; the store updates it.
        self.behind_count = 0
        # Called once when a response leaves; set while watchers wait for room.
        self.on_room: Callable[[Outbox], None] | None = None

    def __len__(self) -> int:
        return len(self._queue)

    def __iter__(self) -> Iterator[QueuedResponses | WatchResponse]:
        """Iterate over the queue, oldest first."""
        return iter(self._queue)

    def __repr__(self) -> str:
        return (
            f"Outbox({self._response_count} responses, {self._control_count} controls)"
        )

    @property
    def room_count(self) -> int:
        """How many more responses fit into the outbox."""
        return self._responses_max - self._response_count

    @property
    def is_half_full(self) -> bool:
        """Whether exactly half of the room is taken."""
        return self._response_count == self._responses_max // 2

    @property
    def accepts_requests(self) -> bool:
        """Whether to read further requests of the client."""
        return self._control_count < self._controls_max

    @property
    def next_event_count(self) -> int:
        """Number of events in the response that `pop` would return."""
        first = self._queue[0] if self._queue else None
        if isinstance(first, QueuedResponses) and first.batch is not None:
            return len(first.batch.events)
        return 0

    def put(
        self,
        watch_id: int,
        revision: int,
        batch: EventBatch | None,
        compact_revision: int = 0,
        prev_kv: bool = False,
        fragment: bool = False,
    ) -> bool:
        """Append a response; return False if the outbox is full.

        Consecutive responses with the same batch are kept as one entry. So a change
        that many watchers of the stream want costs only one id per watcher.
        """
        if self._response_count >= self._responses_max:
            return False
        self._response_count += 1
        self._account.response_count += 1
        if batch is not None:
            self._account.enter_queue(batch)
            last = self._queue[-1] if self._queue else None
            if (
                isinstance(last, QueuedResponses)
                and last.batch is batch
                and last.revision == revision
                and last.prev_kv is prev_kv
                and last.fragment is fragment
            ):
                last.watch_ids.append(watch_id)
                return True
        self._append(
            QueuedResponses(
                [watch_id],
                revision,
                batch,
                compact_revision=compact_revision,
                prev_kv=prev_kv,
                fragment=fragment,
            )
        )
        return True

    def put_control(self, response: WatchResponse) -> None:
        """Append the response to a request."""
        self._control_count += 1
        self._account.control_count += 1
        self._append(response)

    def request_progress(self, revision: int) -> None:
        """Answer a progress request now, or when all watchers of the stream are synced.

        If several requests wait, they get one common response.
        """
        self._progress_requested = True
        self.answer_progress(revision)

    def answer_progress(self, revision: int) -> None:
        """Send the requested progress response, if all watchers are synced."""
        if self._progress_requested and not self.behind_count:
            self._progress_requested = False
            self.put_control(WatchResponse(STREAM_WATCH_ID, revision))

    def pop(
        self, limit: int = 1, bytes_max: int = 0
    ) -> QueuedResponses | WatchResponse | None:
        """Remove and return the oldest entry to send; None if the outbox is empty.

        Args:
            limit: most responses to return in one entry.
            bytes_max: most bytes of events; a single response may have more. Responses
                with previous pairs are returned one by one: their size is unknown here.
        """
        if not self._queue:
            return None
        first = self._queue[0]
        if isinstance(first, WatchResponse):
            self._take_first(sent=True)
            return first
        if first.batch is not None and not first.prev_kv:
            count = min(limit, max(1, bytes_max // first.batch.byte_count))
        else:
            count = 1
        if count >= len(first.watch_ids):
            self._take_first(sent=True)
            return first
        taken = first.split(count)
        self._left(taken, sent=True)
        return taken

    def clear(self) -> None:
        """Drop the whole queue and a waiting progress request; the stream is closed."""
        self._progress_requested = False
        while self._queue:
            self._take_first(sent=False)

    def _append(self, response: QueuedResponses | WatchResponse) -> None:
        self._queue.append(response)
        if len(self._queue) == 1:
            self._on_output()

    def _take_first(self, *, sent: bool) -> None:
        queued = self._queue.pop(0)
        if isinstance(queued, WatchResponse):
            self._control_count -= 1
            self._account.control_count -= 1
        else:
            self._left(queued, sent=sent)

    def _left(self, queued: QueuedResponses, *, sent: bool) -> None:
        count = len(queued.watch_ids)
        self._response_count -= count
        self._account.response_count -= count
        if queued.batch is not None:
            self._account.leave_queue(queued.batch, count, sent=sent)
        on_room, self.on_room = self.on_room, None
        if on_room is not None:
            on_room(self)

    def _check(self) -> None:
        controls = responses = 0
        for queued in self._queue:
            if isinstance(queued, WatchResponse):
                controls += 1
                continue
            responses += len(queued.watch_ids)
            if not queued.watch_ids:
                raise InvariantError(
                    f"the queued watch response {queued!r} has no watchers"
                )
            if queued.batch is not None:
                queued.batch._check()
        if (
            controls != self._control_count
            or responses != self._response_count
            or responses > self._responses_max
        ):
            raise InvariantError(
                f"the watch send queue {self!r} is over its limit or miscounts its "
                f"responses, of which {controls} carry no events"
            )
        if self._progress_requested and not self.behind_count:
            raise InvariantError(
                f"a progress request is still pending in {self!r}, although all "
                "watchers are synced"
            )
