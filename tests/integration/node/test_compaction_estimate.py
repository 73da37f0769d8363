"""The estimate for etcd's keyIndex includes what each compaction leaves allocated."""

import gc
import tracemalloc
from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import miniet
from miniet.client import ClientError
from tests.integration.node import compaction_loads as loads
from tests.support.binaries import find_binary

pytestmark = pytest.mark.traced
ETCD = find_binary("etcd", "3.6")


@settings(max_examples=15, deadline=None, derandomize=True)
@given(st.integers(0, 10**6), st.lists(st.integers(1, 20), min_size=1, max_size=4))
def test_estimate_does_not_depend_on_the_steps_of_the_compactions(seed, steps):
    load = loads.drawn_load(seed, write_count=2000)
    in_steps, in_one_step = (
        loads.estimate(load.release, partial(loads.play, load, each))
        for each in (steps, ())
    )
    assert in_steps == in_one_step


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(8))
def test_estimate_equals_a_model_of_etcds_slices(seed):
    load = loads.drawn_load(seed)
    run = load.release, partial(loads.play, load, [1])
    estimate, reference = loads.estimate_and_reference(*run)
    assert estimate == reference


@pytest.mark.parametrize("seed", range(12))
def test_estimate_equals_the_model_under_a_retention_window(seed):
    run = (
        ["3.4.9", "3.5.14", "3.6"][seed % 3],
        partial(loads.play_with_window, seed, 6000),
    )
    estimate, reference = loads.estimate_and_reference(*run)
    assert estimate == reference


def write_rounds(member, key_count, round_count, value=""):
    for _ in range(round_count):
        for first in range(0, key_count, 100):
            numbers = range(first, min(first + 100, key_count))
            member.txn(success={f"{number:04}": value for number in numbers})


def compact_one_by_one(member):
    for revision in range(2, member.put("last") + 1):
        member.compact(revision)


@pytest.mark.parametrize("version_count", [330, 600])
def test_compacting_hot_keys_among_cold_ones_leaves_the_estimate_unchanged(
    version_count,
):
    with miniet.ToyNode() as node:
        write_rounds(node, 300, 1)
        write_rounds(node, 30, version_count)
        before = loads.estimate_of(node)
        node.compact(node.revision())
        assert loads.estimate_of(node) == before


@pytest.mark.parametrize("is_cut_before", [False, True])
def test_compactions_between_writes_keep_the_estimate_while_the_arrays_have_room(
    is_cut_before,
):
    with miniet.ToyNode() as node:
        write_rounds(node, 500, 3)
        if is_cut_before:
            node.compact(node.revision())
        write_rounds(node, 500, 32)
        node.compact(node.revision())
        before = loads.estimate_of(node)
        for _ in range(15):
            write_rounds(node, 500, 1)
            node.compact(node.revision())
        assert loads.estimate_of(node) == before


def test_estimate_falls_with_the_share_of_the_keys_that_is_deleted():
    with miniet.ToyNode() as node:
        write_rounds(node, 1000, 9)
        compact_one_by_one(node)
        before = loads.estimate_of(node)
        for first in range(0, 1000, 200):
            node.txn(success={f"{first + n:04}": None for n in range(0, 200, 2)})
        node.compact(node.put("last"))
        assert loads.estimate_of(node) == pytest.approx(before / 2, rel=0.01)


def test_arrays_that_a_restart_rebuilt_are_replaced_when_they_are_full():
    with miniet.ToyNode() as node:
        write_rounds(node, 10, 600)
        node.compact(node.revision() - 127)
        node.restart()  # each key has 128 revisions, and no spare slot
        node.compact(node.revision())
        assert loads.estimate_of(node) > 10 * 128 * 16
        write_rounds(node, 10, 1)
        assert loads.estimate_of(node) < 10 * 32 * 16


def test_rows_are_kept_through_compactions_of_several_steps():
    with miniet.ToyNode() as node:
        write_rounds(node, 7000, 3)
        before = loads.estimate_of(node)
        for revision in node.revision() - 1, node.revision():
            node.compact(revision)
            assert loads.estimate_of(node) == before


def test_rejected_compaction_leaves_the_estimate_unchanged():
    with miniet.ToyNode() as node:
        write_rounds(node, 10, 64)
        before = loads.estimate_of(node)
        with pytest.raises(ClientError, match="future revision"):
            node.compact(1000)
        assert loads.estimate_of(node) == before


def test_bookkeeping_keeps_no_traced_memory_for_each_key_or_entry():
    files = [tracemalloc.Filter(True, "*/bookkeeping/*")]
    with miniet.ToyNode() as node:
        write_rounds(node, 300, 10)
        tracemalloc.start()
        try:
            for step in compact_one_by_one, miniet.ToyNode.restart:
                step(node)
                gc.collect()
                traces = tracemalloc.take_snapshot().filter_traces(files).traces
                assert sum(each.size for each in traces) < 1000  # totals and handles
        finally:
            tracemalloc.stop()


@pytest.mark.etcd
@pytest.mark.skipif(ETCD is None, reason="no etcd 3.6")
@pytest.mark.parametrize("last_value", ["", None], ids=["puts", "puts and deletes"])
def test_estimate_after_several_compactions_is_close_to_etcds_heap(last_value):
    def experiment(etcd):
        for _ in range(200):
            write_rounds(etcd, 100, 2)
            write_rounds(etcd, 100, 1, last_value)
        write_rounds(etcd, 100, 1)
        last = etcd.put("last")
        for revision in *range(100, last, 100), *range(last - 1, last + 1):
            etcd.compact(revision)
        yield

    result = miniet.compare_memory(experiment, ETCD, snapshot_catchup_entries=10)
    (stage,) = result.stages
    assert 0.6 < stage.node.estimate_bytes / stage.etcd.heap_bytes < 1.4
    in_etcd = stage.etcd.sizes["keyIndex"]
    assert stage.node.sizes.etcd["keyIndex"] == pytest.approx(in_etcd, rel=0.3)
