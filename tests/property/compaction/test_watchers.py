"""A watcher gets every event, or is canceled because its revision was compacted."""

from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.testing.api import DeleteRange, Put
from tests.property.compaction.cases import CASES, ENDS_IN_A_DELETION
from tests.property.machines import effort
from tests.property.reports import TRACE
from tests.support.stores import ETCD_3_4, ETCD_3_6
from tests.support.watch_rig import Rig


def check_watch_from_the_compact_revision(run):
    client = Rig(release=run.case.release, store=run.store, model=run.model).client()
    client.create(b"\0", b"\0", start_revision=max(run.revision, 1))
    client.drain()
    assert client.changes(0) == client.expected(client.heard[0])


@effort(25)
@given(CASES)
@example(ENDS_IN_A_DELETION)
def test_watcher_from_the_compact_revision_gets_its_deletions(case):
    """etcd issue 18089: the compaction dropped a tombstone at its own revision."""
    case = replace(case, release=ETCD_3_6, history=[*map(one_per_key, case.history)])
    run = case.compacting()
    for _ in run.steps():
        check_watch_from_the_compact_revision(run)


@pytest.mark.extended
@effort(25)
@given(CASES)
@example(ENDS_IN_A_DELETION)
def test_watcher_from_the_compact_revision_gets_its_deletions_after_a_crash(case):
    """etcd issue 19179: a restart ignored a tombstone whose puts were compacted."""
    case = replace(case, release=ETCD_3_6, history=[*map(one_per_key, case.history)])
    for restarted in case.compacting().crashes():
        check_watch_from_the_compact_revision(restarted.finished())


OPTIONS = st.sampled_from(
    [
        {},
        {"no_put": True},
        {"no_delete": True},
        {"prev_kv": True},
        {"key": b"b"},
        {"range_end": b""},
        {"start_revision": 4},
    ]
)
"""Watchers that catch up together share their events, unless one option differs."""


@effort(80)
@given(
    st.integers(1, 12),
    st.integers(0, 12) | st.just(12),
    st.integers(1, 3),
    st.integers(0, 3),
    st.lists(OPTIONS, min_size=1, max_size=5).flatmap(
        lambda others: st.permutations([{}, *others])
    ),
)
@example(12, 0, 1, 1, [{}, {}])
def test_watcher_of_a_slow_client_gets_every_event_or_is_canceled(
    count, back, capacity, turns, watchers
):
    rig = Rig(
        release=ETCD_3_6, buffer_responses_max=capacity, watch_batch_revisions_max=2
    )
    TRACE.begin(f"{count} txns, and a stream of {capacity} responses")
    for number in range(count):
        rig.write({b"a": b"%d" % number, b"b": None if number % 2 else b"v"})
    revision = max(rig.model.revision - back, 1)
    client = rig.client()
    for changed in watchers:
        options = {"key": b"a", "range_end": b"c", "start_revision": 2} | changed
        TRACE.note(f"Watch with {options}.")
        client.create(**options)
    for _ in range(turns):
        rig.watch.step_unsynced()
    TRACE.compact(revision)
    rig.compact(revision)
    for _ in range(turns):
        rig.watch.step_unsynced()
    TRACE.note("Only now read the stream.")
    client.drain()
    client.check_complete()
    for heard in client.heard.values():
        for change in heard.changes:
            is_known = heard.request.prev_kv and change.revision > revision
            assert change.previous == (rig.value_before(change) if is_known else None)


@pytest.mark.parametrize("release", [ETCD_3_4, ETCD_3_6], ids=["3.4", "3.6"])
@pytest.mark.parametrize("offset", [-1, 0, 1])
def test_lagging_watcher_is_canceled_only_if_it_could_miss_an_event(release, offset):
    rig = Rig(release=release, pass_events_max=1)
    TRACE.begin(f"the rules of {release.line}, and a key that is put and deleted")
    for value in (b"1", None) * 4:
        rig.write({b"a": value})
    client = rig.client()
    client.create(b"a", start_revision=2)
    rig.watch.step_unsynced()
    client.read()
    needed = client.changes(0)[-1].revision + 1
    TRACE.note(f"A watcher from revision 2 needs revision {needed} next.")
    TRACE.compact(needed + offset)
    rig.compact(needed + offset)
    client.drain()
    is_lost = offset > 0 or (offset == 0 and release is ETCD_3_4)
    assert client.heard[0].is_over == is_lost
    client.check_complete()


@effort(25)
@given(st.integers(2, 6), st.integers(0, 6), st.integers(0, 6), st.booleans())
@example(3, 0, 3, True)
def test_previous_value_depends_only_on_the_compact_revision_at_send_time(
    count, back, read_early, is_finished
):
    """Events that another client read before the compaction make no difference."""
    rig = Rig(release=ETCD_3_6)
    TRACE.begin(f"{count} puts, and two clients that watch with prev_kv")
    fast, slow = clients = rig.client(), rig.client()
    for client in clients:
        client.create(b"a", prev_kv=True)
        client.read()
    revision = max(rig.put_many(b"a", count) - back, 1)
    TRACE.note(f"One client reads {read_early} responses.")
    fast.read(read_early)
    sent_early = {fast: len(fast.changes(0)), slow: 0}
    TRACE.compact(revision)
    (rig.compact if is_finished else rig.begin_compaction)(revision)
    for client in clients:
        client.drain()
        client.check_complete()
        for number, change in enumerate(client.changes(0)):
            is_known = number < sent_early[client] or change.revision > revision
            assert change.previous == (rig.value_before(change) if is_known else None)


def one_per_key(changes):
    """Drop changes so that the txn changes no key twice, as etcd's API requires."""
    if all(isinstance(change, Put) for change in changes):
        return list({change.key: change for change in changes}.values())
    return [change for change in changes if isinstance(change, DeleteRange)]
