"""Watchers are listed with their state and the events that wait for them."""

from miniet.common.steps import finish
from miniet.memory.inspection.holders import Amount
from miniet.memory.inspection.live_watchers import WatcherScan
from miniet.memory.inspection.model import Size
from miniet.memory.inspection.selection import Selection
from tests.support.watch_rig import Rig


def scan(rig, key=None, limit=10):
    before, events = rig.watch.statistics(), Amount()
    found = WatcherScan(rig.watch, Selection(key, False, limit))
    if key is not None:
        finish(found.count_steps(events))
    described = found.describe(Size(miniet_bytes=0, etcd_bytes=0))
    assert rig.watch.statistics() == before
    return described, events


def busy_rig():
    """A victim on `a` with a full queue, an unsynced watcher, and two synced ones."""
    rig = Rig(buffer_responses_max=2)
    stalled, reading = rig.client(), rig.client()
    stalled.create(b"a")
    reading.create(b"b", b"d")
    reading.create(b"\0", b"\0")
    for _ in range(4):
        rig.put(b"a")
        reading.read()
    reading.create(b"x/", b"x0", start_revision=2)
    return rig


def test_victim_watchers_are_listed_first_with_their_pending_events():
    found, _ = scan(busy_rig())
    assert [
        (w.stream, w.key, w.range_end, w.is_prefix, w.state, w.next_revision)
        for w in found.watchers
    ] == [
        (1, "a", "", False, "victim", 5),
        (2, "x/", "", True, "unsynced", 2),
        (2, "", "", True, "synced", 6),
        (2, "b", "d", False, "synced", 6),
    ]
    victim = found.watchers[0]
    assert (victim.queued_count, victim.queue_limit) == (2, 2)
    assert [(e.revision, e.key, e.is_in_victim_batch) for e in victim.events] == [
        (2, "a", False),
        (3, "a", False),
        (4, "a", True),
    ]
    assert victim.event_bytes == found.event_bytes


def test_truncated_watcher_list_omits_synced_watchers_first():
    found, _ = scan(busy_rig(), limit=2)
    assert [each.state for each in found.watchers] == ["victim", "unsynced"]
    assert found.omitted_count == 2


def test_key_filter_selects_watchers_whose_range_contains_the_key():
    found, events = scan(busy_rig(), b"c")
    assert {each.key for each in found.watchers} == {"", "b"}
    assert (found.omitted_count, events.count) == (0, 0)


def test_shared_event_is_counted_once():
    rig = Rig()
    for _ in range(3):
        rig.client().create(b"a")
    rig.write({b"a": bytes(1_000), b"b": b"unwatched"})
    found, events = scan(rig, b"a")
    assert [each.event_count for each in found.watchers] == [1, 1, 1]
    assert (events.count, events.size_bytes) == (1, found.event_bytes)
