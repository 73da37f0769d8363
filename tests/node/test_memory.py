"""`ToyNode.memory` follows each structure, and only that one."""

import sys
import tracemalloc

import pytest

import miniet
from miniet.mvcc import RangeQuery
from miniet.units import KIB

HEAP = ["raft log", "keyIndex", "lease heap", "watchers"]


@pytest.fixture
def node():
    with miniet.ToyNode(snapshot_catchup_entries=1) as node:
        tracemalloc.start()
        try:
            yield node
        finally:
            tracemalloc.stop()


def large(node):
    sizes = node.memory()
    return {name: sizes[name] for name in HEAP if sizes[name] > 40 * KIB}


def truncate_log(node):
    while len(node.raft_log) > 1:
        node.put("filler")


@pytest.mark.traced
def test_values_stay_in_the_log_and_the_file_until_each_is_freed(node):
    for _ in range(20):
        revision = node.put("key", bytes(100_000))
    assert node.memory()["backend"] == node.backend.path.stat().st_size > 2_000_000
    node.compact(revision)
    node.defragment()
    assert node.memory()["backend"] < 200_000
    assert large(node) == {"raft log": pytest.approx(2_000_000, rel=0.01)}
    truncate_log(node)
    assert large(node) == {}


@pytest.mark.traced
def test_keys_count_for_the_index(node):
    node.txn(success={f"{n:05000}": "" for n in range(100)})
    node.delete("0", prefix=True)
    truncate_log(node)
    assert large(node) == {"keyIndex": pytest.approx(500_000, rel=0.1)}
    node.compact(node.put("filler"))
    assert large(node) == {}


@pytest.mark.traced
def test_leases_count_for_the_heap(node):
    for _ in range(400):
        node.lease(10)
    assert large(node).keys() == {"lease heap"}
    before = node.memory()["lease heap"]
    node.advance(10)
    assert node.memory()["lease heap"] < before / 2  # the dicts keep their tables


@pytest.mark.traced
@pytest.mark.parametrize("start_revision", [0, 2])
def test_unread_events_count_for_the_watchers(node, start_revision):
    if not start_revision:
        events = node.watch("key")
    for _ in range(20):
        node.put("key", bytes(50_000))
    if start_revision:
        events = node.watch("key", start_revision=start_revision)
    truncate_log(node)
    assert large(node) == {"watchers": pytest.approx(1_000_000, rel=0.02)}
    kept = list(events)
    assert (len(kept), large(node)) == (20, {})


@pytest.mark.traced
def test_results_that_the_user_keeps_count_for_no_structure(node):
    node.put("key", bytes(100_000))
    truncate_log(node)
    kept = [node.get("key"), node.range("key"), node.backend[2]]
    kept += [node.store.read().range(RangeQuery(b"key", end)) for end in (b"", b"z")]
    assert large(node) == {}


@pytest.mark.traced
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_table_names_every_size(node):
    node.put("key", bytes(1 << 20))
    node.defragment()
    sizes = node.memory()
    rows = str(sizes).splitlines()
    assert [row[:14].strip() for row in rows] == [*sizes]
    assert rows[0].split() == ["raft", "log", "1.0", "MiB", "heap"]
    assert 0 < sizes["mapped backend"] <= sizes["backend"]
    with pytest.raises(KeyError, match="use one of 'raft log', 'keyIndex'"):
        sizes["raft_log"]


@pytest.mark.traced
def test_without_tracemalloc_the_error_says_what_to_do():
    with miniet.ToyNode() as node, pytest.raises(RuntimeError, match=r"start\(\)"):
        node.memory()


@pytest.mark.compiled
def test_compiled_build_names_the_variable(node):
    with pytest.raises(RuntimeError, match="MINIET_INTERPRETED=1"):
        node.memory()
