"""`Server.memory` returns the toy node's sizes, and the rest of the server."""

import asyncio
import gc
import pickle
import tracemalloc

import pytest

import miniet
from miniet.common.units import KIB, MIB

pytestmark = pytest.mark.traced


@pytest.fixture(autouse=True)
def _stop_tracing():
    yield
    tracemalloc.stop()


def load(etcd):
    events = etcd.watch("/idle")
    for number in range(200):
        etcd.put(f"/{number:0500}", bytes(10 * KIB), lease=etcd.lease(60))
    return events


def test_server_reports_the_same_sizes_and_estimates_as_the_node():
    with miniet.ToyNode(emulate="3.5") as node:
        tracemalloc.start()
        with load(node):
            expected = node.memory()
    tracemalloc.stop()
    del node  # beside it, the server would only estimate its sizes
    with miniet.Server(emulate="3.5") as server:
        client = server.client()
        tracemalloc.start()
        with load(client):
            sizes = server.memory()
    assert [name for name in sizes if name != "rest of the server"] == [*expected]
    assert (sizes.is_estimate, expected.is_estimate) == (False, False)
    assert 0 < sizes["rest of the server"] < MIB
    for name in ("raft log", "keyIndex", "lease heap", "backend"):
        assert sizes[name] == pytest.approx(expected[name], rel=0.2), name
    assert sizes.etcd == pytest.approx(expected.etcd, rel=0.2)
    assert str(sizes).count("estimate for etcd 3.5.") == 4


def test_server_rounds_each_raft_entry_up_to_its_size_class():
    with miniet.Server() as etcd:
        for _ in range(50):
            etcd.load({"key": bytes(32 * KIB)})
        tracemalloc.start()
        assert etcd.memory().etcd["raft log"] == pytest.approx(50 * 40 * KIB, rel=0.01)


@pytest.mark.parametrize("other_kind", [miniet.ToyNode, miniet.Server])
@pytest.mark.parametrize("kind", [miniet.ToyNode, miniet.Server])
def test_member_beside_another_gives_its_own_sizes_as_estimates(kind, other_kind):
    with kind() as idle, other_kind() as busy:
        writer = busy.client() if other_kind is miniet.Server else busy
        tracemalloc.start()
        for _ in range(20):
            writer.put("key", bytes(100 * KIB))
        of_idle, of_busy = idle.memory(), pickle.loads(pickle.dumps(busy.memory()))
    assert of_idle["raft log"] < 10 * KIB
    assert of_busy["raft log"] == pytest.approx(2000 * KIB, rel=0.01)
    assert of_idle.is_estimate
    assert str(of_busy).split()[:5] == ["raft", "log", "~2.0", "MiB", "heap"]


def test_stopped_or_restarted_server_does_not_turn_sizes_into_estimates():
    with miniet.Server() as stopped:
        stopped.load({"key": "value"})
    with miniet.Server() as etcd:
        etcd.restart()
        tracemalloc.start()
        assert not etcd.memory().is_estimate


def test_restart_without_a_data_dir_keeps_the_entries_since_the_last_snapshot():
    with miniet.Server() as etcd:
        for _ in range(20):
            etcd.load({"key": bytes(100 * KIB)})
        etcd.restart()
        tracemalloc.start()
        assert etcd.memory().etcd["raft log"] > 20 * 100 * KIB


def test_memory_commits_the_backend_except_during_a_commit_hold():
    async def main():
        async with miniet.AsyncServer(clock="frozen") as etcd:
            tracemalloc.start()
            async with etcd.hold("commit"):
                await etcd.load({"key": bytes(MIB)})
                held = await etcd.memory()
            await etcd.load({"other": bytes(MIB)})
            return held, await etcd.memory()

    held, committed = asyncio.run(main())
    assert held["backend"] < MIB < held["raft log"]
    assert committed["backend"] > 2 * MIB


def test_memory_without_tracing_names_both_ways_to_measure():
    with miniet.Server() as etcd, pytest.raises(RuntimeError) as raised:
        etcd.memory()
    raised.match(r"tracemalloc\.start\(\).*trace_memory\(\)")


@pytest.mark.extended
def test_memory_of_a_child_process_needs_tracing_in_that_process():
    with miniet.Server(process=True) as etcd:
        tracemalloc.start()
        with pytest.raises(RuntimeError, match=r"child process.*trace_memory\(\)"):
            etcd.memory()
        etcd.set_tracing(True)
        etcd.load({"key": bytes(MIB)})
        sizes = etcd.memory()
    assert sizes["raft log"] // MIB == sizes.etcd["raft log"] // MIB == 1


def put_values(etcd):
    for _ in range(20):
        etcd.put("key", bytes(100 * KIB))


def put_keys(etcd):
    etcd.txn(success={f"/{number:01000}": "" for number in range(100)})
    for _ in range(110):  # truncates the log
        etcd.put("filler")


def grant_leases(etcd):
    for _ in range(210):
        etcd.lease(600)


@pytest.mark.parametrize(
    ("write", "name"),
    [(put_values, "raft log"), (put_keys, "keyIndex"), (grant_leases, "lease heap")],
)
@pytest.mark.parametrize("kind", [miniet.ToyNode, miniet.Server])
def test_contents_from_before_tracing_are_estimated_not_omitted(kind, write, name):
    def sizes(is_traced):
        with kind(snapshot_catchup_entries=1) as member:
            client = member.client() if kind is miniet.Server else member
            client.put("warm-up")  # too small to prevent a measurement
            if is_traced:
                tracemalloc.start()
            write(client)
            tracemalloc.start()
            try:
                return member.memory()
            finally:
                tracemalloc.stop()

    gc.collect()
    measured = sizes(is_traced=True)
    gc.collect()
    estimated = sizes(is_traced=False)
    assert (measured.is_estimate, estimated.is_estimate) == (False, True)
    assert estimated[name] == pytest.approx(measured[name], rel=0.3)
    assert str(estimated).endswith("start it before the first write.")


def test_measuring_adds_nothing_to_an_empty_node():
    with miniet.ToyNode() as node:
        tracemalloc.start()
        for sizes in node.memory(), node.memory():
            assert sizes["keyIndex"] == sizes["lease heap"] == sizes["watchers"] == 0


def test_traced_revisions_of_an_older_key_are_still_measured():
    with miniet.ToyNode() as node:
        node.put("key")
        tracemalloc.start()
        for _ in range(300):
            node.put("key")
        assert not node.memory().is_estimate


def test_memory_returns_if_the_server_stops_during_its_capture(monkeypatch):
    async def main():
        async with miniet.AsyncServer() as etcd:
            capture = etcd.capture

            async def capture_and_stop():
                result = await capture()
                await etcd.stop()
                return result

            monkeypatch.setattr(etcd, "capture", capture_and_stop)
            tracemalloc.start()
            await etcd.load({"key": bytes(MIB)})
            return await etcd.memory()

    assert asyncio.run(main())["raft log"] // MIB == 1
