"""What the engine does between the steps of a large delete or lease revocation."""

import pytest

from miniet.common.steps import Work, finish
from miniet.engine.requests import RequestKind
from miniet.errors import InvariantError
from miniet.pb import rpc_pb2
from miniet.watch import WatchCreate
from tests.support.engine_rig import EngineRig
from tests.support.small_steps import small_steps
from tests.support.stores import pairs
from tests.support.watch_rig import decode

KEYS = [b"k%02d" % number for number in range(40)]
REQUESTS = {
    RequestKind.DELETE_RANGE: rpc_pb2.DeleteRangeRequest(key=b"k", range_end=b"l"),
    RequestKind.LEASE_REVOKE: rpc_pb2.LeaseRevokeRequest(ID=1),
}


def turns(rig):
    while (ready := rig.engine.ready()) is not None:
        rig.log.write(ready)
        rig.engine.begin_apply(ready)
        rig.engine.persisted(ready)


@pytest.fixture(params=REQUESTS)
def rig(request):
    """A member that has deleted its first keys; `answers` will get the result."""
    rig = EngineRig().started()
    rig.grant(1, 600)
    rig.grant(2, 2)
    for key in KEYS:
        rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=key, value=b"v", lease=1))
    rig.run()
    with small_steps(2):
        rig.answers = rig.ask(request.param, REQUESTS[request.param])
        turns(rig)
        while rig.engine.store.index.live_count == len(KEYS):
            rig.engine.step_apply()
        yield rig


def test_large_delete_is_invisible_and_uncommitted_until_it_finishes(rig):
    commits = rig.backend.commit_count
    while rig.engine.is_applying:
        assert list(pairs(rig.engine.store)) == KEYS
        assert (rig.answers, rig.backend.commit_count) == ([], commits)
        with pytest.raises(InvariantError, match="partially applied"):
            rig.backend.commit()
        rig.clock.advance(1)
        rig.engine.step_apply()
    assert pairs(rig.engine.store) == {}
    rig.check()


def test_large_delete_is_replayed_in_full_after_a_crash_midway(rig):
    restarted = rig.restarted().started()
    rig.engine.finish_apply()
    assert restarted.state() == rig.state()


def test_later_entries_commit_during_a_large_delete_and_apply_after_it(rig):
    applied = rig.engine.applied_index
    put, read = rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k00")), rig.read()
    turns(rig)
    assert (put, read) == ([], [])
    assert rig.engine.committed_index == applied + 2
    assert rig.engine.statistics().raft.applied == applied
    rig.engine.finish_apply()
    rig.run()
    assert (put[0].revision, read) == (rig.answers[0].revision + 1, [None])


def test_large_delete_neither_blocks_lease_renewals_nor_times_out(rig):
    for _ in range(20):
        rig.clock.advance(1)
        rig.engine.tick()
        assert rig.renew(2) == [2]
    rig.engine.finish_apply()
    assert rig.answers[0].revision == len(KEYS) + 2


@pytest.mark.parametrize("others_per_step", [0, 50])
def test_watcher_created_during_a_large_delete_gets_all_events_in_one_response(
    rig, others_per_step
):
    watch, streams = rig.engine.watch, []
    others = watch.new_stream(lambda: None)
    while rig.engine.is_applying:
        streams.append(watch.new_stream(lambda: None))
        streams[-1].create(WatchCreate(b"k", b"l", prev_kv=True))
        for _ in range(others_per_step):
            others.create(WatchCreate(b"other"))
        rig.engine.step_apply()
    assert watch.has_unsynced == bool(others_per_step)  # too many to serve at once
    catching_up = Work(watch.unsynced_steps())
    assert catching_up.step() != watch.has_unsynced
    streams.pop().close()
    while not catching_up.step():
        pass
    for stream in streams:
        assert [each.created for each in stream.take(1)] == [True]
        [response] = finish(stream.take_steps())
        changes = [decode(event) for event in response.events]
        assert [(c.key, c.previous) for c in changes] == [(k, b"v") for k in KEYS]
        assert not stream.has_output
    while watch.has_backlog:
        watch.step_backlog()
    assert watch.statistics().held_event_count == 0
    rig.check()
