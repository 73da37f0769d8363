"""`ToyNode.memory` follows each structure, and only that one."""

import dataclasses
import gc
import random
import sys
import tracemalloc

import pytest

import miniet
from miniet.common.units import KIB, MIB
from miniet.mvcc import RangeQuery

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
def test_looking_up_watchers_does_not_change_their_size(node):
    watches = [node.watch(f"key-{number}") for number in range(1000)]
    before = node.memory()["watchers"]
    assert node.watchers[len(watches) - 1] is node.watchers["key-999"]
    # The smaller of the two lookup tables takes 8,000 bytes.
    assert node.memory()["watchers"] == pytest.approx(before, abs=4 * KIB)


@pytest.mark.traced
def test_defragmentation_shrinks_the_backend_and_truncation_frees_the_raft_log(node):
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
def test_keys_are_attributed_to_the_key_index(node):
    node.txn(success={f"{n:05000}": "" for n in range(100)})
    node.delete("0", prefix=True)
    truncate_log(node)
    assert large(node) == {"keyIndex": pytest.approx(500_000, rel=0.1)}
    node.compact(node.put("filler"))
    assert large(node) == {}


@pytest.mark.traced
def test_leases_are_attributed_to_the_lease_heap(node):
    for _ in range(400):
        node.lease(10)
    assert large(node).keys() == {"lease heap"}
    before = node.memory()["lease heap"]
    node.advance(10)
    assert node.memory()["lease heap"] < before / 2  # the dicts keep their tables


@pytest.mark.traced
@pytest.mark.parametrize("start_revision", [0, 2])
def test_unread_events_are_attributed_to_the_watchers(node, start_revision):
    if not start_revision:
        events = node.watch("key")
    for _ in range(20):
        node.put("key", bytes(50_000))
    if start_revision:
        events = node.watch("key", start_revision=start_revision)
    truncate_log(node)
    assert large(node) == {"watchers": pytest.approx(1_000_000, rel=0.02)}
    assert node.memory().etcd["watchers"] == pytest.approx(1_100_000, rel=0.1)
    kept = list(events)
    assert (len(kept), large(node)) == (20, {})


@pytest.mark.traced
def test_results_kept_by_the_caller_are_not_counted_as_memory_of_the_node(node):
    node.put("key", bytes(100_000))
    truncate_log(node)
    kept = [node.get("key"), node.range("key"), node.backend[2]]
    kept += [node.store.read().range(RangeQuery(b"key", end)) for end in (b"", b"z")]
    assert large(node) == {}


@pytest.mark.traced
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_printed_memory_table_has_a_row_for_every_measured_size(node):
    node.put("key", bytes(1 << 20))
    node.defragment()
    sizes = node.memory()
    rows = str(sizes).splitlines()[:6]  # other tests may have left a node
    assert [row[:14].strip() for row in rows] == [*sizes]
    assert rows[0].split()[:5] == ["raft", "log", "1.0", "MiB", "heap"]
    assert rows[0].endswith(" ~1.0 MiB  estimate for etcd 3.6.14")
    assert [*sizes.etcd] == HEAP
    assert str(sizes.etcd).count("estimate for etcd") == 4
    assert 0 < sizes["mapped backend"] <= sizes["backend"]
    with pytest.raises(KeyError, match="use one of 'raft log', 'keyIndex'"):
        sizes["raft_log"]


@pytest.mark.traced
@pytest.mark.parametrize(
    ("options", "copies_in_3_6", "copies_in_3_7"),
    [
        ({}, 40, 40),
        ({"count_only": True}, 0, 0),
        ({"keys_only": True}, 20, 0),
        ({"keys_only": True, "limit": 4}, 5, 0),
        ({"keys_only": True, "sort_target": "VALUE"}, 20, 20),
        ({"limit": 4}, 9, 9),
        ({"limit": 1, "sort_order": "ASCEND"}, 21, 3),
        ({"limit": 1, "sort_order": "DESCEND"}, 21, 21),
        ({"limit": 1, "min_mod_revision": 5}, 21, 21),
    ],
)
@pytest.mark.usefixtures("node")  # it starts tracemalloc
def test_range_request_keeps_as_many_copies_of_each_value_in_memory_as_etcd(
    options, copies_in_3_6, copies_in_3_7
):
    for release, copies in ("3.6", copies_in_3_6), ("3.7", copies_in_3_7):
        with miniet.ToyNode(emulate=release) as node:
            node.txn(success={f"/{number}": bytes(70_000) for number in range(20)})
            tracemalloc.clear_traces()
            node.range("/", prefix=True, **options)
            _, peak = tracemalloc.get_traced_memory()
        assert copies <= peak / 70_000 < copies + 1.5  # decoding needs one more


def write_versions(node, count):
    tracemalloc.stop()  # the estimate needs no tracing, which is slow
    for _ in range(count):
        node.txn(success={f"hot/{number}": "" for number in range(20)})
    tracemalloc.start()


def overwrite_until_reallocated(node):
    for _ in range(12):  # an array of 512 revisions has room for 12 more
        write_versions(node, 2)
        node.compact(node.put("other"))


@pytest.mark.traced
@pytest.mark.parametrize(
    "free",
    [
        miniet.ToyNode.restart,
        overwrite_until_reallocated,
        lambda node: node.delete("hot/", prefix=True),
    ],
)
def test_key_index_estimate_includes_spare_capacity_until_etcd_would_free_it(
    node, free
):
    write_versions(node, 500)
    arrays = pytest.approx(20 * 512 * 16, rel=0.2)
    assert node.memory().etcd["keyIndex"] == arrays
    for number in range(3):
        node.txn(success={f"cold/{number}/{n}": "" for n in range(20)})
        node.compact(node.put("other"))
        assert node.memory().etcd["keyIndex"] == arrays
    free(node)
    node.compact(node.put("other"))
    assert node.memory().etcd["keyIndex"] < 20 * KIB


@pytest.mark.traced
@pytest.mark.parametrize(
    ("value_sizes", "size_classes"),
    [([32 * KIB], [40 * KIB]), ([3500, 4100, 34_000], [4096, 4864, 40 * KIB])],
)
def test_raft_log_estimate_rounds_each_entry_up_to_its_size_class(
    node, value_sizes, size_classes
):
    for size in 30 * value_sizes:
        node.put("key", bytes(size))
    slot_bytes = node.memory().etcd["raft log"] - 30 * sum(size_classes)
    assert 48 * len(node.raft_log) <= slot_bytes <= 2 * 72 * len(node.raft_log)


def drawn_writes(seed):
    """Return the number of keys in each of up to 3,000 rounds of writes."""
    rng = random.Random(seed)
    key_count = round(2000 ** rng.random())
    rounds = min(max(2, round(3000 ** rng.random())), 12_000 // key_count)
    hot_count = rng.choice([key_count, 1 + key_count // 20])
    return [key_count] + [rng.choice([key_count, hot_count]) for _ in range(rounds)]


@pytest.mark.traced
@pytest.mark.extended
@pytest.mark.parametrize("seed", range(6))
def test_compaction_allocates_at_most_a_tenth_as_much_memory_as_it_frees(node, seed):
    node.memory()  # the model's first call allocates 256 bytes in the interpreter
    tracemalloc.stop()
    for key_count in drawn_writes(seed):
        for first in range(0, key_count, 100):
            numbers = range(first, min(first + 100, key_count))
            node.txn(success={f"/pods/{number}": "" for number in numbers})
    last = node.revision()
    files = [tracemalloc.Filter(True, f"*/miniet/{n}/*") for n in ("node", "memory")]

    def traced_bytes():
        gc.collect()
        traces = tracemalloc.take_snapshot().filter_traces(files).traces
        return sum(trace.size for trace in traces if "toy_node" not in str(trace))

    tracemalloc.start()
    for revision in sorted({last // 2, last // 2 + 1, last}):
        before_bytes, before_count = traced_bytes(), node.key_index.revision_count
        node.compact(revision)
        freed_bytes = 17 * (before_count - node.key_index.revision_count)
        assert traced_bytes() - before_bytes <= freed_bytes / 10


@pytest.mark.traced
@pytest.mark.parametrize("version_count", [3, 10, 40])
def test_compaction_does_not_lower_the_etcd_estimate_for_keys_with_few_revisions(
    node, version_count
):
    tracemalloc.stop()
    for _ in range(version_count):
        for group in range(5):
            node.txn(success={f"{group}/{number}": "" for number in range(100)})
    tracemalloc.start()
    before = node.memory().etcd["keyIndex"]
    for revision in node.revision() // 2, node.put("other"), node.put("other"):
        node.compact(revision)
        assert node.memory().etcd["keyIndex"] == pytest.approx(before, rel=0.15)


@pytest.mark.traced
@pytest.mark.parametrize(
    ("value_bytes", "put_count", "bytes_per_stream"),
    [(500_000, 1, 500_000), (500_000, 5, 1_000_000), (1000, 5, 0)],
)
def test_etcd_estimate_includes_each_watch_streams_copy_of_unread_events(
    node, value_bytes, put_count, bytes_per_stream
):
    streams = [node.watch("key") for _ in range(50)]
    empty = node.memory().etcd["watchers"]
    for _ in range(put_count):
        node.put("key", bytes(value_bytes))
    growth = node.memory().etcd["watchers"] - empty
    assert growth == pytest.approx(50 * bytes_per_stream, rel=0.1, abs=50_000)
    assert [len(list(events)) for events in streams] == [put_count] * 50
    assert node.memory().etcd["watchers"] == empty


@pytest.mark.traced
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_fast_writes_leave_most_of_the_backend_file_out_of_resident_memory(node):
    for number in range(400):
        node.put(f"/pods/{number}", bytes(64 * KIB))
    sizes = node.memory()
    assert sizes["backend"] > 25 * MIB > 3 * sizes["mapped backend"]


@pytest.mark.traced
def test_memory_result_can_be_copied_by_dataclasses_asdict(node):
    sizes = node.memory()
    reading = dataclasses.make_dataclass("Reading", ["node", "etcd"])(sizes, sizes.etcd)
    copy = dataclasses.asdict(reading)
    assert copy == {"node": sizes, "etcd": sizes.etcd}
    assert repr(copy).count("raft log") == 2


@pytest.mark.traced
def test_etcd_estimate_for_a_watch_stream_depends_on_the_emulated_release(node):
    with miniet.ToyNode(emulate="3.4.9") as old, old.watch("key"), node.watch("key"):
        assert 10 * KIB < node.memory().etcd["watchers"] < 16 * KIB
        assert old.memory().etcd["watchers"] > 48 * KIB  # a channel of 1,024 responses
    assert node.memory().etcd["watchers"] == 0


@pytest.mark.traced
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_restart_maps_the_whole_backend_and_keeps_one_heap_copy_of_each_key(node):
    events = node.watch("", prefix=True)
    node.put("large", bytes(1 << 20))
    node.txn(success={f"{n:05000}": "" for n in range(100)})
    node.compact(node.put("large"))  # no read touches the pages that this frees
    truncate_log(node)
    with events:
        node.restart()
        assert large(node) == {"keyIndex": pytest.approx(500_000, rel=0.1)}
    assert node.memory()["mapped backend"] == node.memory()["backend"]


@pytest.mark.traced
def test_error_without_tracemalloc_suggests_starting_it():
    with miniet.ToyNode() as node, pytest.raises(RuntimeError, match=r"start\(\)"):
        node.memory()


@pytest.mark.compiled
def test_memory_method_suggests_the_miniet_interpreted_env_var_in_a_compiled_build(
    node,
):
    with pytest.raises(RuntimeError, match="MINIET_INTERPRETED=1"):
        node.memory()
