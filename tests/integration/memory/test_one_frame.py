"""`miniet trace` records one frame, and measures what four frames would."""

import tracemalloc
from contextlib import ExitStack

import pytest
from sortedcontainers import SortedList

import miniet
from miniet.client import EtcdClient

pytestmark = [pytest.mark.traced, pytest.mark.extended]


def trace_of_keys_and_connections(has_one_frame):
    with miniet.Server(process=True) as etcd, ExitStack() as clients:
        if has_one_frame:
            etcd._link().call("use_one_frame")
        with etcd.trace_memory() as trace:
            etcd.load({f"/k/{n}": "" for n in range(3000)})
            for _ in range(100):
                clients.enter_context(EtcdClient(etcd.endpoint)).get("key")
    return trace


def test_library_memory_is_attributed_to_the_calling_component(tmp_path):
    one, four = map(trace_of_keys_and_connections, (True, False))
    assert [each.snapshots[1].traceback_limit for each in (one, four)] == [1, 4]
    for row, share in ("keyIndex", 0.01), ("connections, requests", 0.05):
        assert one[row] == pytest.approx(four[row], rel=share), row
    one.save_report(tmp_path / "trace.html")
    assert "hpack/table.py" in (tmp_path / "trace.html").read_text()


def test_library_memory_allocated_by_the_caller_is_not_attributed_to_the_server():
    with miniet.Server() as etcd, ExitStack() as stack:
        etcd.client().get("warm")
        tracemalloc.start(1)
        stack.callback(tracemalloc.stop)
        with etcd.trace_memory() as trace:
            kept = SortedList([0] * 100_000)
    assert trace["keyIndex"] < len(kept)
