"""Every route gives one figure for etcd's structures, or a range that contains it."""

import re
import tracemalloc
from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import SlowClient
from miniet.common.units import KIB, MIB
from miniet.diagnosis.evidence import collect
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import Selection
from miniet.memory.predict import predict_capture
from miniet.memory.structures import ON_HEAP
from tests.integration.node import compaction_loads as loads
from tests.support.binaries import find_binary
from tests.support.go_heap import EXACT_PROFILE, live_heap
from tests.support.served import wait_until

pytestmark = pytest.mark.traced
ETCD = find_binary("etcd", "3.6")
needs_etcd = pytest.mark.skipif(ETCD is None, reason="no etcd 3.6")


def in_etcd(member):
    tracemalloc.start()  # `memory` requires it, but the writes need not be traced
    try:
        return member.memory().etcd
    finally:
        tracemalloc.stop()


def calls_of(server):
    client = server.client()
    return SimpleNamespace(
        txn=client.txn,
        compact=partial(client.compact, physical=True),
        restart=server.restart,
    )


def sizes_in_files(data_dir):
    found = inspect_files(data_dir, Selection.of(None, False, 1))
    return {"raft log": found.raft_log.size, "keyIndex": found.index.size}


@pytest.mark.parametrize("seed", range(6))
def test_server_and_its_inspection_give_the_figures_of_the_node(seed):
    play = partial(loads.play_with_window, seed, 6000)
    with miniet.ToyNode() as node:
        play(node)
        expected = in_etcd(node)
        reference = loads.reference_after_restart(node, "3.6", play)
    with miniet.Server() as server:
        play(calls_of(server))
        sizes, inspection = in_etcd(server), server.inspect()
        predicted = predict_capture(server.capture()).components
    assert sizes["keyIndex"] == expected["keyIndex"] == reference
    # The server's log also has the entries of its startups.
    assert sizes["raft log"] == pytest.approx(expected["raft log"], abs=5 * KIB)
    assert inspection.index.size.etcd_bytes == sizes["keyIndex"]
    assert inspection.raft_log.size.etcd_bytes == sizes["raft log"]
    assert predicted[ON_HEAP["keyIndex"]].likely == sizes["keyIndex"]


@pytest.mark.extended
def test_writes_between_the_steps_of_a_compaction_are_counted():
    def play(member):
        for number in range(8):
            for first in range(0, 3000, 100):
                value = None if number == 5 and first % 300 == 0 else ""
                member.txn(success={f"{first + n:04}": value for n in range(100)})
            if number % 2:
                member.compact(30 * number)

    def play_and_compact(member):
        play(member)
        member.compact(241)

    with miniet.Server(compaction_batch_limit=50) as server:
        client = server.client()
        play(SimpleNamespace(txn=client.txn, compact=client.compact))
        client.compact(client.revision(), physical=True)
        _, reference = loads.estimate_and_reference("3.6", play_and_compact)
        assert in_etcd(server)["keyIndex"] == reference


@pytest.mark.parametrize("kind", ["node", "memory-only", "durable"])
def test_restart_holds_a_large_wal_until_the_next_writes(kind, tmp_path):
    options = {"snapshot_catchup_entries": 10}
    if kind == "durable":
        options |= {"data_dir": tmp_path, "unsafe_no_fsync": True}
    with (miniet.ToyNode if kind == "node" else miniet.Server)(**options) as member:

        def write(count):
            for _ in range(count):
                (member if kind == "node" else member.client()).put("k", bytes(32_000))
            return in_etcd(member)["raft log"] / 32_768

        assert write(220) < 120
        member.restart()
        assert write(0) < 120  # etcd frees 7 MiB while it starts
        write(180)
        member.restart()
        assert write(0) == pytest.approx(400, rel=0.03)
        assert write(10) < 120


@pytest.mark.parametrize("release", ["3.5", "3.6"])
@pytest.mark.parametrize("is_durable", [False, True])
def test_node_and_server_truncate_etcds_log_at_the_same_writes(
    release, is_durable, tmp_path
):
    options = {"emulate": release, "snapshot_count": 250, "snapshot_catchup_entries": 5}
    files = {"data_dir": tmp_path, "unsafe_no_fsync": True} if is_durable else {}
    with (
        miniet.ToyNode(**options) as node,
        miniet.Server(**options, **files) as server,
    ):
        for number in range(520):
            if number in {150, 260}:
                node.restart()
                server.restart()
            node.put("key", bytes(8000))
            server.load({"key": bytes(8000)})
            in_node = node._books.statistics().raft_data_bytes  # `memory` is too slow
            in_server = server.statistics().etcd.raft_data_bytes
            assert in_node == pytest.approx(in_server, abs=KIB), number


def test_reset_forgets_the_raft_log_and_the_key_index():
    with miniet.Server() as server:
        for _ in range(20):
            server.load({"key": bytes(100 * KIB)})
        server.compact(server.statistics().store.current_revision)
        server.reset()
        server.load({"key": bytes(100 * KIB)})
        sizes = in_etcd(server)
    assert 100 * KIB < sizes["raft log"] < 110 * KIB
    assert sizes["keyIndex"] < KIB


def test_range_from_files_allows_for_wide_txns_that_were_compacted(tmp_path):
    with miniet.Server(data_dir=tmp_path, unsafe_no_fsync=True) as server:
        client, keys = server.client(), [f"/job/{n}" for n in range(100)]
        for value in ["x", None] * 50:
            client.txn(success=dict.fromkeys(keys, value))
        client.compact(max(map(client.put, keys)), physical=True)
        running = server.capture().counts.index_array_bytes
    files = collect(tmp_path, keys=False).capture.files
    assert 400 * KIB < running <= files.running_array_bytes_max


def test_unstable_entry_is_counted_once():
    with miniet.Server() as server:
        with server.hold("wal") as held:
            held.put("key", bytes(MIB))
            unstable = server.inspect().raft_log
        server.client().get("key")
        stable = server.inspect().raft_log
    assert (unstable.unstable_count, stable.unstable_count) == (1, 0)
    for log in unstable, stable:
        assert log.size.miniet_bytes == pytest.approx(MIB, rel=0.02)
        assert log.size.etcd_bytes == pytest.approx(MIB, rel=0.02)


@pytest.mark.extended
@pytest.mark.parametrize("kind", [miniet.ToyNode, miniet.Server])
def test_watchers_that_start_together_share_the_old_events(kind):
    def has_caught_up():
        watch = member.statistics().watch
        return watch.watcher_count == len(unread) and not watch.unsynced_count

    with kind() as member, ExitStack() as stack:
        client = member if kind is miniet.ToyNode else member.client()
        for number in range(10_000):
            client.put(f"/{number}", bytes(500))
        unread, sizes = [], []
        for _ in range(5):
            if kind is miniet.Server:
                client = stack.enter_context(SlowClient(member.url))
            unread.append(client.watch("/", prefix=True, start_revision=1))
            if kind is miniet.Server:
                wait_until(has_caught_up, "the catch-up")
            sizes.append(in_etcd(member)["watchers"])
    assert sizes[0] > 4 * MIB
    assert sizes[0] < sizes[-1] < 2.5 * sizes[0]


@pytest.mark.parametrize("seed", range(6))
def test_ranges_from_files_contain_the_key_index_before_and_after_a_restart(
    seed, tmp_path
):
    with miniet.Server(data_dir=tmp_path, unsafe_no_fsync=True) as server:
        loads.play_with_window(seed, 6000, calls_of(server))
        running = server.capture().counts.index_array_bytes
        server.restart()
        restarted = in_etcd(server)["keyIndex"]
    size = sizes_in_files(tmp_path)["keyIndex"]
    assert size.etcd_bytes_min <= restarted <= size.etcd_bytes_max
    assert size.etcd_bytes_max < 2 * size.etcd_bytes_min
    capture = collect(tmp_path, keys=False).capture
    least, most = capture.bounds["index_array_bytes"][0], capture.files
    assert least <= running <= most.running_array_bytes_max


def test_prediction_from_files_is_a_range_for_after_a_restart(tmp_path):
    with miniet.Server(data_dir=tmp_path, unsafe_no_fsync=True) as server:
        server.client().put_all((b"key", bytes(5000)) for _ in range(300))
    text = CliRunner().invoke(main, ["predict", "--data", str(tmp_path)]).stdout
    assert re.search(r"^after a restart +0\.0-1\.[56] ", text, re.MULTILINE)


@pytest.mark.etcd
@needs_etcd
def test_ranges_contain_the_sizes_of_a_running_etcd_with_low_flags():
    flags = ["--snapshot-count=100", "--snapshot-catchup-entries=100"]
    flags += ["--enable-pprof", "--unsafe-no-fsync"]
    options = {"command": ETCD, "flags": flags, "environment": EXACT_PROFILE}
    with miniet.Cluster(1, has_gates=False, **options) as cluster:
        member = cluster.leader
        client = member.client()
        for _ in range(70):
            for first in range(0, 1000, 100):
                client.txn(success={f"{first + n}": bytes(200) for n in range(100)})
        client.compact(client.revision(), physical=True)
        in_files = sizes_in_files(member.data_dir)
        captures = [
            collect(member.url, keys=False, interval_s=0, **each).capture
            for each in ({}, {"remote": True}, {"remote": True, "pprof": False})
        ]
        truths = live_heap(member.url)
        profiled = collect(member.url, keys=False, interval_s=0).capture
    likely = predict_capture(profiled).components[ON_HEAP["keyIndex"]].likely
    assert likely == pytest.approx(truths[ON_HEAP["keyIndex"]], rel=0.2)
    for name, size in in_files.items():
        truth = truths[ON_HEAP[name]]
        assert truth > MIB
        bands = [predict_capture(each).components[ON_HEAP[name]] for each in captures]
        ranges = [(band.low, band.high) for band in bands]
        for low, high in (size.etcd_bytes_min, size.etcd_bytes_max), *ranges:
            assert 0.85 * low <= truth <= 1.15 * high  # the profile is a sample
    assert in_files["keyIndex"].etcd_bytes_max < 1.5 * truths[ON_HEAP["keyIndex"]]
