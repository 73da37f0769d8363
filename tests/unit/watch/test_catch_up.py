from collections.abc import Iterator
from random import Random

from miniet.common.steps import finish
from miniet.mvcc import Event, EventType
from miniet.watch import WatchCreate
from miniet.watch.catch_up import CatchUp
from miniet.watch.outbox import Outbox
from miniet.watch.undelivered import Undelivered
from miniet.watch.watcher import Watcher

OUTBOX = Outbox(Undelivered(), lambda: None, responses_max=1, controls_max=1)


class History:
    """Changes of `keys`, one key after the other, from revision 2 on."""

    def __init__(self, *keys: bytes, each: int = 1, size: int = 10) -> None:
        self.read_count = 0
        self.current = len(keys) + 1
        self._keys, self._each, self._size = keys, each, size

    def __iter__(self) -> Iterator[Event]:
        for revision, key in enumerate(self._keys, 2):
            for _ in range(self._each):
                self.read_count += 1
                yield Event(EventType.PUT, key, revision, revision, bytes(self._size))


def watchers_of(*keys: bytes, start: int = 2) -> list[Watcher]:
    return [Watcher(WatchCreate(key, start_revision=start), 0, OUTBOX) for key in keys]


def a_pass(watchers: list[Watcher], **limits: int) -> CatchUp:
    bounds = {"batch_revisions_max": 1000, "events_max": 1000, "bytes_max": 10_000}
    catch_up = CatchUp(Random(1), **{**bounds, **limits})
    for watcher in watchers:
        catch_up.add(watcher)
    return catch_up


def revisions(catch_up: CatchUp, watcher: Watcher) -> list[int]:
    batch = catch_up.take_batch(watcher)
    return [event.mod_revision for event in batch.events] if batch else []


def test_catch_up_reads_all_past_revisions_and_groups_the_events_by_watcher() -> None:
    a, b, c = watchers_of(b"a", b"b", b"c")
    history = History(b"a", b"b", b"a")
    catch_up = a_pass([a, b, c])
    assert finish(catch_up.read_steps(history, history.current)) == 5
    assert [revisions(catch_up, w) for w in (a, b, c)] == [[2, 4], [3], []]


def test_identical_watchers_share_one_batch() -> None:
    first, second = watchers_of(b"a", b"a")
    catch_up = a_pass([first, second])
    finish(catch_up.read_steps(History(b"a"), 2))
    other, one = catch_up.take_batch(second), catch_up.take_batch(first)
    assert one is not None
    assert one is other


def test_catch_up_stops_reading_when_every_batch_is_full() -> None:
    (a,) = watchers_of(b"a")
    history = History(*[b"a"] * 50)
    catch_up = a_pass([a], batch_revisions_max=3)
    unread = finish(catch_up.read_steps(history, history.current))
    batch = catch_up.take_batch(a)
    assert [event.mod_revision for event in batch.events] == [2, 3, 4]
    assert batch.more_revision == 5
    assert unread == 6
    assert history.read_count == 5


def test_full_batch_of_one_watcher_does_not_stop_catch_up_for_others() -> None:
    a, b = watchers_of(b"a", b"b")
    history = History(*[b"a"] * 5, b"b")
    catch_up = a_pass([a, b], batch_revisions_max=3)
    assert finish(catch_up.read_steps(history, history.current)) == 8
    assert revisions(catch_up, b) == [7]


def test_event_limit_stops_catch_up_at_a_revision_boundary() -> None:
    (a,) = watchers_of(b"a")
    history = History(*[b"a"] * 10, each=3)
    catch_up = a_pass([a], events_max=4)
    assert finish(catch_up.read_steps(history, history.current)) == 4
    assert revisions(catch_up, a) == [2, 2, 2, 3, 3, 3]


def test_unwatched_events_do_not_count_towards_the_catch_up_byte_limit() -> None:
    (a,) = watchers_of(b"a")
    history = History(*[b"x"] * 10, *[b"a"] * 10, size=100)
    catch_up = a_pass([a], bytes_max=250)
    assert finish(catch_up.read_steps(history, history.current)) == 15
    assert revisions(catch_up, a) == [12, 13, 14]


def test_events_before_the_start_revision_are_skipped() -> None:
    (a,) = watchers_of(b"a", start=4)
    catch_up = a_pass([a])
    finish(catch_up.read_steps(History(*[b"a"] * 4), 5))
    assert revisions(catch_up, a) == [4, 5]
