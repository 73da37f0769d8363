"""`trace_memory` agrees with plain tracemalloc on retained, freed and peak bytes.

The reference runs the same workload on a server in a process of its own. No client
allocates there, so tracemalloc's total and peak are the server's without attribution.
"""

import base64
import gc
import html
import pickle
import random
import re
import subprocess
import sys
import tracemalloc
import weakref
from contextlib import ExitStack, contextmanager
from itertools import islice

import pytest

import miniet
from miniet.client import EtcdClient
from miniet.client.watch import watcher_of
from miniet.common import steps
from miniet.common.units import KIB, MIB, signed_size
from miniet.memory.components import Component
from miniet.pb import rpc_pb2
from miniet.probe.capture import read_capture, set_tracing
from tests.integration.memory.key_loads import page_notes_of
from tests.support.nursery import ForkedServed
from tests.support.served import wait_until

pytestmark = pytest.mark.traced

UNSEEN_BYTES = 320 * KIB
"""The reference's peak has its captures, and memory inside calls such as `join`."""

# A workload prepares the server, runs the measured part inside `measure()`, and returns
# the component that holds the most at the peak.


def large_values(client, measure):
    # Largest first: how many copies of a request exist at once depends on how its
    # bytes arrive, and must not decide the peak.
    sizes = sorted(random.Random(1).choices(range(100 * KIB, MIB), k=30), reverse=True)
    client.put("small")
    with measure():
        for n, size in enumerate(sizes):
            client.put(f"/large/{n % 3}", bytes(size))
            wait_for_commit(client, "small")
    return Component.RAFT


def many_keys(client, measure):
    with measure():
        put_keys(client, 5000)
    return Component.MVCC


def compaction(client, measure):
    put_keys(client, 5000)
    client.delete("/pods/", prefix=True)
    revision = client.put("last")
    with measure():
        client.compact(revision)


def leases(client, measure):
    with measure():
        ids = client.grant_all(600, range(1, 301))
        for id in ids:
            keys = (b"/locks/%d/%d" % (id, n) for n in range(15))
            client.put_together(((key, b"") for key in keys), lease=id)
            wait_for_commit(client, "/locks/1/0")
    return Component.MVCC


def stalled_watcher(client, measure):
    with client.watch("hot"), measure():
        for _ in range(200):
            client.put("hot", bytes(50 * KIB))
            wait_for_commit(client, "hot")
    return Component.RAFT


def large_range(client, measure):
    for n in range(40):
        client.put(f"/large/{n}", bytes(MIB // 2))
    wait_for_commit(client, "/large/0")
    with measure():
        assert len(client.range("/large/", prefix=True).kvs) == 40
    return Component.SERVER


def put_keys(client, count, lease=0):
    for first in range(0, count, 100):
        keys = (b"/pods/ns-%d/pod-%d" % (n % 7, n) for n in range(first, first + 100))
        client.put_together(((key, b"v") for key in keys), lease=lease)
        wait_for_commit(client, "/pods/ns-0/pod-0")


def wait_for_commit(client, stored_key):
    """Read a stored value, which waits for the backend's running commit.

    The backend buffers puts on the heap during a commit. Without this wait, a slow
    commit raises the baseline, growth or peak of only one of the two compared runs.
    """
    assert client.get(stored_key) is not None


def plain_tracemalloc(workload, data_dir):
    """Return the growth and the peak of a whole server process."""
    sizes = []
    with (
        ForkedServed(data_dir, "--memory-only") as server,
        EtcdClient(server.endpoint) as client,
    ):

        @contextmanager
        def measure():
            read_capture(server.endpoint)  # the first one imports modules
            before = read_capture(server.endpoint, new_peak=True).traced
            yield
            after = read_capture(server.endpoint).traced
            sizes.extend(
                size - before.total_bytes
                for size in (after.total_bytes, after.peak_bytes)
            )

        set_tracing(server.endpoint, True)
        workload(client, measure)
    return sizes


def traced(workload, etcd):
    traces = []

    @contextmanager
    def measure():
        with etcd.trace_memory() as trace:
            yield
        traces.append(trace)

    holder = workload(etcd.client(), measure)
    return traces[0], holder


@pytest.mark.parametrize(
    "workload",
    [
        large_values,
        large_range,
        pytest.param(many_keys, marks=pytest.mark.extended),
        pytest.param(compaction, marks=pytest.mark.extended),
        pytest.param(leases, marks=pytest.mark.slow),
        pytest.param(stalled_watcher, marks=pytest.mark.slow),
    ],
)
def test_growth_and_peak_match_plain_tracemalloc(workload, tmp_path):
    growth_bytes, peak_bytes = plain_tracemalloc(workload, tmp_path)
    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        trace, holder = traced(workload, etcd)
    assert not trace.estimated
    # A range retains nothing. The absolute bound is for the reference's own captures.
    assert trace.total_bytes == pytest.approx(growth_bytes, rel=0.1, abs=50 * KIB)
    if holder:
        assert trace.peak_bytes == pytest.approx(peak_bytes, rel=0.1)
        assert next(iter(trace.peak_by_component)) is holder
    else:  # it frees from its first step on
        assert trace.peak_bytes <= peak_bytes < -growth_bytes / 4


def read_history(client):
    with client.watch("/pods/", prefix=True, start_revision=1) as events:
        assert len(list(islice(events, 5000))) == 5000


LONG_OPERATIONS = {
    "compaction": lambda client: client.compact(client.put("tick")),
    "hash": lambda client: client.call(
        "Maintenance/HashKV", rpc_pb2.HashKVRequest(), rpc_pb2.HashKVResponse
    ),
    "defragmentation": EtcdClient.defragment,
    "snapshot": lambda client: [len(each.blob) for each in client.snapshot()],
    "delete": lambda client: client.delete("/pods/", prefix=True),
    "revoke": lambda client: client.revoke(1),
    "keys only": lambda client: client.range("/pods/", prefix=True, keys_only=True),
    "sorted": lambda client: client.range(
        "/pods/", prefix=True, sort_target="MOD", sort_order="DESCEND"
    ),
    "history": read_history,
}


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.slow if n else pytest.mark.extended)
        for n, name in enumerate(LONG_OPERATIONS)
    ],
)
def test_peak_of_a_long_operation_matches_plain_tracemalloc(name, tmp_path):
    def workload(client, measure):
        put_keys(client, 5000, lease=client.grant(6000, lease=1))
        with measure():
            LONG_OPERATIONS[name](client)

    _, peak_bytes = plain_tracemalloc(workload, tmp_path)
    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        trace, _ = traced(workload, etcd)
    assert trace.peak_bytes == pytest.approx(peak_bytes, rel=0.1, abs=UNSEEN_BYTES)
    # A snapshot holds a few chunks, which the reference's own captures exceed.
    assert trace.peak_bytes > (32 * KIB if name == "snapshot" else peak_bytes / 3)


@pytest.mark.extended
def test_peak_leaves_out_the_callers_memory():
    with miniet.Server() as etcd:
        etcd.load({f"/large/{n}": bytes(MIB) for n in range(10)})
        with etcd.trace_memory() as trace:
            earlier = bytes(100 * MIB)  # a higher peak of the process must not hide it
            etcd.client().get("/large/0")
            del earlier
            responses = [etcd.client().range("/large/", prefix=True) for _ in range(3)]
            copies = [kv.value for response in responses for kv in response.kvs]
    assert len(copies) == 30
    assert 10 * MIB < trace.peak_bytes < 14 * MIB
    assert trace.total_bytes < 100 * KIB


@pytest.mark.extended
@pytest.mark.parametrize(("count", "size"), [(90, 50_000), (700, 1000)])
def test_trace_keeps_the_peak_reached_before_a_server_reset(count, size):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for _ in range(count):
            etcd.client().put("key", bytes(size))
        held_bytes = etcd.capture().traced.bytes_by_component[Component.RAFT]
        etcd.reset()
    assert trace["raft log"] < held_bytes / 10
    assert trace.peak_by_component["raft"] == pytest.approx(held_bytes, rel=0.05)


def test_stopping_the_server_during_a_trace_raises_and_ends_tracing():
    def stop_inside(etcd):
        with etcd.trace_memory():
            assert steps._observers
            etcd.stop()

    with miniet.Server() as etcd, pytest.raises(miniet.NotRunningError):
        stop_inside(etcd)
    assert not steps._observers
    assert not tracemalloc.is_tracing()


# ---- frees of memory that is older than the trace


def compacted_keys(client, measure):
    put_keys(client, 2000)
    client.delete("/pods/", prefix=True)
    revision = client.put("last")
    with measure():
        client.compact(revision)
    return Component.MVCC


def compacted_revisions(client, measure):
    for _ in range(40):
        put_keys(client, 100)
    revision = client.put("last")
    with measure():
        client.compact(revision)
    return Component.MVCC


def compacted_keys_among_new_ones(client, measure):
    put_keys(client, 2000)
    client.delete("/pods/", prefix=True)
    with measure():
        client.compact(client.put("last"))
        put_keys(client, 1000)
    return Component.MVCC


def truncated_log(client, measure):
    for _ in range(400):
        client.put("hot", bytes(10 * KIB))
    with measure():
        client.put_all((b"hot", b"") for _ in range(150))
    return Component.RAFT


def revoked_leases(client, measure):
    ids = client.grant_all(600, range(1, 151))
    client.attach_all(
        (id, [(b"/locks/%d/%d" % (id, n), b"") for n in range(3)]) for id in ids
    )
    with measure():
        client.revoke_all(ids)
    return Component.LEASE


def closed_watchers(client, measure):
    stream = client.watch([watcher_of(b"/key/%d" % n, b"") for n in range(500)])
    stream.wait_created()
    with measure():
        stream.cancel()
        wait_until(lambda: not watcher_count(client), "the stream is closed")
    return Component.WATCH


def watcher_count(client):
    return read_capture(client.endpoint.address).counts.watcher_count


@pytest.mark.parametrize(
    "workload",
    [
        compacted_keys,
        pytest.param(compacted_revisions, marks=pytest.mark.slow),
        pytest.param(compacted_keys_among_new_ones, marks=pytest.mark.slow),
        pytest.param(truncated_log, marks=pytest.mark.slow),
        pytest.param(revoked_leases, marks=pytest.mark.slow),
        pytest.param(closed_watchers, marks=pytest.mark.slow),
    ],
)
@pytest.mark.extended
def test_estimated_frees_are_labelled_and_close_to_the_measurement(workload):
    settings = {"emulate": "3.5", "snapshot_count": 500, "snapshot_catchup_entries": 10}
    with miniet.Server(**settings) as etcd:
        etcd.set_tracing(True)
        measured, component = traced(workload, etcd)
    with miniet.Server(**settings) as etcd:
        estimated, _ = traced(workload, etcd)
    assert not measured.estimated
    # The table of keys follows a blank line, and has estimates of its own.
    assert "~" not in str(measured).partition("\n\n")[0]
    assert component in estimated.estimated
    assert "~ -" in str(estimated)
    assert estimated[component] == pytest.approx(measured[component], rel=0.25)


@pytest.mark.extended
def test_deleting_preexisting_keys_adds_120_to_180_index_bytes_per_key():
    with miniet.Server() as etcd:
        client = etcd.client()
        put_keys(client, 200)
        with etcd.trace_memory() as trace:
            client.delete("/pods/", prefix=True)
    assert Component.MVCC in trace.estimated
    assert 200 * 120 < trace["keyIndex"] < 200 * 180


@pytest.mark.extended
def test_trace_accepts_lease_heap_as_another_name_for_leases():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.client().grant_all(600, range(1, 21))
    assert trace["lease heap"] == trace["leases"] > 0


@pytest.mark.extended
def test_small_estimated_heap_change_is_printed_as_near_zero():
    with miniet.Server() as etcd:
        client = etcd.client()
        leases = [client.lease(60) for _ in range(30)]
        for lease in leases:
            client.put(f"k{lease}", "v", lease=lease)
        with etcd.trace_memory() as trace:
            for lease in leases:
                client.revoke(lease)
    assert trace[Component.LEASE] < 0
    assert "Python heap near 0" in " ".join(str(trace).split())
    assert "frees of older memory" in str(trace)
    assert f"rows' sum, {signed_size(trace['Python heap'])}," in page_notes_of(trace)


@pytest.mark.extended
def test_growth_is_measured_not_estimated_on_a_server_with_existing_keys():
    with miniet.Server() as etcd:
        etcd.load({f"/old/{n}": "v" for n in range(2000)})
        with etcd.trace_memory() as trace:
            put_keys(etcd.client(), 500)
    assert not trace.estimated


# ---- standard snapshots


@pytest.mark.extended
def test_trace_snapshots_work_with_pickle_and_the_tracemalloc_api(tmp_path):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.load({f"/app/{n}": bytes(100_000) for n in range(20)})
    before, after = pickle.loads(pickle.dumps(trace)).snapshots
    after.dump(tmp_path / "after.tracemalloc")
    loaded = tracemalloc.Snapshot.load(tmp_path / "after.tracemalloc")
    largest = loaded.compare_to(before, "lineno")[0]
    assert "/miniet/raft/" in largest.traceback[0].filename
    assert largest.size_diff == pytest.approx(trace["raft log"], rel=0.01)
    assert largest.count_diff == 20
    assert len(loaded.statistics("traceback")[0].traceback) == after.traceback_limit


@pytest.mark.extended
def test_all_outputs_of_a_trace_agree_in_a_fresh_python_process(tmp_path):
    """Also when miniet first needs the client, the gateway and the inspector."""
    program = """
import sys, urllib.request
import miniet
from miniet.common.units import signed_size
from miniet.memory import stacks

with miniet.Server() as etcd, etcd.trace_memory() as trace:
    modules = set(sys.modules)
    etcd.client().put("key", bytes(1_000_000))
    etcd.inspect("key")
    urllib.request.urlopen(etcd.client_urls[0] + "/health").close()
    with etcd.memory_budget("1 GiB"), etcd.recording():
        etcd.dump()
    late = set(sys.modules) - modules
assert not late, late
before, after = trace.snapshots
grown = sum(each.size_diff for each in after.compare_to(before, "filename"))
assert 1_000_000 < trace.total_bytes <= grown < 1_300_000, (trace.total_bytes, grown)
trace.save_report(sys.argv[1])
print(trace)
"""
    command = [sys.executable, "-c", program, tmp_path / "trace.html"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    growth = re.search(r"raft log +(\S+ \S+)", done.stdout)[1]
    assert growth in (tmp_path / "trace.html").read_text()


def test_trace_does_not_count_collectable_garbage():
    totals = []
    for collect in (lambda: None, gc.collect):
        with miniet.Server() as etcd:
            etcd.set_tracing(True)
            with etcd.trace_memory() as trace:
                etcd.load({f"/app/{n}": "" for n in range(300)})
                collect()
        totals.append(trace.total_bytes)
    assert totals[0] == pytest.approx(totals[1], rel=0.1)


def test_garbage_from_before_a_trace_is_finalized_at_its_start():
    """Otherwise a forgotten watch would stay open, and its backlog count as growth."""
    with miniet.Server() as etcd:
        cycle = [etcd.client().watch("key")]
        cycle.append(cycle)
        watch = weakref.ref(cycle[0])
        gc.collect()  # moves it to the oldest generation
        del cycle
        with etcd.trace_memory():
            assert watch() is None


@pytest.mark.extended
@pytest.mark.parametrize("is_shared", [False, True], ids=["two servers", "one server"])
def test_trace_continues_after_an_earlier_overlapping_trace_ends(is_shared):
    with miniet.Server() as etcd, ExitStack() as first:
        other = etcd if is_shared else first.enter_context(miniet.Server())
        first.enter_context(other.trace_memory())
        with etcd.trace_memory() as trace:
            first.close()
            etcd.load({"key": bytes(500_000)})
        assert not tracemalloc.is_tracing()
    assert trace["raft log"] == pytest.approx(500_000, rel=0.02)


@pytest.mark.extended
def test_notebook_shows_the_chart_and_the_printed_table():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        assert trace._repr_html_() is None
        etcd.load({"key": bytes(100_000)})
    image, text = re.fullmatch(
        r'(?s)<img [^>]*base64,([^"]+)"><pre>(.*)</pre>', trace._repr_html_()
    ).groups()
    assert base64.b64decode(image).startswith(b"\x89PNG")
    assert html.unescape(text) == str(trace)
