from itertools import product

import pytest

from miniet.mvcc import Event, EventType
from miniet.watch import WatchCreate
from miniet.watch.errors import WatcherStateError
from miniet.watch.outbox import Outbox
from miniet.watch.undelivered import Undelivered
from miniet.watch.watcher import TRANSITIONS, Watcher, WatcherChange, WatcherState

NEW, SYNCED, UNSYNCED, VICTIM, COMPACTED, CANCELED = WatcherState


def a_watcher(**options: object) -> Watcher:
    request = WatchCreate(**{"key": b"k", **options})  # type: ignore[arg-type]
    outbox = Outbox(Undelivered(), lambda: None, responses_max=1, controls_max=1)
    return Watcher(request, 7, outbox)


@pytest.mark.parametrize(
    ("state", "change"), list(product(WatcherState, WatcherChange))
)
def test_state_transitions_match_the_transition_table(
    state: WatcherState, change: WatcherChange
) -> None:
    watcher = a_watcher()
    watcher.state = state
    expected = TRANSITIONS.get((state, change))
    if expected is None:
        with pytest.raises(WatcherStateError):
            watcher.change(change)
        assert watcher.state is state
    else:
        watcher.change(change)
        assert watcher.state is expected


def test_watcher_can_reach_every_state_and_ends_canceled() -> None:
    reachable = {NEW} | set(TRANSITIONS.values())
    assert reachable == set(WatcherState)
    assert not [change for state, change in TRANSITIONS if state is CANCELED]
    for state in (SYNCED, UNSYNCED, VICTIM, COMPACTED):
        assert TRANSITIONS[state, WatcherChange.CANCEL] is CANCELED


def test_is_behind_is_true_only_for_unsynced_and_victim_watchers() -> None:
    watcher = a_watcher()
    behind = set()
    for state in WatcherState:
        watcher.state = state
        if watcher.is_behind:
            behind.add(state)
    assert behind == {UNSYNCED, VICTIM}


@pytest.mark.parametrize(
    ("no_put", "no_delete", "min_revision", "wanted"),
    [
        (False, False, 5, {EventType.PUT, EventType.DELETE}),
        (True, False, 5, {EventType.DELETE}),
        (False, True, 5, {EventType.PUT}),
        (True, True, 5, set()),
        (False, False, 6, set()),
    ],
)
def test_watcher_selects_events_by_its_filters_and_min_revision(
    no_put: bool, no_delete: bool, min_revision: int, wanted: set[EventType]
) -> None:
    watcher = a_watcher(no_put=no_put, no_delete=no_delete)
    watcher.min_revision = min_revision
    events = [Event(type, b"k", 5, 0, b"") for type in EventType]
    assert {event.type for event in events if watcher.wants(event)} == wanted


@pytest.mark.parametrize(
    ("start", "min_revision", "compact_revision", "compacted"),
    [
        (4, 4, 5, True),
        (5, 5, 5, False),  # asked for what is left
        (3, 5, 5, True),  # was on the way, may have lost a deletion
        (6, 6, 5, False),
        (3, 6, 5, False),
        (1, 1, -1, False),
        (-1, -1, -1, True),
        (-5, -5, -1, True),
    ],
)
def test_is_compacted_compares_min_revision_with_the_compact_revision(
    start: int, min_revision: int, compact_revision: int, compacted: bool
) -> None:
    watcher = a_watcher(start_revision=start)
    watcher.min_revision = min_revision
    assert watcher.is_compacted(compact_revision, False) is compacted
    # Where deletions stay, nothing is lost at the compact revision itself.
    lost = compacted and min_revision != compact_revision
    assert watcher.is_compacted(compact_revision, True) is (lost or min_revision < 0)


@pytest.mark.parametrize(
    ("key", "range_end", "empty"),
    [
        (b"k", b"", False),
        (b"k", b"\x00", False),
        (b"k", b"l", False),
        (b"k", b"k", True),
        (b"k", b"a", True),
        (b"", b"\x00", False),
        (b"", b"\x00\x00", False),
    ],
)
def test_range_is_empty_detects_ranges_that_match_no_key(
    key: bytes, range_end: bytes, empty: bool
) -> None:
    assert a_watcher(key=key, range_end=range_end).range_is_empty is empty


def test_empty_key_is_normalized_to_a_zero_byte() -> None:
    assert a_watcher(key=b"").key == b"\x00"


def test_watcher_copies_its_key_and_range_end() -> None:
    key, end = bytes(bytearray(b"key-1")), bytes(bytearray(b"key-2"))
    watcher = a_watcher(key=key, range_end=memoryview(end))
    assert (watcher.key, watcher.range_end) == (key, end)
    assert watcher.key is not key
    assert watcher.range_end is not end
