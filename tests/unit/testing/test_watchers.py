"""Which responses an open watcher may get."""

import pytest

from miniet.pb.rpc_pb2 import WatchResponse
from miniet.releases import release_of
from miniet.testing.api import (
    CancelWatcher,
    Change,
    Compact,
    OpenWatcher,
    Put,
    ReadEvents,
    RequestProgress,
)
from miniet.testing.properties import CrashError, Property, play
from tests.unit.testing.model_stream import ScriptedStream, event
from tests.unit.testing.test_histories import Correct

WRITES = [Put(b"a"), Put(b"a"), Put(b"a"), Compact(3), Compact(4)]
# The second watcher makes the client read every response; its event comes last.
LAST = WatchResponse(watch_id=1, events=[event(Change(5, 0, b"z", b"", 5, 1))])
DELIVERY, PROGRESS = Property.DELIVERY, Property.PROGRESS


def puts(*revisions):
    changes = (Change(each, 0, b"a", b"", 2, each - 1) for each in revisions)
    return WatchResponse(events=map(event, changes))


def notice(revision):
    return WatchResponse(compact_revision=revision, canceled=True)


def progress(revision):
    return WatchResponse(watch_id=-1, header={"revision": revision})


def violated(history, responses):
    server = Correct()
    server.open_stream = lambda: ScriptedStream(*responses, LAST)
    history = [*history, Put(b"z"), RequestProgress(), ReadEvents(), ReadEvents()]
    found = play(history, server, release=release_of("3.6"))
    return next((each.property for each in found), None)


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ([puts(2), puts(3, 4)], None),
        ([notice(3)], None),
        ([puts(2), notice(4)], None),
        ([puts(2, 3), progress(3), puts(4)], None),
        ([], DELIVERY),
        ([puts(2, 3)], DELIVERY),
        ([puts(2, 4)], DELIVERY),
        ([puts(2, 3), puts(3, 4)], DELIVERY),
        ([puts(2, 4, 3)], DELIVERY),
        ([puts(3), notice(4)], DELIVERY),
        ([puts(2, 3), notice(4)], DELIVERY),  # revision 4 is still there
        ([notice(5)], DELIVERY),
        ([notice(4), notice(4)], DELIVERY),
        ([notice(4), puts(4)], DELIVERY),
        ([WatchResponse(compact_revision=4)], DELIVERY),
        ([WatchResponse(canceled=True)], DELIVERY),
        ([puts(2), progress(3), puts(3, 4)], PROGRESS),
        ([progress(2), notice(4)], PROGRESS),
        ([WatchResponse(header={"revision": 2}), puts(2, 3, 4)], PROGRESS),
    ],
)
def test_watcher_gets_every_event_or_one_compaction_notice(responses, expected):
    history = [OpenWatcher(1, b"a"), OpenWatcher(2, b"z"), *WRITES]
    assert violated(history, responses) is expected


@pytest.mark.parametrize(
    ("responses", "expected"),
    [([notice(4)], None), ([], DELIVERY), ([puts(3, 4)], DELIVERY)],
)
def test_watcher_at_a_compacted_revision_gets_only_a_compaction_notice(
    responses, expected
):
    history = [*WRITES, OpenWatcher(1, b"a", b"", 3), OpenWatcher(2, b"z")]
    assert violated(history, responses) is expected


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ([puts(2), WatchResponse(canceled=True), progress(4)], None),
        ([notice(4), WatchResponse(canceled=True)], None),
        ([puts(3), WatchResponse(canceled=True)], DELIVERY),
        ([WatchResponse(canceled=True), puts(2)], DELIVERY),
    ],
)
def test_canceled_watcher_may_miss_only_its_last_events(responses, expected):
    history = [OpenWatcher(1, b"a"), OpenWatcher(2, b"z"), *WRITES, CancelWatcher(1)]
    assert violated(history, responses) is expected


@pytest.mark.parametrize(("start", "expected"), [(0, DELIVERY), (1, None)])
def test_idle_watcher_may_get_a_compaction_notice_only_while_it_catches_up(
    start, expected
):
    history = [OpenWatcher(1, b"idle", b"", start), OpenWatcher(2, b"z"), *WRITES]
    assert violated(history, [notice(4)]) is expected


def play_with_failing_close(history, error, **options):
    class FailsToClose(ScriptedStream):
        def close(self):
            raise error

    server = Correct()
    server.open_stream, server.send = FailsToClose, options.pop("send", server.send)
    return play([OpenWatcher(0, b"a"), *history], server, **options)


@pytest.mark.parametrize("error", [CrashError("gone"), OSError()], ids=repr)
def test_cleanup_error_does_not_mask_an_earlier_failure(error):
    [lost] = play_with_failing_close([Put(b"a"), ReadEvents()], error)
    assert lost.property is DELIVERY
    [wrong] = play_with_failing_close([Put(b"a")], error, send=repr)
    assert wrong.property is Property.WRITES
    unfinished = play_with_failing_close([Put(b"a")], error, send=repr)
    assert next(unfinished) == wrong
    unfinished.close()
    with pytest.raises(KeyError):
        next(play_with_failing_close([], error, after={}.pop))


def test_server_crash_during_cleanup_is_reported_as_an_availability_violation():
    [found] = play_with_failing_close([Put(b"a")], CrashError("gone"))
    assert (found.property, found.actual) == (Property.AVAILABILITY, ["gone"])
    assert found.history == [OpenWatcher(0, b"a"), Put(b"a")]
