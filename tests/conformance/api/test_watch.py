"""Watch: the requests of a stream and their answers."""

from typing import Any

import pytest

from tests.conformance.api.targets import Target
from tests.support.api_client import CallRefused, WatchCall

ALL = {"key": b"\x00", "range_end": b"\x00"}

EMPTY_RANGE = "mvcc: watcher range is empty"
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"


def said(response: Any) -> tuple[int, bool, bool, str]:
    """Return (watch id, created, canceled, cancel reason)."""
    return (
        response.watch_id,
        response.created,
        response.canceled,
        response.cancel_reason,
    )


def assert_usable(server: Target, stream: WatchCall) -> None:
    """Make a watcher on the stream and see that it hears of a put."""
    watch_id = stream.created(key=b"usable").watch_id
    server.call("Put", key=b"usable")
    response = stream.receive()
    assert (response.watch_id, len(response.events)) == (watch_id, 1)


def test_created_response_carries_the_current_revision(server: Target) -> None:
    server.put_all((b"a", b"1"))
    answer = server.watch(key=b"a").receive()
    assert said(answer) == (0, True, False, "")
    assert (answer.header.revision, list(answer.events)) == (2, [])
    assert answer.header.member_id == server.call("Status").leader


def test_created_response_precedes_historical_events(server: Target) -> None:
    server.put_all((b"a", b"1"))
    stream = server.watch(key=b"a", start_revision=1)
    assert stream.receive().created
    assert len(stream.receive().events) == 1


def test_automatic_ids_start_at_zero_and_skip_client_chosen_ids(server: Target) -> None:
    stream = server.watch()
    wanted = [0, 1, 0, 5, 0, -3, 0, 0, 0]
    given = [stream.created(key=b"a", watch_id=each).watch_id for each in wanted]
    assert given == [0, 1, 2, 5, 3, -3, 4, 6, 7]


def test_duplicate_id_is_rejected_and_the_stream_stays_open(server: Target) -> None:
    stream = server.watch(key=b"a", watch_id=5)
    assert said(stream.receive()) == (5, True, False, "")
    answer = stream.created(key=b"b", watch_id=5)
    assert said(answer) == (-1, True, True, DUPLICATE_ID)
    assert_usable(server, stream)


def test_watch_id_can_be_reused_after_the_watcher_is_cancelled(server: Target) -> None:
    stream = server.watch(key=b"a", watch_id=5)
    stream.receive()
    stream.cancel_watcher(5)
    assert said(stream.receive()) == (5, False, True, "")
    assert said(stream.created(key=b"b", watch_id=5)) == (5, True, False, "")


def test_automatic_ids_are_not_reused(server: Target) -> None:
    stream = server.watch(key=b"a")
    stream.receive()
    stream.cancel_watcher(0)
    stream.receive()
    assert stream.created(key=b"a").watch_id == 1


@pytest.mark.parametrize("range_end", [b"a", b"b"])
def test_empty_range_is_rejected_and_the_stream_stays_open(
    server: Target, range_end: bytes
) -> None:
    stream = server.watch()
    answer = stream.created(key=b"b", range_end=range_end)
    assert said(answer) == (-1, True, True, EMPTY_RANGE)
    assert_usable(server, stream)


def test_rejected_empty_range_does_not_consume_a_watch_id(server: Target) -> None:
    stream = server.watch()
    stream.created(key=b"b", range_end=b"a")
    assert stream.created(key=b"b").watch_id == 0


def test_empty_range_error_takes_precedence_over_a_duplicate_watch_id_error(
    server: Target,
) -> None:
    stream = server.watch(key=b"a", watch_id=5)
    stream.receive()
    answer = stream.created(key=b"b", range_end=b"a", watch_id=5)
    assert answer.cancel_reason == EMPTY_RANGE


def test_empty_key_is_treated_as_a_single_zero_byte(server: Target) -> None:
    stream = server.watch(key=b"")
    assert stream.receive().created
    server.put_all((b"a", b""), (b"\x00", b""), (b"\x00\x00", b""), (b"\x00", b"1"))
    found = stream.events(2)
    assert [event.kv.key for event in found] == [b"\x00", b"\x00"]


def test_empty_key_with_an_open_range_end_watches_all_keys(server: Target) -> None:
    stream = server.watch(key=b"", range_end=b"\x00")
    assert stream.receive().created
    server.put_all((b"\x00", b""), (b"a", b""))
    assert [event.kv.key for event in stream.events(2)] == [b"\x00", b"a"]


@pytest.mark.parametrize(
    ("key", "range_end", "expected"),
    [
        (b"a", b"", [b"a"]),
        (b"a", b"b", [b"a", b"a\x00", b"aa"]),
        (b"aa", b"\x00", [b"aa", b"b", b"\xff"]),
    ],
)
def test_range_end_selects_the_watched_keys(
    server: Target, key: bytes, range_end: bytes, expected: list[bytes]
) -> None:
    stream = server.watch(key=key, range_end=range_end)
    assert stream.receive().created
    server.put_all(*((each, b"") for each in (b"a", b"a\x00", b"aa", b"b", b"\xff")))
    found = stream.events(len(expected))
    assert [event.kv.key for event in found] == expected


# Start revisions


def test_watch_without_start_revision_receives_only_new_events(server: Target) -> None:
    server.put_all((b"a", b"1"))
    stream = server.watch(key=b"a")
    assert stream.receive().created
    server.put_all((b"a", b"2"))
    assert [event.kv.value for event in stream.events(1)] == [b"2"]


def test_watch_from_a_past_revision_receives_all_events_since(server: Target) -> None:
    server.put_all((b"a", b"1"), (b"a", b"2"), (b"b", b"3"), (b"a", b"4"))
    stream = server.watch(key=b"a", start_revision=3)
    assert stream.receive().created
    server.put_all((b"a", b"5"))
    assert [event.kv.value for event in stream.events(3)] == [b"2", b"4", b"5"]


def test_watch_from_a_future_revision_skips_earlier_events(server: Target) -> None:
    stream = server.watch(key=b"a", start_revision=4)
    assert stream.receive().header.revision == 1
    server.put_all((b"a", b"2"), (b"a", b"3"), (b"a", b"4"), (b"a", b"5"))
    assert [event.kv.mod_revision for event in stream.events(2)] == [4, 5]


def test_watch_from_a_compacted_revision_is_created_then_cancelled(
    server: Target,
) -> None:
    server.put_all((b"a", b"1"), (b"a", b"2"), (b"a", b"3"))
    server.call("Compact", revision=3, physical=True)
    stream = server.watch(key=b"a", start_revision=2)
    answer = stream.receive()
    assert said(answer) == (0, True, False, "")
    assert answer.header.revision == 4
    notice = stream.receive()
    assert said(notice) == (0, False, True, "")
    assert (notice.compact_revision, notice.header.revision) == (3, 0)
    assert notice.header.member_id == answer.header.member_id


def test_compacted_watchers_id_can_be_reused_only_after_the_client_cancels_it(
    server: Target,
) -> None:
    server.put_all((b"a", b"1"), (b"a", b"2"))
    server.call("Compact", revision=3)
    stream = server.watch(key=b"a", start_revision=2, watch_id=5)
    assert [stream.receive().canceled for _ in range(2)] == [False, True]
    assert stream.created(key=b"a", watch_id=5).cancel_reason == DUPLICATE_ID
    stream.cancel_watcher(5)
    assert said(stream.receive()) == (5, False, True, "")
    assert stream.created(key=b"a", watch_id=5).watch_id == 5


def test_watch_from_the_compact_revision_receives_retained_events(
    server: Target,
) -> None:
    server.put_all((b"a", b"1"), (b"b", b"2"), (b"a", b"3"), (b"b", b"4"))
    server.call("Compact", revision=4, physical=True)
    stream = server.watch(**ALL, start_revision=4)
    assert stream.receive().created
    assert [event.kv.value for event in stream.events(2)] == [b"3", b"4"]


@pytest.mark.parametrize("start", [-2, -(2**63)])
def test_negative_start_revision_fails_as_compacted_even_before_any_compaction(
    server: Target, start: int
) -> None:
    stream = server.watch(key=b"a", start_revision=start)
    if server.release.refuses_negative_watches:
        reason = "etcdserver: mvcc: required revision has been compacted"
        assert said(stream.receive()) == (-1, True, True, reason)
        return
    assert said(stream.receive()) == (0, True, False, "")
    notice = stream.receive()
    assert said(notice) == (0, False, True, "")
    assert (notice.compact_revision, notice.header.revision) == (-1, 0)


def test_watch_from_a_negative_revision_is_cancelled_after_a_compaction(
    server: Target,
) -> None:
    server.put_all((b"a", b"1"), (b"a", b"2"))
    server.call("Compact", revision=2)
    stream = server.watch(key=b"a", start_revision=-1)
    answer = stream.receive()
    assert answer.created
    if not answer.canceled:
        assert stream.receive().compact_revision == 2


# Cancel and progress


def test_cancel_response_carries_the_current_revision(server: Target) -> None:
    stream = server.watch(key=b"a")
    stream.receive()
    server.put_all((b"b", b"1"))
    stream.cancel_watcher(0)
    answer = stream.receive()
    assert said(answer) == (0, False, True, "")
    assert (answer.header.revision, answer.compact_revision) == (2, 0)


def test_cancelled_watcher_receives_no_more_events(server: Target) -> None:
    stream = server.watch(key=b"a")
    stream.create(key=b"b")
    stream.receive(), stream.receive()
    stream.cancel_watcher(0)
    assert stream.receive().canceled
    server.put_all((b"a", b"1"), (b"b", b"1"))
    assert stream.receive().watch_id == 1


@pytest.mark.parametrize("watch_id", [1, -1, 2**62])
def test_cancel_of_an_unknown_id_gets_no_response(
    server: Target, watch_id: int
) -> None:
    stream = server.watch(key=b"a")
    stream.receive()
    stream.cancel_watcher(watch_id)
    stream.cancel_watcher(0)
    assert said(stream.receive()) == (0, False, True, "")


def test_progress_request_gets_a_stream_wide_response(server: Target) -> None:
    stream = server.watch(key=b"a")
    stream.receive()
    server.put_all((b"b", b"1"))
    stream.request_progress()
    answer = stream.receive()
    assert said(answer) == (-1, False, False, "")
    assert (answer.header.revision, list(answer.events)) == (2, [])


@pytest.mark.parametrize("start", [None, 99], ids=["no watcher", "of the future"])
def test_etcd_version_decides_whether_an_early_progress_request_is_dropped(
    server: Target, start: int | None
) -> None:
    stream = server.watch()
    if start is not None:
        stream.create(key=b"b", start_revision=start)
        stream.receive()
    stream.request_progress()
    # Whatever comes first: the answer, or that to the next request.
    stream.create(key=b"a", watch_id=7)
    release = server.release
    is_dropped = (
        release.progress_waits_for_start if start else release.progress_needs_watcher
    )
    assert stream.receive().watch_id == (7 if is_dropped else -1)


def test_empty_request_is_ignored(server: Target) -> None:
    stream = server.watch()
    stream.send(b"")
    assert_usable(server, stream)


# The end


def test_half_closed_stream_still_delivers_events(server: Target) -> None:
    stream = server.watch(key=b"a")
    stream.receive()
    stream.half_close()
    server.put_all((b"a", b"1"), (b"a", b"2"))
    assert len(stream.events(2)) == 2


def test_connection_stays_usable_after_a_stream_is_cancelled(server: Target) -> None:
    stream = server.watch(key=b"a")
    stream.receive()
    stream.cancel()
    with pytest.raises(CallRefused) as caught:
        stream.receive()
    assert caught.value.refusal.code == "CANCELLED"
    assert_usable(server, server.watch())
