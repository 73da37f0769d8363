"""The marks of a trace come in order, and their legend has the right sizes."""

import io
import re
import sys
from collections import Counter
from urllib.request import urlopen

import pytest
from hypothesis import given
from hypothesis import strategies as st

import miniet
from miniet.client import SlowClient
from miniet.common.units import MIB, parse_size
from miniet.pb.rpc_pb2 import RangeRequest
from miniet.trace.data.marks import Mark
from miniet.trace.data.samples import Sample
from miniet.trace.output import layout

pytestmark = [pytest.mark.traced, pytest.mark.extended]


def size_after(words, trace):
    """Return the size that follows a pattern in the printed trace."""
    found = re.search(rf"{words}([\d.]+ \w+)", " ".join(str(trace).split()))
    assert found, trace
    return parse_size(found[1])


def test_timeline_labels_each_event_in_order_with_its_effect_on_memory(monkeypatch):
    with (
        miniet.Server(process=True, snapshot_catchup_entries=1) as etcd,
        SlowClient(etcd.endpoint) as slow,
        etcd.trace_memory() as trace,
    ):
        client = etcd.client()
        with slow.watch("key"):
            for _ in range(40):
                client.put("key", bytes(MIB // 4))
            trace.mark("compaction")
        slow.status()
        client.compact(client.put("key"))
        client.defragment()
        keys = ((bytes(10_000) + b"%d" % n, b"") for n in range(10))
        client.put_together(keys, lease=client.lease(600))
        trace.mark("attached")
        etcd.advance(600)
        for _ in range(60):
            client.put("key")

    assert re.findall(r"(?m)^\w: [\w ]+\w", str(trace)) == [
        "1: watcher falls behind",
        "A: compaction",
        "2: watcher closes",
        "3: compaction",
        "4: defragmentation",
        "B: attached",
        "5: lease expiry",
        "6: log truncation",
    ]
    assert "marks1A234B56" in str(trace).replace(" ", "")
    for words in (
        r"behind \(up to ",
        "in use -",
        r"defragmentation \(backend size -",
        r"truncation \(raft log -",
    ):
        assert size_after(words, trace) == pytest.approx(10 * MIB, rel=0.1), words
    for encoding in ("utf-8", "ascii"):
        monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(io.BytesIO(), encoding))
        assert max(map(len, str(trace).splitlines())) <= 80
        assert str(trace).isascii() == (encoding == "ascii")


@given(
    st.lists(st.tuples(st.sampled_from([0, 0.01, 5]), st.integers(0, 20)), min_size=1)
)
def test_printed_timeline_shows_every_event_symbol_in_order(events):
    points, marks, time_s = [], {}, 0
    for pause_s, number in events:
        time_s += pause_s
        mark = marks.setdefault(number, Mark(str(number), is_own=number > 8))
        points.append(Sample(time_s, {}, True, Counter([mark])))
    row = layout._marks(points, [*marks.values()])
    symbols = layout._symbols([*marks.values()])
    happened = (symbols[mark] for point in points for mark in point.marks)
    assert len(row) <= 30
    assert set(row) - {" "} == set(symbols.values())
    assert all(symbol in happened for symbol in row.replace(" ", ""))


def test_timeline_labels_a_compaction_at_its_start_with_only_the_bytes_it_freed():
    with miniet.Server(process=True) as etcd:
        client = etcd.client()
        leases = client.grant_all(600, range(1, 401))
        with etcd.trace_memory() as trace:
            client.put_together((b"/k/%d" % n, b"") for n in range(100))
            client.delete("/k/", prefix=True)
            revision = client.put("last")
            before = trace.mark("deleted")
            client.compact(revision)
            after = trace.mark("compacted")
            client.put("last")
            trace.mark("committed")
            client.revoke_all(leases)
    at_mark = trace.timeline["keyIndex"][trace.timeline["mark"].index("compaction")]
    assert at_mark > 0.9 * before["keyIndex"] > after["keyIndex"]
    row = "backend size in use"
    assert trace.timeline[row][-1] < after[row]
    assert size_after(f"{row} -(?=[^(]*\\))", trace) == before[row] - after[row]


def test_timeline_labels_a_large_response_with_only_the_bytes_waiting_to_be_sent():
    with miniet.Server(process=True) as etcd, SlowClient(etcd.endpoint) as slow:
        etcd.load({f"a{n}": bytes(MIB) for n in range(2)})
        with etcd.trace_memory() as trace:
            reads = []
            for _ in range(3):
                reads.append(slow.send_range(RangeRequest(key=b"a", range_end=b"b")))
                slow.wait_for_range()
            etcd.client().put_all([(b"key", bytes(MIB))] * 16, in_flight=16)
            for read in reads:
                read()
            urlopen(f"{etcd.url}/v3/kv/range", b'{"key": "YTA="}').close()
    assert "large response x4 (up to 6.0 MiB waiting to be sent)" in str(trace)


def test_backup_label_reports_how_much_the_backend_grew_during_the_backup():
    with miniet.Server() as etcd, SlowClient(etcd.endpoint) as slow:
        etcd.load({str(n): bytes(MIB) for n in range(5)})
        with etcd.trace_memory() as trace:
            backup = slow.snapshot()
            next(backup)
            for _ in range(6):
                etcd.client().compact(etcd.client().put("0", bytes(MIB)))
            list(backup)
    grown = size_after(r"backup begins \(backend size \+", trace)
    assert grown == pytest.approx(6 * MIB, rel=0.2)
    assert "backup ends" in str(trace)


def test_snapshot_send_label_reports_how_much_the_raft_log_grew_meanwhile():
    settings = {"snapshot_count": 5, "snapshot_catchup_entries": 2, "clock": "frozen"}
    with miniet.Cluster(**settings) as cluster:
        leader = cluster.leader
        follower = next(m for m in cluster.members if m is not leader)
        follower.stop()
        for _ in range(20):
            leader.load({"key": ""})
        with leader.trace_memory() as trace:
            follower.start()
            trace.mark("started")
            leader.load({str(n): bytes(MIB // 4) for n in range(12)})
            cluster.advance(31)
    grown = size_after(r"snapshot send holds the log \(raft log \+", trace)
    assert grown == pytest.approx(3 * MIB, rel=0.1)
    assert "snapshot send releases the log" in str(trace)


def test_trace_reports_how_many_deleted_keys_are_not_yet_compacted():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.load({f"/jobs/{n}": "" for n in range(30)})
        etcd.delete("/jobs/1", prefix=True)
    text = " ".join(str(trace).split())
    assert "+30 keys, +41 revisions (11 deleted keys not yet compacted)" in text
