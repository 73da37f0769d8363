"""A step's budget counts events times watchers."""

import pytest

from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.watch import WatchCreate
from tests.support.engine_rig import EngineRig
from tests.support.small_steps import small_steps

STEP, WATCHERS = 32, 256
KEYS = [b"k%02d" % number for number in range(STEP // 2)]  # alone, less than one step


@pytest.mark.parametrize("change", ["one delete", "many puts"])
def test_small_write_with_many_watchers_is_applied_incrementally(change):
    rig = EngineRig().started()
    engine, watch = rig.engine, rig.engine.watch
    for key in KEYS:
        rig.put(key)
    for _ in range(WATCHERS):
        watch.new_stream(lambda: None).create(WatchCreate(b"k", b"l"))
    if change == "one delete":
        request = rpc_pb2.DeleteRangeRequest(key=b"k", range_end=b"l")
        rig.ask(RequestKind.DELETE_RANGE, request)
    else:
        for key in KEYS:
            rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=key))
    step_count = 1
    with small_steps(STEP):
        while (ready := engine.ready()) is not None:
            rig.log.write(ready)
            engine.begin_apply(ready)
            engine.persisted(ready)
        while engine.is_applying:
            engine.step_apply()
            step_count += 1
    assert step_count >= len(KEYS)
    assert watch.has_backlog == (change == "one delete")
    rig.check()
    counts = watch.statistics()
    assert counts.pending_event_count == WATCHERS * len(KEYS)
    assert counts.held_event_count == len(KEYS)
