"""The timeline of a trace shows each rise and fall, and names its cause."""

import asyncio
import io
import re
import sys
from collections import Counter

import pytest

import miniet
from miniet.memory.sampler import Sampler
from miniet.memory.samples import COUNT_MAX, HEAP, MAPPED, Sample, Samples
from miniet.units import MIB
from tests.support.served import wait_until

pytestmark = pytest.mark.traced


def marks(trace):
    return {m for text in trace.timeline["mark"] for m in text.split("; ") if m}


@pytest.mark.extended
def test_large_response_is_counted_once(monkeypatch):
    # The worst timing: the last routine measurement falls while the response is built,
    # and no time is left for another.
    measured = Sampler._measured
    monkeypatch.setattr(
        Sampler,
        "_measured",
        lambda self, counts, traced, **_: measured(self, counts, traced, is_usual=True),
    )
    monkeypatch.setattr(Sampler, "_has_time", lambda self, factor=1: factor > 1)
    with miniet.Server() as etcd:
        etcd.load({f"/large/{n}": bytes(MIB) for n in range(60)})
        client = etcd.client()
        with etcd.trace_memory() as trace:
            client.range("/large/", prefix=True)
    highest = max(trace.timeline["connections, requests"])
    assert highest == pytest.approx(trace.peak_bytes, rel=0.1)


@pytest.mark.extended
def test_points_between_measurements_keep_what_the_last_one_found(monkeypatch):
    # Of a compaction, only the first batch of reads is measured. That walk also finds
    # the index's empty dict, which the counts omit.
    def has_time(self, factor=1):
        is_reading = self._server.statistics().backend.read_bytes_total > read_bytes
        return is_reading and next(walks, False)

    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        client, read_bytes, walks = etcd.client(), 0, iter([])
        monkeypatch.setattr(Sampler, "_has_time", has_time)
        with etcd.trace_memory() as trace:
            etcd.load({f"/jobs/{n}": "" for n in range(6000)})
            client.delete("/jobs/", prefix=True)
            read_bytes = etcd.statistics().backend.read_bytes_total
            walks = iter([True])
            client.compact(client.put("last"))
    sizes, is_measured = trace.timeline["keyIndex"], trace.timeline["is_measured"]
    compaction = trace.timeline["mark"].index("compaction")
    assert min(sizes[is_measured.index(True, compaction + 1) :]) > 0.8 * sizes[-1]


@pytest.mark.extended
def test_pages_that_a_backup_maps_appear_before_the_end(tmp_path):
    with miniet.Server() as etcd:
        etcd.load({f"/large/{n}": bytes(MIB) for n in range(10)})
        etcd.client().defragment()
        with etcd.trace_memory() as trace:
            etcd.save(tmp_path / "backup.db")
            samples = trace._block._sampler.samples
            wait_until(lambda: samples.all[-1].sizes[MAPPED] > 9 * MIB, "it is sampled")


@pytest.mark.extended
def test_mark_is_measured_on_an_async_server():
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
def test_small_change_of_a_loaded_server_prints_on_an_ascii_terminal(monkeypatch):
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


def test_thinning_keeps_the_peak_and_the_marks():
    samples = Samples()
    for n in range(10 * COUNT_MAX):
        size_bytes = MIB if n == 777 else n % 13
        labels = Counter(["compaction"] if n % 100 == 50 else [])
        samples.add(Sample(n / 100, {HEAP: size_bytes}, True, labels))
    assert len(samples.all) <= COUNT_MAX
    assert max(samples.series(HEAP)) == MIB
    assert sum(each.marks["compaction"] for each in samples.all) == COUNT_MAX // 10
