import pytest

from miniet.errors import InvariantError
from miniet.mvcc import Event, EventType
from miniet.watch import EventBatch, WatchResponse
from miniet.watch.event_batch import WatchEvent
from miniet.watch.messages import STREAM_WATCH_ID
from miniet.watch.outbox import Outbox, QueuedEvents
from miniet.watch.undelivered import Undelivered
from tests.support.invariants import check_invariants
from tests.support.invariants.watch import check_undelivered


class Made:
    def __init__(self) -> None:
        self.account = Undelivered()
        self.call_count = 0
        self.outbox = self.new_outbox(responses_max=2)

    def new_outbox(self, *, responses_max: int) -> Outbox:
        return Outbox(
            self.account, self._call, responses_max=responses_max, controls_max=2
        )

    def _call(self) -> None:
        self.call_count += 1


@pytest.fixture
def made() -> Made:
    return Made()


def a_batch(*sizes: int) -> EventBatch:
    batch = EventBatch()
    for size in sizes:
        batch.add(WatchEvent(Event(EventType.PUT, b"k", 2, 2, bytes(size))))
    return batch


def events(watch_id: int, batch: EventBatch) -> QueuedEvents:
    return watch_id, 2, batch, False, False


def test_all_kinds_of_responses_keep_their_order(made: Made) -> None:
    outbox = made.outbox
    created, canceled = WatchResponse(0, 1, created=True), WatchResponse(0, 2)
    queued, tick = events(0, a_batch(5)), WatchResponse(0, 2)
    outbox.put_control(created)
    assert outbox.put(queued)
    assert outbox.put(tick)
    outbox.put_control(canceled)
    assert list(outbox) == [created, queued, tick, canceled]
    for room_count in (0, 1, 2, 2):
        outbox.remove(1)
        check_invariants(outbox)
        assert outbox.room_count == room_count
    check_undelivered(
        made.account, control_count=0, response_count=0, pending=[], kept=[]
    )


def test_on_output_is_called_when_the_queue_stops_being_empty(made: Made) -> None:
    outbox = made.outbox
    outbox.put_control(WatchResponse(0, 1))
    outbox.put(WatchResponse(0, 2))
    assert made.call_count == 1
    outbox.remove(1)
    outbox.put(WatchResponse(0, 3))
    assert made.call_count == 1
    outbox.remove(2)
    outbox.put(WatchResponse(0, 4))
    assert made.call_count == 2


def test_control_and_watcher_responses_have_separate_limits(made: Made) -> None:
    outbox = made.outbox
    outbox.put(WatchResponse(0, 2))
    outbox.put(WatchResponse(0, 3))
    assert (outbox.room_count, outbox.accepts_requests) == (0, True)
    assert not outbox.put(WatchResponse(0, 4))
    outbox.put_control(WatchResponse(0, 1))
    outbox.put_control(WatchResponse(1, 1))
    assert not outbox.accepts_requests
    outbox.remove(2)
    assert (outbox.room_count, outbox.accepts_requests) == (2, False)
    outbox.remove(1)
    assert outbox.accepts_requests


def test_progress_response_waits_while_a_watcher_is_behind(made: Made) -> None:
    outbox = made.outbox
    outbox.behind_count = 1
    outbox.request_progress(5)
    outbox.request_progress(5)
    outbox.answer_progress(6)
    assert len(outbox) == 0
    outbox.behind_count = 0
    with pytest.raises(InvariantError):
        check_invariants(outbox)
    outbox.answer_progress(7)
    check_invariants(outbox)
    assert list(outbox) == [WatchResponse(STREAM_WATCH_ID, 7)]


def test_shared_events_count_once_in_memory_bytes_but_per_watcher_in_pending_bytes(
    made: Made,
) -> None:
    account, outbox = made.account, made.outbox
    batch = a_batch(5, 7)
    for watch_id in range(2):
        outbox.put(events(watch_id, batch))
    account.enter_victims(batch)
    check_undelivered(
        account, control_count=0, response_count=2, pending=[batch, batch], kept=[batch]
    )
    assert account.pending_event_bytes == 2 * batch.byte_count
    assert account.victim_event_bytes == batch.byte_count
    assert account.held_event_bytes == batch.byte_count
    outbox.remove(1)
    account.leave_victims(batch)
    check_undelivered(
        account, control_count=0, response_count=1, pending=[batch], kept=[]
    )
    assert (account.held_event_count, account.events_total) == (2, 2)


def test_clearing_the_outbox_drops_all_responses_without_counting_them_as_sent(
    made: Made,
) -> None:
    outbox = made.outbox
    outbox.put(events(0, a_batch(5)))
    outbox.put_control(WatchResponse(0, 1))
    outbox.behind_count = 1
    outbox.request_progress(3)
    outbox.clear()
    outbox.behind_count = 0
    outbox.answer_progress(3)
    check_invariants(outbox)
    check_undelivered(
        made.account, control_count=0, response_count=0, pending=[], kept=[]
    )
    assert len(outbox) == 0
    assert made.account.events_total == 0
