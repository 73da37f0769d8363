"""The timeline of a trace shows each rise and fall, and names its cause."""

import asyncio
import io
import re
import sys
from collections import Counter

import pytest

import miniet
from miniet.common.units import MIB
from miniet.trace.data.marks import Mark
from miniet.trace.data.samples import COUNT_MAX, HEAP, MAPPED, Sample, Samples
from miniet.trace.memory_trace import result_of
from miniet.trace.tracer.sampler import Sampler
from tests.integration.memory.histories import block_of
from tests.integration.memory.key_loads import page_notes_of
from tests.support.served import wait_until

pytestmark = pytest.mark.traced


def marks(trace):
    return {m for text in trace.timeline["mark"] for m in text.split("; ") if m}


@pytest.mark.extended
@pytest.mark.parametrize("is_sorted", [False, True])
def test_peak_of_a_range_request_is_counted_once_even_if_heap_sampling_is_skipped(
    monkeypatch, is_sorted, tmp_path
):
    monkeypatch.setattr(Sampler, "_has_time", lambda self, factor=1: False)
    by_value = {"limit": 1, "sort_target": "VALUE", "sort_order": "ASCEND"}
    with miniet.Server() as etcd:
        etcd.load({f"/large/{n}": bytes(MIB) for n in range(40)})
        client = etcd.client()
        with etcd.trace_memory() as trace:
            client.range("/large/", prefix=True, **by_value if is_sorted else {})
    highest = max(trace.timeline["connections, requests"])
    assert highest == pytest.approx(40 * MIB, rel=0.05)
    assert trace.peak_bytes == pytest.approx(highest, rel=0.01)
    trace.save_report(tmp_path / "trace.html")
    assert "Allocated at peak (scaled" in (tmp_path / "trace.html").read_text()


@pytest.mark.extended
def test_flame_graph_attributes_a_range_peak_to_the_range_and_not_to_earlier_puts(
    monkeypatch,
):
    monkeypatch.setattr(Sampler, "_has_time", lambda self, factor=1: factor > 1)
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for n in range(40):
            etcd.client().put(f"/pods/{n}", bytes(MIB // 4))
        etcd.client().range(
            "/pods/", prefix=True, limit=1, sort_target="VALUE", sort_order="ASCEND"
        )
    assert (
        result_of(trace).peak.lines()["server"][0].file == "miniet/mvcc/range_query.py"
    )


@pytest.mark.extended
def test_growth_between_heap_measurements_is_labelled_as_estimated(monkeypatch):
    monkeypatch.setattr(Sampler, "_has_time", lambda self, factor=1: False)
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.client().put("key", bytes(MIB))
    assert re.search(r"(?m)^connections, requests +\S+ \S+ +~", str(trace))
    assert re.search(r"(?m)^raft log +\+1.0 MiB +\+1.0 MiB", str(trace))
    assert "~ Estimated: peaks between measurements" in str(trace)
    assert re.search(r"[KM]iB of the process was not attributed", page_notes_of(trace))


@pytest.mark.extended
def test_trace_rarely_scans_the_heap_when_only_the_client_program_grows(monkeypatch):
    with miniet.Server() as etcd:
        client = etcd.client()
        client.put("document", bytes(100_000))
        monkeypatch.setattr(Sampler, "_has_time", lambda self, factor=1: factor > 1)
        with etcd.trace_memory() as trace:
            cache = [client.get("document") for _ in range(200)]
    assert sum(map(len, cache)) > 20 * trace.peak_bytes
    assert sum(sample.is_walked for sample in result_of(trace).samples.all) < 20


@pytest.mark.extended
@pytest.mark.parametrize("is_traced_early", [False, True])
def test_sample_is_labelled_as_measured_only_if_tracing_predates_its_allocations(
    is_traced_early,
):
    with miniet.Server() as etcd:
        etcd.set_tracing(is_traced_early)
        etcd.client().grant_all(600, range(1, 201))
        with etcd.trace_memory() as trace:
            pass
    assert trace.timeline["is_measured"][-1] == is_traced_early


@pytest.mark.extended
def test_peak_mapped_size_includes_pages_mapped_just_before_a_defragmentation():
    with miniet.Server(compaction_batch_limit=30) as etcd, etcd.trace_memory() as trace:
        for _ in range(30):
            revision = etcd.client().put("key", bytes(MIB))
        etcd.client().compact(revision, physical=False)
        etcd.client().defragment()
    assert max(trace.timeline[MAPPED]) > 28 * MIB > 10 * trace[MAPPED]


@pytest.mark.extended
def test_timeline_shows_the_pages_that_a_backup_maps_while_the_trace_is_running(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("miniet.common.system._MADV_POPULATE_READ", -1)  # no preloading
    with miniet.Server() as etcd:
        etcd.load({f"/large/{n}": bytes(MIB) for n in range(10)})
        etcd.client().defragment()
        with etcd.trace_memory() as trace:
            etcd.save(tmp_path / "backup.db")
            samples = block_of(trace)._sampler.samples
            wait_until(lambda: samples.all[-1].sizes[MAPPED] > 9 * MIB, "it is sampled")


@pytest.mark.extended
def test_trace_mark_method_records_measured_sizes_on_an_async_server():
    async def traced():
        async with miniet.AsyncServer() as etcd, etcd.trace_memory() as trace:
            await etcd.load({"key": bytes(MIB)})
            trace.mark("loaded")
        return trace

    timeline = asyncio.run(traced()).timeline
    place = timeline["mark"].index("loaded")
    assert timeline["is_measured"][place]
    assert timeline["raft log"][place] == pytest.approx(MIB, rel=0.05)


@pytest.mark.extended
def test_follower_has_its_own_timeline():
    with miniet.Cluster() as cluster:
        follower = next(m for m in cluster.members if m is not cluster.leader)
        with follower.trace_memory() as trace:
            follower.client().put("key", bytes(MIB))
            trace.mark("replicated")
            follower.client().compact(follower.client().put("key"))
    place = trace.timeline["mark"].index("replicated")
    assert trace.timeline["raft log"][place] == pytest.approx(MIB, rel=0.05)
    assert "compaction" in marks(trace)


@pytest.mark.extended
def test_timeline_shows_a_small_change_using_only_ascii_on_an_ascii_terminal(
    monkeypatch,
):
    with miniet.Server() as etcd:
        etcd.load({f"/old/{n}": bytes(MIB) for n in range(10)})
        with etcd.trace_memory() as trace:
            etcd.load({"new": bytes(100_000)})
            trace.mark("étape")
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(io.BytesIO(), "ascii"))
    text = str(trace)
    assert text.isascii()
    assert "truncated" not in text
    assert re.search(r"(?m)^raft log .* _\S*#$", text)


def test_downsampling_keeps_the_peak_and_the_event_labels():
    samples, mark = Samples(), Mark("compaction")
    for n in range(10 * COUNT_MAX):
        size_bytes = MIB if n == 777 else n % 13
        labels = Counter([mark] if n % 100 == 50 else [])
        samples.add(Sample(n / 100, {HEAP: size_bytes}, True, labels))
    assert len(samples.all) <= COUNT_MAX
    assert max(samples.series(HEAP)) == MIB
    assert sum(each.marks[mark] for each in samples.all) == COUNT_MAX // 10
