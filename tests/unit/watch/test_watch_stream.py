from typing import Any

import pytest

from miniet.mvcc import Event, EventType
from miniet.releases import release_of
from miniet.watch import EventBatch, previous_pairs
from miniet.watch.errors import WatchStreamClosedError
from miniet.watch.event_batch import WatchEvent
from miniet.watch.messages import CancelReason
from tests.support.watch_rig import Client, Rig


@pytest.fixture
def rig() -> Rig:
    return Rig()


@pytest.fixture
def client(rig: Rig) -> Client:
    return rig.client()


# Creating


def test_created_response_has_id_and_current_revision(rig: Rig, client: Client) -> None:
    rig.put_many(b"x", 3)
    client.create(b"a")
    (answer,) = client.read()
    assert (answer.created, answer.canceled) == (True, False)
    assert (answer.watch_id, answer.revision) == (0, 4)
    assert not answer.events


@pytest.mark.parametrize(
    ("wanted", "given"),
    [
        ([0, 0, 0], [0, 1, 2]),
        ([1, 0, 0], [1, 0, 2]),
        ([7, 0, -3], [7, 0, -3]),
        ([1, 2, 0, 0], [1, 2, 0, 3]),
    ],
)
def test_watch_id_is_the_requested_id_or_the_next_free_id(
    client: Client, wanted: list[int], given: list[int]
) -> None:
    for watch_id in wanted:
        client.create(b"a", watch_id=watch_id)
    assert [answer.watch_id for answer in client.read()] == given


def test_automatic_ids_are_not_reused(client: Client) -> None:
    client.create(b"a")
    client.cancel(0)
    client.create(b"a")
    assert [answer.watch_id for answer in client.read()] == [0, 0, 1]


def test_duplicate_id_is_rejected_and_the_stream_stays_usable(
    rig: Rig, client: Client
) -> None:
    client.create(b"a", watch_id=5)
    client.create(b"b", watch_id=5)
    rig.put(b"a")
    client.read()
    (refused,) = client.refused
    assert (refused.created, refused.canceled, refused.watch_id) == (True, True, -1)
    assert refused.cancel_reason == CancelReason.DUPLICATE_ID
    assert [change.key for change in client.changes(5)] == [b"a"]


def test_empty_range_error_takes_precedence_over_duplicate_id(client: Client) -> None:
    client.create(b"a", watch_id=5)
    client.create(b"b", b"b", watch_id=5)
    client.read()
    (refused,) = client.refused
    assert refused.cancel_reason == "mvcc: watcher range is empty"
    assert refused.watch_id == -1


def test_rejected_watcher_consumes_no_id(client: Client) -> None:
    client.create(b"a", watch_id=1)
    client.create(b"a")
    client.create(b"b", b"b")
    client.cancel(1)
    client.create(b"a")
    assert [answer.watch_id for answer in client.read()] == [1, 0, -1, 1, 1]


def test_response_to_a_rejected_create_is_sent_in_request_order(client: Client) -> None:
    client.create(b"a")
    client.stream.refuse_create("etcdserver: permission denied")
    client.stream.create(client.asked[0][0])
    first, second, third = client.stream.take(9)
    assert (first.watch_id, third.watch_id) == (0, 1)
    assert (second.created, second.canceled, second.watch_id) == (True, True, -1)
    assert second.cancel_reason == "etcdserver: permission denied"


@pytest.mark.parametrize(
    ("key", "range_end", "heard"),
    [
        (b"b", b"", [b"b"]),
        (b"b", b"c", [b"b", b"ba"]),
        (b"b", b"\x00", [b"b", b"ba", b"c"]),
        (b"", b"\x00", [b"\x00", b"a", b"b", b"ba", b"c"]),
        (b"", b"", [b"\x00"]),
    ],
)
def test_watcher_receives_only_events_in_its_range(
    rig: Rig, client: Client, key: bytes, range_end: bytes, heard: list[bytes]
) -> None:
    client.create(key, range_end)
    client.create(key, range_end, start_revision=1)
    for each in (b"\x00", b"a", b"b", b"ba", b"c"):
        rig.put(each)
    client.drain()
    assert [change.key for change in client.changes(0)] == heard
    assert client.changes(0) == client.changes(1)


def test_watcher_with_a_future_start_revision_skips_earlier_events(
    rig: Rig, client: Client
) -> None:
    client.create(b"a", start_revision=4)
    rig.put_many(b"a", 4)
    client.read()
    assert [change.revision for change in client.changes(0)] == [4, 5]


@pytest.mark.parametrize("start", [-1, -5])
@pytest.mark.parametrize("compacted_at", [-1, 3])
def test_watcher_with_a_negative_start_revision_is_canceled_as_compacted(
    rig: Rig, client: Client, start: int, compacted_at: int
) -> None:
    rig.put_many(b"a", 5)
    if compacted_at > 0:
        rig.compact(compacted_at)
    client.create(b"a", start_revision=start)
    created, notice = client.drain()
    assert created.created
    assert not created.canceled
    assert (notice.canceled, notice.compact_revision) == (True, compacted_at)
    assert (notice.revision, notice.cancel_reason, notice.events) == (0, "", ())


# Cancelling


def test_cancel_response_follows_queued_events_and_stops_new_events(
    rig: Rig, client: Client
) -> None:
    client.create(b"a")
    rig.put(b"a")
    client.cancel(0)
    rig.put(b"a")
    created, events, canceled = client.read()
    assert created.created
    assert len(events.events) == 1
    assert (canceled.canceled, canceled.watch_id, canceled.revision) == (True, 0, 2)
    assert canceled.compact_revision == 0


def test_cancel_of_an_unknown_id_gets_no_response(client: Client) -> None:
    client.cancel(3)
    assert client.read() == []


def test_cancelled_id_can_be_reused(rig: Rig, client: Client) -> None:
    client.create(b"a", watch_id=5)
    rig.put(b"a")
    client.cancel(5)
    client.create(b"b", watch_id=5)
    rig.put(b"b")
    client.read()
    assert [change.key for change in client.changes(5)] == [b"b"]
    assert [change.key for change in client.over[0].changes] == [b"a"]


def test_id_of_a_compacted_watcher_stays_in_use_until_cancelled(
    rig: Rig, client: Client
) -> None:
    rig.put_many(b"a", 5)
    rig.compact(4)
    client.create(b"a", start_revision=2, watch_id=5)
    client.drain()
    assert rig.watch.statistics().watcher_count == 0
    assert rig.watch.statistics().compacted_count == 1
    client.create(b"a", watch_id=5)
    client.read()
    assert client.refused[0].cancel_reason == CancelReason.DUPLICATE_ID
    client.cancel(5)
    client.create(b"a", watch_id=5)
    assert [answer.canceled for answer in client.read()] == [True, False]
    assert rig.watch.statistics().compacted_count == 0


# What is sent


@pytest.mark.parametrize(
    ("filters", "heard"),
    [
        ({}, [2, 3, 4]),
        ({"no_put": True}, [3]),
        ({"no_delete": True}, [2, 4]),
        ({"no_put": True, "no_delete": True}, []),
    ],
)
def test_filters_drop_events_without_sending_empty_responses(
    rig: Rig, client: Client, filters: dict[str, Any], heard: list[int]
) -> None:
    client.create(b"a", **filters)
    client.create(b"a", **filters, start_revision=1)
    rig.put(b"a")
    rig.write({b"a": None})
    rig.put(b"a")
    responses = client.drain()
    assert [change.revision for change in client.changes(0)] == heard
    assert [change.revision for change in client.changes(1)] == heard
    assert all(response.events for response in responses if not response.created)


def test_prev_kv_is_included_except_for_key_creations(rig: Rig, client: Client) -> None:
    client.create(b"a", prev_kv=True)
    client.create(b"a", prev_kv=True, start_revision=1)
    client.create(b"a")
    for value in (b"1", b"2", None, b"3"):
        rig.write({b"a": value})
    client.drain()
    expected = [None, b"1", b"2", None]
    assert [change.previous for change in client.changes(0)] == expected
    assert [change.previous for change in client.changes(1)] == expected
    assert [change.previous for change in client.changes(2)] == [None] * 4


def test_prev_kv_of_a_created_key_does_not_read_the_store(
    rig: Rig, client: Client
) -> None:
    client.create(b"a", prev_kv=True)
    rig.put(b"a")
    before = rig.store.statistics().range_total
    client.read()
    assert rig.store.statistics().range_total == before


def test_prev_kv_is_omitted_when_compacted(rig: Rig, client: Client) -> None:
    client.create(b"a", prev_kv=True)
    rig.put_many(b"a", 3)
    rig.compact(3)
    client.read()
    # The pair before revision 4 is that of 3, which is the oldest one left.
    assert [change.previous for change in client.changes(0)] == [None, None, b"1"]


def previous_watchers(rig, count):
    clients = [rig.client() for _ in range(count)]
    for client in clients:
        client.create(b"a", prev_kv=True)
        client.read()
    return clients


def test_watchers_share_the_read_of_a_previous_value(rig):
    clients = previous_watchers(rig, 5)
    rig.put_many(b"a", 4)
    before = rig.store.statistics().range_total
    for client in clients:
        client.read()
        assert [c.previous for c in client.changes(0)] == [None, b"0", b"1", b"2"]
    # The cache is emptied when the last response leaves, just before that one's read.
    assert rig.store.statistics().range_total - before == 3 + 1
    assert rig.watch._undelivered.previous_pairs.byte_count == 0


def test_prev_kv_cached_for_another_watcher_is_omitted_after_compaction(rig):
    early, late = previous_watchers(rig, 2)
    rig.put_many(b"a", 3)
    early.read()
    rig.compact(3)
    late.read()
    assert [change.previous for change in early.changes(0)] == [None, b"0", b"1"]
    assert [change.previous for change in late.changes(0)] == [None, None, b"1"]


def test_prev_kv_cache_is_bounded_in_bytes(rig):
    reader, _ = previous_watchers(rig, 2)
    sizes = []
    for _ in range(12):
        rig.put(b"a", bytes(1_000_000))
        reader.read()
        sizes.append(rig.watch._undelivered.previous_pairs.byte_count)
    assert 3_000_000 < max(sizes) <= previous_pairs.BYTES_MAX


def test_transaction_events_arrive_in_order_in_one_response(
    rig: Rig, client: Client
) -> None:
    client.create(b"a", b"z")
    client.create(b"b", b"c", start_revision=1)
    rig.put(b"b")
    rig.write({b"c": b"1", b"b": None, b"a": b"2"})
    responses = client.drain()
    assert [c.key for c in client.changes(0) if c.revision == 3] == [b"c", b"b", b"a"]
    assert [len(r.events) for r in responses if r.watch_id == 0] == [0, 1, 3]
    assert [c.key for c in client.changes(1)] == [b"b", b"b"]


def test_large_responses_are_fragmented_only_when_requested() -> None:
    rig = Rig(fragment_bytes=1000)
    client = rig.client()
    client.create(b"a", b"b", fragment=True)
    client.create(b"a", b"b")
    rig.write({b"a%d" % number: bytes(300) for number in range(6)})
    responses = [r for r in client.read() if r.events]
    split = [r for r in responses if r.watch_id == 0]
    assert [r.fragment for r in split] == [True, True, False]
    assert {r.revision for r in split} == {2}
    assert [len(r.events) for r in responses if r.watch_id == 1] == [6]
    assert client.changes(0) == client.changes(1)


def test_responses_beyond_the_requested_count_stay_queued(
    rig: Rig, client: Client
) -> None:
    client.create(b"a")
    rig.put_many(b"a", 3)
    assert len(client.read(2)) == 2
    assert client.stream.has_output
    assert len(client.read(9)) == 2
    assert not client.stream.has_output


def test_output_callback_fires_once_until_the_queue_is_drained(
    rig: Rig, client: Client
) -> None:
    client.create(b"a")
    rig.put_many(b"a", 3)
    assert client.call_count == 1
    client.read(2)
    rig.put(b"a")
    assert client.call_count == 1
    client.read()
    rig.put(b"a")
    assert client.call_count == 2


def test_unread_responses_pause_request_processing(client: Client) -> None:
    accepted = 0
    while client.stream.accepts_requests:
        client.create(b"a")
        accepted += 1
    assert accepted == 16
    client.read(1)
    assert client.stream.accepts_requests


# Progress


def test_progress_request_responds_immediately_when_all_are_synced(
    rig: Rig, client: Client
) -> None:
    client.stream.request_progress()
    client.create(b"a")
    rig.put(b"a")
    rig.put(b"b")
    client.stream.request_progress()
    assert [(r.watch_id, r.revision) for r in client.read()] == [
        (-1, 1),
        (0, 1),
        (0, 2),
        (-1, 3),
    ]


def test_progress_request_waits_for_unsynced_watchers(rig: Rig, client: Client) -> None:
    rig.put_many(b"a", 3)
    client.create(b"a", start_revision=2)
    client.create(b"b")
    client.stream.request_progress()
    client.read()
    assert client.progress == []
    client.drain()
    assert [response.revision for response in client.progress] == [4]
    assert len(client.changes(0)) == 3


@pytest.mark.parametrize(
    ("start_revision", "last_answering", "first_silent"),
    [(None, "3.5.7", "3.5.8"), (2, "3.5.12", "3.5.13"), (99, "3.5.21", "3.5.22")],
    ids=["no watcher", "unsynced watcher", "future watcher"],
)
def test_patch_release_decides_whether_a_progress_request_is_answered(
    start_revision: int | None, last_answering: str, first_silent: str
) -> None:
    for version, revisions in (last_answering, [4]), (first_silent, []):
        rig = Rig(release=release_of(version))
        client = rig.client()
        rig.put_many(b"a", 3)
        if start_revision is not None:
            client.create(b"a", start_revision=start_revision)
        client.stream.request_progress()
        client.drain()
        assert [response.revision for response in client.progress] == revisions


def test_progress_request_waits_for_victims() -> None:
    rig = Rig(buffer_responses_max=1)
    client = rig.client()
    client.create(b"a")
    rig.put_many(b"a", 3)
    client.stream.request_progress()
    client.read()
    assert client.progress == []
    client.drain()
    assert [response.revision for response in client.progress] == [4]


def test_progress_is_sent_when_the_last_unsynced_watcher_is_cancelled(
    rig: Rig, client: Client
) -> None:
    rig.put_many(b"a", 3)
    client.create(b"a", start_revision=2)
    client.stream.request_progress()
    client.cancel(0)
    client.read()
    assert [response.revision for response in client.progress] == [4]


def test_progress_ticks_go_to_synced_watchers_that_had_no_events(rig: Rig) -> None:
    client = rig.client()
    for key in (b"quiet", b"busy"):
        client.create(key, progress_notify=True)
    client.create(b"quiet")
    client.create(b"quiet", progress_notify=True, start_revision=1)
    rig.put(b"busy")
    rig.clock.advance(661)
    rig.watch.step_progress()
    client.read()
    assert [(r.watch_id, r.revision) for r in client.progress] == [(0, 2)]
    client.drain()
    rig.clock.advance(661)
    rig.watch.step_progress()
    rig.watch.step_progress()
    client.read()
    assert [r.watch_id for r in client.progress] == [0, 0, 1, 3]


def test_progress_tick_jitter_is_at_most_a_tenth_of_the_interval(rig: Rig) -> None:
    clients = [rig.client() for _ in range(20)]
    for client in clients:
        client.create(b"a", progress_notify=True)
        client.read()
    rig.clock.advance(599)
    rig.watch.step_progress()
    assert not any(client.read() for client in clients)
    rig.clock.advance(31)
    rig.watch.step_progress()
    early = sum(bool(client.read()) for client in clients)
    assert 0 < early < 20
    rig.clock.advance(31)
    rig.watch.step_progress()
    assert early + sum(bool(client.read()) for client in clients) == 20


def test_progress_tick_is_skipped_when_the_buffer_is_full() -> None:
    rig = Rig(buffer_responses_max=1)
    client = rig.client()
    client.create(b"a")
    client.create(b"b", progress_notify=True)
    rig.put(b"a")
    rig.clock.advance(661)
    rig.watch.step_progress()
    client.read()
    assert client.progress == []


def test_fragments_of_identical_watchers_are_not_interleaved() -> None:
    rig = Rig(fragment_bytes=1000)
    client = rig.client()
    for _ in range(2):
        client.create(b"a", b"b", fragment=True)
    client.read()
    batch = EventBatch()
    for _ in range(3):
        batch.add(WatchEvent(Event(EventType.PUT, b"a", 2, 2, bytes(600))))
    for watcher in client.stream.watchers():
        watcher.send(2, batch)
    taken = client.stream.take(2)
    assert [r.watch_id for r in taken] == [0, 0, 0, 1, 1, 1]


# Closing


def test_close_releases_all_watchers_and_queued_responses() -> None:
    rig = Rig(buffer_responses_max=1)
    empty = rig.watch.statistics()
    client = rig.client()
    client.create(b"a")
    client.create(b"a", b"b")
    client.create(b"a", start_revision=1)
    rig.put_many(b"a", 2)
    client.stream.request_progress()
    client.stream.close()
    client.stream.close()
    rig.check()
    assert rig.watch.statistics() == empty
    assert not client.stream.has_output
    rig.put(b"a")
    rig.watch.step_progress()
    assert client.call_count == 1


def test_closed_stream_rejects_requests(client: Client) -> None:
    client.stream.close()
    with pytest.raises(WatchStreamClosedError):
        client.create(b"a")
    with pytest.raises(WatchStreamClosedError):
        client.stream.cancel(0)
    with pytest.raises(WatchStreamClosedError):
        client.stream.request_progress()
