"""`compare_memory` runs one experiment on the node and on a real etcd."""

import io
import os
import re
import sys
import tempfile
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import miniet
from miniet.client import ClientError, CompactedError
from miniet.common.units import KIB, MIB
from tests.support.binaries import find_binary

pytestmark = pytest.mark.traced
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
RELEASES = [
    pytest.param(each, marks=pytest.mark.etcd) for each in ("3.4", "3.5", "3.6", "3.7")
]


def binary_of(release):
    return find_binary("etcd", release) or pytest.skip(f"no etcd {release}")


@pytest.fixture(
    params=[pytest.param(r, marks=pytest.mark.etcd) for r in ("3.4", "3.6")]
)
def binary(request):
    return binary_of(request.param)


@pytest.fixture
def scratch(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


def puts(etcd):
    for _ in range(20):
        revision = etcd.put("key", bytes(MIB))
    yield "20 puts"
    etcd.compact(revision)
    etcd.defragment()
    yield


def never_runs(etcd):
    pytest.fail("the experiment ran")


def fake_etcd(directory, version):
    path = directory / "etcd"
    path.write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
    path.chmod(0o755)
    return path


def test_without_etcd_only_the_node_runs(capsys):
    result = miniet.compare_memory(puts, emulate="3.5")
    first, second = result.stages
    assert (first.name, second.name, first.etcd) == ("20 puts", "stage 2", None)
    assert first.node.file_bytes // MIB == second.node.heap_bytes // MIB == 20
    assert second.node.traced_peak_bytes < MIB < 20 * MIB < first.node.traced_peak_bytes
    assert second.node.sizes["raft log"] // MIB == 20
    assert second.node.sizes.etcd["raft log"] // MIB == 20
    assert first.node.temporary_bytes < 10 * MIB
    assert result.version.startswith("3.5.")
    assert not tracemalloc.is_tracing()
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("release", [None, *RELEASES])
def test_counts_and_bytes_in_use_are_those_of_the_store(release):
    def experiment(etcd):
        leases = [etcd.lease(600) for _ in range(4)]
        watchers = [etcd.watch("/k/", prefix=True) for _ in range(3)]
        for number in range(30):
            etcd.put(f"/k/{number % 10}", bytes(200_000), lease=leases[number % 2])
        yield "loaded"
        assert len(list(watchers[0])) == 30
        watchers[1].cancel()
        etcd.revoke(leases[0])
        etcd.compact(etcd.put("/k/0"))
        etcd.put("/k/0")
        yield "compacted"
        etcd.delete("/k/1")
        etcd.restart()
        yield "restarted"

    result = miniet.compare_memory(experiment, release and binary_of(release))
    for side in ["node", "etcd"] if release else ["node"]:
        readings = [getattr(stage, side) for stage in result.stages]
        counts = [(r.key_count, r.lease_count, r.watcher_count) for r in readings]
        assert counts == [(10, 4, 3), (6, 3, 2), (5, 3, 0)]
        assert [each.revision_count for each in readings] == [30, 7, 8]
        loaded, compacted, _ = readings
        assert compacted.in_use_bytes < 2.5 * MIB < 5.5 * MIB < loaded.in_use_bytes
        assert loaded.in_use_bytes <= loaded.file_bytes <= compacted.file_bytes


def test_notes_do_not_depend_on_what_the_experiment_did():
    def with_restart(etcd):
        yield from puts(etcd)
        etcd.restart()
        etcd.range("", prefix=True)
        yield

    plain, other = (miniet.compare_memory(each) for each in (puts, with_restart))
    assert plain.summary.count("raft log: It holds up to 5,100 recent requests") == 1
    assert {*plain.summary.splitlines()} == {*other.summary.splitlines()}
    assert plain.summary.endswith(
        '\n\nTo measure a real etcd, pass etcd="etcd" or a path.'
    )


@pytest.mark.parametrize(("count", "size"), [(100, 33_500), (200, 50_000), (20, MIB)])
def test_estimate_and_length_of_the_raft_log_are_those_of_a_plain_node(count, size):
    def experiment(etcd):
        for _ in range(count):
            etcd.put("key", bytes(size))
        found.append((len(etcd.raft_log), etcd.memory().etcd["raft log"]))

    found = []
    miniet.compare_memory(experiment)
    with miniet.ToyNode() as node:
        tracemalloc.start()
        try:
            experiment(node)
        finally:
            tracemalloc.stop()
    assert found[0] == pytest.approx(found[1], rel=0.002)


@pytest.mark.parametrize(("count", "kept_count"), [(95, 95), (97, 10)])
def test_estimate_truncates_the_raft_log_at_the_same_put_as_etcd(count, kept_count):
    def experiment(etcd):
        for _ in range(count):
            etcd.put("key", bytes(200_000))

    [stage] = miniet.compare_memory(experiment, snapshot_catchup_entries=10).stages
    expected_bytes = kept_count * 200 * KIB  # rounded up to Go's pages
    assert stage.node.sizes.etcd["raft log"] == pytest.approx(expected_bytes, rel=0.01)


def test_experiment_that_does_not_yield_is_measured_once():
    def one_put(etcd):
        return etcd.put("key", bytes(MIB))

    (stage,) = miniet.compare_memory(one_put).stages
    assert (stage.name, stage.node.heap_bytes // MIB) == ("one_put", 1)


def test_comparison_preserves_and_excludes_the_callers_own_tracemalloc_traces():
    with miniet.ToyNode() as other:
        tracemalloc.start(3)
        try:
            other.put("key", bytes(MIB))
            bytes(50 * MIB)
            (stage,) = miniet.compare_memory(lambda etcd: etcd.put("key")).stages
            assert stage.node.heap_bytes < MIB / 10
            assert tracemalloc.get_traceback_limit() == 3
            assert tracemalloc.get_traced_memory()[1] // MIB == 51
            assert other.memory()["raft log"] > MIB
        finally:
            tracemalloc.stop()


def test_progress_is_printed_when_stderr_is_a_terminal(monkeypatch):
    terminal = io.StringIO()
    terminal.isatty = lambda: True
    monkeypatch.setattr(sys, "stderr", terminal)
    miniet.compare_memory(lambda etcd: (yield "a\x1b[2J"))
    assert terminal.getvalue().splitlines()[-1] == r"the toy node: measured a\x1b[2J"


@pytest.mark.parametrize(
    ("version", "settings", "kind", "text"),
    [
        ("3.3.25", {}, miniet.UnsupportedError, "3.4 to 3.7"),
        ("3.4.23", {"snapshot_catchup_entries": 9}, miniet.UnsupportedError, "no flag"),
        ("3.5.10", {"snapshot_catchup_entries": 9}, miniet.UnsupportedError, "no flag"),
        ("3.4.23", {"emulate": "3.4.9"}, miniet.UnsupportedError, "not '3.4.9'"),
        ("3.6.14", {"emulate": "v3.5"}, miniet.UnsupportedError, "not 'v3.5'"),
        ("3.6.14", {"snapshot_cont": 1}, TypeError, "cont.*emulate, snapshot_count, "),
        ("3.6.14", {"quota_backend_bytes": 1}, TypeError, "node=False"),
        ("3.6.14", {"max_wals": 1}, TypeError, "node=False"),
        ("3.6.14", {"node": False, "max_wal": 1}, TypeError, r"max_wals\?.*, quota_"),
        ("3.6.14", {"node": False, "memory_only": 1}, TypeError, "unknown setting"),
        ("3.6.14", {"node": False, "data_dir": "x"}, miniet.ConfigError, "data-dir"),
        ("3.4.23", {"node": False, "feature_gates": ""}, miniet.UnsupportedError, "no"),
        ("3.6.14", {"snapshot_count": -1}, ValueError, "snapshot_count"),
        ("unknown", {}, miniet.StartError, "does not report an etcd release"),
    ],
)
def test_invalid_binary_or_setting_is_rejected_before_the_experiment(
    tmp_path, version, settings, kind, text
):
    with pytest.raises(kind, match=text):
        miniet.compare_memory(never_runs, fake_etcd(tmp_path, version), **settings)


@pytest.mark.parametrize("name", ["", "localhost:2379", "http://localhost:2379", "/"])
def test_missing_binary_is_rejected_before_the_experiment(name):
    with pytest.raises(miniet.StartError, match="not an endpoint"):
        miniet.compare_memory(never_runs, name)


@pytest.mark.parametrize("form", ["3.6", "v3.6", "3.6.9", "v3.6.9", "etcd 3.6.9"])
def test_emulate_may_name_the_binarys_release_in_any_form_of_the_node(tmp_path, form):
    miniet.ToyNode(emulate=form).close()
    binary = fake_etcd(tmp_path, "3.6.9")
    with pytest.raises(miniet.StartError, match="exited"):  # the fake cannot serve
        miniet.compare_memory(never_runs, binary, node=False, emulate=form)


def test_without_the_node_an_etcd_is_required():
    with pytest.raises(TypeError, match="needs an etcd"):
        miniet.compare_memory(never_runs, node=False)


def test_closing_the_node_before_a_yield_names_node_false():
    with pytest.raises(ClientError, match="closed") as raised:
        miniet.compare_memory(lambda etcd: etcd.close())
    assert raised.value.__notes__[0].endswith("pass node=False")


def on_another_thread(etcd):
    with ThreadPoolExecutor() as pool:
        pool.submit(etcd.put, "key").result()


@pytest.mark.parametrize("use", [on_another_thread, lambda etcd: etcd.put_all([])])
def test_feature_that_the_node_lacks_names_node_false_only_in_a_comparison(use):
    with pytest.raises((RuntimeError, AttributeError), match="node=False"):
        miniet.compare_memory(use)
    with (
        miniet.ToyNode() as node,
        pytest.raises(Exception, match="; use miniet"),
    ):
        use(node)


@pytest.mark.parametrize("release", [None, pytest.param("3.6", marks=pytest.mark.etcd)])
@pytest.mark.parametrize(
    "call",
    [
        lambda etcd: etcd.put("key"),
        lambda etcd: etcd.get("key"),
        lambda etcd: [etcd.watch("a"), etcd.watch("b")],
        lambda etcd: etcd.defragment(),
        None,
    ],
    ids=["put", "get", "watch", "defragment", "none"],
)
def test_only_a_request_after_the_last_yield_gets_a_note(release, call):
    def experiment(etcd):
        with etcd.watch("key"):
            etcd.put("key")
            yield
        if call:
            call(etcd)

    binary = release and binary_of(release)
    result = miniet.compare_memory(experiment, binary, node=not release)
    assert ("after the last yield" in result.summary) == bool(call)


async def asynchronous(etcd):
    etcd.put("key")


@pytest.mark.parametrize(
    ("experiment", "kind", "text"),
    [
        (puts(None), TypeError, "must be a function"),
        (asynchronous, TypeError, "async"),
        (lambda etcd: asynchronous(etcd), TypeError, "returned a coroutine"),
        (lambda etcd: (yield from ()), ValueError, "no stage"),
    ],
)
def test_invalid_experiment_is_rejected(experiment, kind, text):
    with pytest.raises(kind, match=text):
        miniet.compare_memory(experiment)


@on_linux
def test_etcd_memory_is_measured_separately_for_each_stage_of_the_experiment(binary):
    def experiment(etcd):
        yield from puts(etcd)
        etcd.restart()
        yield "restarted"
        yield "idle"

    result = miniet.compare_memory(experiment, binary)
    written, defragmented, restarted, idle = (stage.etcd for stage in result.stages)
    assert written.file_bytes > 20 * MIB > 2 * MIB > defragmented.file_bytes
    assert written.peak_rss_bytes - written.start_rss_bytes > 20 * MIB
    assert 20 * MIB < defragmented.heap_bytes < 30 * MIB
    assert MIB <= defragmented.resident_bytes < 5 * MIB
    assert restarted.peak_rss_bytes >= restarted.start_rss_bytes
    assert restarted.allocated_bytes is None
    assert idle.allocated_bytes < 5 * MIB
    assert max(map(len, str(result).splitlines())) <= 80


@on_linux
def test_peak_rss_is_reset_each_time_the_experiment_yields(binary):
    def experiment(etcd):
        for _ in range(60):
            revision = etcd.put("key", bytes(MIB))
        etcd.compact(revision)  # makes the file resident
        etcd.defragment()  # unmaps it
        yield "busy"
        yield "idle"

    busy, idle = (s.etcd for s in miniet.compare_memory(experiment, binary).stages)
    assert idle.start_rss_bytes <= idle.peak_rss_bytes < busy.peak_rss_bytes - 20 * MIB


def test_calls_give_the_same_results_on_the_node_and_on_etcd(binary):
    def experiment(etcd):
        seen = []
        results.append(seen)
        events, stale = etcd.watch("/", prefix=True), etcd.watch("/big")
        seen.append(list(events))
        for _ in range(300):  # both watchers become victims
            etcd.put("/big", bytes(20_000))
        etcd.put("elsewhere")
        seen.append([event.revision for event in events])
        seen.append(len(list(etcd.watch("/big", start_revision=2))))
        etcd.put("/short", lease=etcd.lease(2))
        etcd.put("/long", lease=etcd.lease(600))
        etcd.advance(2)
        seen.append([(event.type, event.key) for event in events])
        etcd.compact(etcd.put("elsewhere"))
        with pytest.raises(CompactedError):
            list(etcd.watch("/big", start_revision=2))
        # Before 3.4.31, etcd can lose the notice for a full stream (its issue 17529).
        if isinstance(etcd, miniet.ToyNode) or not is_3_4:
            with pytest.raises(CompactedError):
                list(stale)
        etcd.restart()
        with pytest.raises(ClientError):
            list(events)
        seen.append((etcd.get("/short"), etcd.get("/long"), etcd.revision()))

    results, is_3_4 = [], binary == find_binary("etcd", "3.4")
    miniet.compare_memory(experiment, binary)
    on_node, on_etcd = results
    assert on_node == on_etcd
    assert on_node[:3] == [[], [*range(2, 302)], 300]
    assert on_node[3][-1] == ("DELETE", b"/short")


@pytest.mark.parametrize(("put_count", "copies"), [(1, 1), (4, 2)])
def test_etcd_heap_with_unread_watch_streams_is_close_to_the_nodes_estimate(
    binary, put_count, copies
):
    def experiment(etcd):
        for _ in range(40):
            etcd.watch("key")  # not kept
        for _ in range(put_count):
            etcd.put("key", bytes(10**6))

    (stage,) = miniet.compare_memory(experiment, binary).stages
    assert stage.etcd.heap_bytes > 40 * copies * 10**6
    assert 1 / 1.5 < stage.node.estimate_bytes / stage.etcd.heap_bytes < 1.5


@pytest.mark.parametrize("snapshot_count", [1, 2, 3, 4])
def test_raft_log_may_be_truncated_before_the_experiment_starts(snapshot_count):
    settings = {"snapshot_count": snapshot_count, "snapshot_catchup_entries": 1}
    result = miniet.compare_memory(puts, **settings)
    assert 0.9 < result.stages[0].node.sizes["raft log"] / MIB < snapshot_count + 2


@pytest.mark.parametrize("error", [ZeroDivisionError, KeyboardInterrupt])
def test_failure_on_etcd_leaves_no_process_and_no_file(binary, scratch, error):
    def experiment(etcd):
        tracemalloc.start()
        etcd.watch("key")
        yield
        if not isinstance(etcd, miniet.ToyNode):
            pids.append(etcd.member.pid)
            pids.append(etcd.mirror.run(lambda second: second.member.pid))
            raise error

    pids = []
    with pytest.raises(error) as caught:
        miniet.compare_memory(experiment, binary)
    assert len(pids) == 2
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
    assert list(scratch.iterdir()) == []
    assert not tracemalloc.is_tracing()
    if error is ZeroDivisionError:
        assert re.match("in stage 2 .* on etcd 3", caught.value.__notes__[0])


def test_failure_on_the_node_leaves_no_file(scratch):
    with pytest.raises(ClientError):
        miniet.compare_memory(lambda etcd: etcd.put(""))
    assert list(scratch.iterdir()) == []
    assert not tracemalloc.is_tracing()


@pytest.mark.etcd
def test_using_a_toy_node_attribute_on_real_etcd_raises_a_clear_error():
    with pytest.raises(AttributeError, match="real etcd has no 'raft_log'"):
        miniet.compare_memory(lambda etcd: etcd.raft_log, binary_of("3.6"))


@pytest.mark.etcd
def test_unmeasurable_columns_are_reported_without_procfs(monkeypatch):
    monkeypatch.setattr("miniet.memory.process._PROC", Path("/nonexistent"))
    result = miniet.compare_memory(lambda etcd: etcd.put("key"), binary_of("3.6"))
    assert result.stages[0].etcd.peak_rss_bytes is None
    assert "peak in this stage" not in str(result)
    assert re.search(r"cannot measure .*etcd's peak RSS", result.summary)
