"""`Undelivered`: counts the events that are queued in streams or held by victims.

It also frees very large batches in steps, and empties the cache of `prev_kv` reads.
"""

from collections import deque
from typing import Final

from miniet.common.steps import Steps, Work, drain, step_items
from miniet.watch.event_batch import EventBatch, WatchEvent
from miniet.watch.previous_pairs import PreviousPairs

_EVENTS_PER_ITEM: Final = 16
"""Counting this many events costs one unit of work (an *item*). The server yields after
a limited number of items; see `miniet.common.steps`."""


def exceeds_step(event_count: int) -> bool:
    """Return whether this many events are too many to count without yielding."""
    return event_count > step_items() * _EVENTS_PER_ITEM


class Undelivered:
    """Counts and sizes of the events queued in outboxes or held by victims.

    The `pending_` and `victim_` counts show how much there is to send, so they count an
    event once for each watcher that waits for it. The `held_` counts show how much
    memory the events take, so they count each event only once.

    To avoid stalling the server, some work is postponed to `step_backlog`. It updates
    the `held_` counts for very large batches, and for all batches added while `defers`
    is set. It also frees very large batches.
    """

    __slots__ = (
        "backlog",
        "control_count",
        "defers",
        "events_total",
        "held_event_bytes",
        "held_event_count",
        "pending_event_bytes",
        "pending_event_count",
        "previous_pairs",
        "response_count",
        "victim_event_bytes",
        "victim_event_count",
    )

    def __init__(self) -> None:
        # Queued control responses (the outboxes update this count), and all other
        # queued responses.
        self.control_count = 0
        self.response_count = 0
        self.pending_event_count = 0
        self.pending_event_bytes = 0
        self.victim_event_count = 0
        self.victim_event_bytes = 0
        self.held_event_count = 0
        self.held_event_bytes = 0
        self.events_total = 0
        self.defers = False
        self.backlog: deque[Work[None]] = deque()
        # Cache of `prev_kv` reads; emptied when no undelivered event is left.
        self.previous_pairs = PreviousPairs()

    def enter_queue(self, batch: EventBatch | None) -> None:
        """Count a response added to an outbox; `batch` is None if it has no events."""
        self.response_count += 1
        if batch is not None:
            self.pending_event_count += len(batch.events)
            self.pending_event_bytes += batch.byte_count
            batch.holder_count += 1
            if batch.holder_count == 1:  # count a shared batch only once
                self._hold(batch)

    def leave_queue(self, batches: list[EventBatch | None], *, sent: bool) -> None:
        """Update the counts for responses sent, or dropped with their stream."""
        event_count = event_bytes = 0
        for batch in batches:
            if batch is not None:
                event_count += len(batch.events)
                event_bytes += batch.byte_count
                batch.holder_count -= 1
                if not batch.holder_count:
                    self._release(batch)
        self.response_count -= len(batches)
        self.pending_event_count -= event_count
        self.pending_event_bytes -= event_bytes
        if sent:
            self.events_total += event_count
        if self.previous_pairs.byte_count:
            self._drop_unneeded_pairs()

    def enter_victims(self, batch: EventBatch) -> None:
        """Count a batch that a watcher keeps because its outbox was full."""
        self.victim_event_count += len(batch.events)
        self.victim_event_bytes += batch.byte_count
        batch.holder_count += 1
        if batch.holder_count == 1:  # count a shared batch only once
            self._hold(batch)

    def leave_victims(self, batch: EventBatch) -> None:
        """Update the counts for a victim's batch that was queued or dropped."""
        self.victim_event_count -= len(batch.events)
        self.victim_event_bytes -= batch.byte_count
        batch.holder_count -= 1
        if not batch.holder_count:
            self._release(batch)
        self._drop_unneeded_pairs()

    def step_backlog(self) -> None:
        """Continue the oldest postponed counting or freeing of a batch, if any."""
        if self.backlog and self.backlog[0].step():
            self.backlog.popleft()

    def has_events(self) -> bool:
        """Return whether any event is queued in an outbox or held by a victim."""
        return self.pending_event_count > 0 or self.victim_event_count > 0

    def _drop_unneeded_pairs(self) -> None:
        if not self.has_events():
            self.previous_pairs.clear()

    def _hold(self, batch: EventBatch) -> None:
        if self.defers or exceeds_step(len(batch.events)):
            self.backlog.append(Work(self._hold_steps(batch.events)))
        else:
            self._hold_events(batch.events)

    def _hold_steps(self, events: list[WatchEvent]) -> Steps[None]:
        for some in drain(events.copy()):
            self._hold_events(some)
            yield 1 + len(some) // _EVENTS_PER_ITEM

    def _hold_events(self, events: list[WatchEvent]) -> None:
        for event in events:
            if not event.holder_count:
                self.held_event_count += 1
                self.held_event_bytes += len(event.encoded)
            event.holder_count += 1

    def _release(self, batch: EventBatch) -> None:
        if exceeds_step(len(batch.events)):
            self.backlog.append(Work(self._release_steps(batch.events)))
        else:
            self._release_events(batch.events)

    def _release_steps(self, events: list[WatchEvent]) -> Steps[None]:
        for some in drain(events):
            self._release_events(some)
            yield 1 + len(some) // _EVENTS_PER_ITEM

    def _release_events(self, events: list[WatchEvent]) -> None:
        for event in events:
            event.holder_count -= 1
            if not event.holder_count:
                self.held_event_count -= 1
                self.held_event_bytes -= len(event.encoded)
