"""The keys and the summary of a trace name what the clients did."""

import asyncio
import re
from contextlib import ExitStack, contextmanager, suppress
from itertools import islice
from random import Random
from threading import Event
from unittest.mock import patch

import pytest

import miniet
from miniet.backend.committer import Committer
from miniet.client import ClientError, EtcdClient, SlowClient
from miniet.client.watch import watcher_of
from miniet.common.units import KIB, MIB
from miniet.pb.rpc_pb2 import TxnRequest, WatchCreateRequest
from miniet.trace.keys.key_tally import range_name
from miniet.trace.memory_trace import result_of
from miniet.trace.output.causes import Causes, main_writers
from miniet.trace.output.page import page_of
from miniet.trace.tracer.block import Block
from tests.integration.memory.key_loads import is_close, page_notes_of, table_of
from tests.integration.memory.trace_clock import trace_clock
from tests.support.served import wait_until

pytestmark = [pytest.mark.traced, pytest.mark.extended]


def summary_of(load, **settings):
    """Run a load amid ordinary traffic, and return the keys and summary as one line."""
    with (
        miniet.Server(**settings) as etcd,
        etcd.trace_memory() as trace,
        etcd.client().watch("/config/", prefix=True),
    ):
        for n in range(30):
            etcd.client().put(f"/users/{n % 7}/{n}", bytes(20 * n))
        load(etcd, etcd.client())
    lines = str(trace).partition("\n\n")[2].splitlines()
    assert all(len(line) <= 80 and line.isprintable() for line in lines)
    return " ".join(" ".join(lines).split())


def fill(client, prefix, count=40):
    for n in range(count):
        client.put(f"{prefix}{n}", bytes(100 * KIB))


def hot_key(etcd, client):
    for _ in range(30):
        client.put("/users/3/state", b"secret".ljust(100 * KIB))


def leaked_watchers(etcd, client):
    with client.watch([watcher_of(b"/jobs/%d" % n, b"") for n in range(400)]) as stream:
        stream.wait_created()


def old_revision(etcd, client):
    fill(client, "/feed/")
    client.put("/flag")
    with client.watch("/flag", start_revision=1) as events:
        next(events)


def sequential_lists(etcd, client):
    fill(client, "/pods/")
    for _ in range(5):
        client.range("/pods/", prefix=True, keys_only=True)


def test_values_are_never_printed():
    assert "secret" not in summary_of(hot_key)


def test_sequential_lists_are_not_counted_as_concurrent():
    assert "A keys-only range of /pods/* returned" in summary_of(sequential_lists)


def test_summary_does_not_blame_watchers_that_were_closed():
    def load(etcd, client):
        for n in range(220):
            with client.watch(f"/jobs/{n}"):
                pass

    summary = summary_of(load)
    assert "watcher" not in summary
    assert "/jobs/" not in summary


def test_etcd_estimate_sums_the_memory_of_concurrent_range_requests():
    def load(etcd, client):
        fill(client, "/pods/")
        with etcd.hold("apply") as held:  # the reads wait for this write
            held.put("tick", "")
            calls = [client.begin_range(b"/pods/", b"/pods0") for _ in range(8)]
            client.status()
        for call in calls:
            call.result()

    summary = summary_of(load)
    assert "8 concurrent ranges of /pods/*" in summary
    assert int(re.search(r"about (\d+) MiB, mostly for ranges", summary)[1]) > 64


def test_summary_gives_the_truncation_rule_of_the_emulated_release():
    expected = "etcd 3.4 keeps up to 105,000 entries"
    assert expected in summary_of(hot_key, emulate="3.4")


def test_nospace_alarm_is_labelled_on_the_timeline_and_explained_first():
    with (
        miniet.Server(quota_backend_bytes=2 * MIB) as etcd,
        etcd.trace_memory() as trace,
        suppress(ClientError),
    ):
        while True:
            etcd.client().put("/blob", bytes(200 * KIB))
    assert "1: NOSPACE alarm (" in str(trace)
    assert re.search(r"\n\nAfter NOSPACE, puts fail", str(trace))


def test_summary_does_not_blame_a_nospace_alarm_on_the_last_few_writes():
    with miniet.Server(quota_backend_bytes=4 * MIB) as etcd:
        hot_key(etcd, etcd.client())
        with etcd.trace_memory() as trace, suppress(ClientError):
            fill(etcd.client(), "/new/")
    text = " ".join(str(trace).split())
    assert "disarmed. Most of the backend is older than the trace." in text
    assert "29 old revisions remained" in text


def test_summary_stays_short_with_many_causes_and_long_unprintable_keys():
    def load(etcd, client):
        with ExitStack() as stack:
            slow = stack.enter_context(SlowClient(etcd.endpoint))
            for start in (b"\x1b[2J\n", b"<script>", b"\xff"):
                stack.enter_context(slow.watch(key := start * 300))
                for _ in range(15):
                    client.put(key, bytes(100 * KIB))
            leaked_watchers(etcd, client)
            sequential_lists(etcd, client)

    assert "(estimated peak)" in summary_of(load, emulate="3.5")


def test_report_has_the_summary_as_text_without_scripts(tmp_path):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for _ in range(3):
            etcd.client().put("<img src=x>", bytes(MIB))
    trace.save_report(tmp_path / "trace.html")
    page = (tmp_path / "trace.html").read_text()
    header = re.search(r"(?s)<header.*?</noscript>", page)[0]
    assert "&lt;img src=x&gt;&quot;</td><td>3</td><td>3.0 MiB" in header
    assert "miniet as etcd 3.6" in header
    assert "<img src=x>" not in page


def test_estimated_etcd_growth_is_lower_if_a_large_range_runs_before_the_writes():
    def estimate_mib(is_read_first):
        with miniet.Server() as etcd:
            fill(client := etcd.client(), "/pods/", 100)
            with etcd.trace_memory() as trace:
                if not is_read_first:
                    fill(client, "/logs/", 100)
                client.range("/pods/", prefix=True)
                if is_read_first:
                    fill(client, "/logs/", 100)
        return int(re.search(r"grow by about (\d+) MiB", str(trace))[1])

    assert estimate_mib(True) < estimate_mib(False) - 10


def test_summary_does_not_count_recent_watchers_as_starting_at_an_old_revision():
    def load(etcd, client):
        old_revision(etcd, client)
        revision = client.put("/recent") - 1
        create = WatchCreateRequest(key=b"/recent", start_revision=revision)
        with client.watch([create] * 20) as events:
            for _ in range(20):
                next(events)

    assert "1 watcher of /flag started at an old revision" in summary_of(load)


def test_estimate_counts_a_few_large_revisions_in_a_long_replay():
    with miniet.Server() as etcd:
        client = etcd.client()
        for number in range(2000):
            client.put(f"/feed/{number}", bytes(MIB if number % 101 == 7 else 10))
        client.put("/flag")
        with etcd.trace_memory() as trace:
            watch_from_the_start(client)
    assert result_of(trace).usage.replay.heap_bytes == pytest.approx(20 * MIB, rel=0.02)


def test_range_that_returns_nothing_is_not_given_a_size():
    def load(etcd, client):
        fill(client, "/pods/", 200)
        for _ in range(3):
            client.range("/pods/", prefix=True, min_mod_revision=10_000)

    assert "returned no keys" in summary_of(load)


def watch_from_the_start(client):
    with client.watch("/flag", start_revision=1) as events:
        next(events)


def compare_a_range(client):
    client.txn(TxnRequest(compare=[{"key": b"/large/", "range_end": b"/large0"}]))


@contextmanager
def committing(client, value_bytes):
    """Put a value on a disk so slow that its commit ends only if a call waits."""
    has_started = Event()

    def is_busy(committer):
        if committer._running:
            has_started.set()
        return committer._running is not None

    with patch.object(Committer, "is_busy", property(is_busy)):
        client.put("/large/0", bytes(value_bytes))
        assert has_started.wait(60)
        yield


@pytest.mark.parametrize("read", [watch_from_the_start, compare_a_range])
def test_summary_counts_values_that_the_backend_is_still_committing(read):
    with miniet.Server(max_request_bytes=8 * MIB) as etcd:
        (client := etcd.client()).put("/flag")
        with etcd.trace_memory() as trace, committing(client, 4 * MIB):
            read(client)
    assert "etcd would load about 4 MiB" in " ".join(str(trace).split())


def test_traced_range_comparison_of_a_small_store_does_not_wait_for_a_commit():
    with miniet.Server() as etcd, etcd.trace_memory():
        commit_count = etcd.statistics().backend.commit_count
        with committing(client := etcd.client(), KIB):
            compare_a_range(client)
            assert etcd.statistics().backend.commit_count == commit_count


def test_key_table_shows_no_old_revisions_for_puts_made_before_a_server_reset():
    def load(etcd, client):
        hot_key(etcd, client)
        etcd.reset()
        etcd.client().put("/new", bytes(MIB))

    summary = summary_of(load)
    assert "/users/3/state 2.9 MiB /new 1.0 MiB 1.0 MiB +1" in summary


def grown_values(client):
    fill(client, "/old/", 10)
    client.compact(client.put("tick"))


def both_branches(client):
    for n in range(10):
        puts = ({"key": b"/old/%d" % n, "value": bytes(m)} for m in (1, 100 * KIB))
        small, large = ([{"request_put": put}] for put in puts)
        compare = [{"key": b"-", "version": 7}]
        client.txn(TxnRequest(compare=compare, success=small, failure=large))


def kept_values(client):
    fill(client, "/old/", 10)
    for n in range(10):
        put = {"key": b"/old/%d" % n, "ignore_value": True}
        client.txn(TxnRequest(success=[{"request_put": put}]))


@pytest.mark.parametrize("load", [grown_values, both_branches, kept_values])
def test_key_table_counts_keys_created_before_the_trace_as_live(load):
    with miniet.Server() as etcd:
        etcd.load({f"/old/{n}": "" for n in range(10)})
        with etcd.trace_memory() as trace:
            load(etcd.client())
    assert is_close(table_of(trace)["/old/*"]["Live"], 1000 * KIB)
    assert table_of(trace)["/old/*"]["Live keys"] == "10"
    assert "The store began with 10 keys" in page_notes_of(trace)
    assert table_of(trace)["/old/*"]["New keys"] == "0"


def test_summary_names_the_common_prefix_of_watchers_on_many_prefixes():
    def load(etcd, client):
        keys = [b"/cfg/%c/%d" % (c, n) for c in b"ghijklmn" for n in range(30)]
        with client.watch([watcher_of(key, b"") for key in keys * 4]) as stream:
            stream.wait_created()

    assert "watchers were open at once, mostly on /cfg/*" in summary_of(load)


@pytest.mark.parametrize("prefix", ["/new/", "/old/"])
def test_sparkline_of_new_keys_ignores_updates_to_existing_keys(prefix):
    n = 0
    with trace_clock(lambda: n), miniet.Server() as etcd:
        etcd.load({f"/old/{m}": "" for m in range(1000)})
        with etcd.trace_memory() as trace:
            for n in range(30):
                old = {f"/old/{m}": "value" for m in range(30 * n, 30 * n + 30)}
                etcd.client().txn(success=old | {f"{prefix}{1000 + 37 * n}": ""})
            n += 90
    assert re.search(rf"\n{prefix}\* .* \+30 [▂-▇]{{1,2}}█{{8,9}}\n", str(trace))
    assert "live keys" not in trace.timeline


def test_rewriting_older_keys_grows_history_and_not_live_data():
    with miniet.Server() as etcd:
        etcd.load({f"/old/{n}": bytes(90 * KIB) for n in range(30)})
        with etcd.trace_memory() as trace:
            fill(etcd.client(), "/old/", 30)
    text = " ".join(str(trace).split())
    assert "30 old revisions remained" in text
    assert "new key" not in text
    assert re.search(r"(?m)^~ Estimated: .*older values\.$", str(trace))


def text_of(trace):
    return " ".join(str(trace).split())


@pytest.mark.parametrize(
    ("counts", "names"),
    [
        ({f"/net/{c}/": 55 for c in "ghij"}, "/net/*;"),
        ({f"/net/{c}/": 40 + n for n, c in enumerate("ghijk")}, "/net/*;"),
        (
            {"/net/x/": 140} | {f"/net/{c}/": 20 for c in "ghij"},
            "/net/x/ and /net/* (rest);",
        ),
        ({f"/{c}/": 40 for c in "ghijkl"}, "/g/ and other keys;"),
    ],
)
def test_summary_lists_all_or_none_of_the_prefixes_with_similar_watcher_counts(
    counts, names
):
    keys = [key.encode() for key, count in counts.items() for _ in range(count)]
    with miniet.Server() as etcd, ExitStack() as stack, etcd.trace_memory() as trace:
        watch = etcd.client().watch([watcher_of(key, b"") for key in keys])
        stack.enter_context(watch).wait_created()
    assert f"mostly on {names}" in text_of(trace)


def test_summary_reports_how_many_old_revisions_remain_not_how_many_were_added():
    with miniet.Server() as etcd:
        revisions = [etcd.client().put("/beat") for _ in range(31)]
        with etcd.trace_memory() as trace:
            etcd.compact(revisions[20])
            for _ in range(6):
                etcd.client().put("/doc", bytes(50_000))
    assert "15 old revisions remained after 1 compaction" in text_of(trace)
    assert "began with 1 key and 30 old revisions." in page_notes_of(trace)


def test_summary_reports_tombstones_until_a_later_compaction_frees_them():
    with miniet.Server() as etcd:
        etcd.load({f"/{kind}/{n}": "" for kind in "ab" for n in range(1200)})
        with etcd.trace_memory() as kept:
            etcd.delete("/a/", prefix=True)
            etcd.delete("/b/", prefix=True)
            etcd.compact()
        with etcd.trace_memory() as freed:
            etcd.client().put("any")
            etcd.compact()
    assert "kept 1,200 tombstones" in text_of(kept)
    assert "not yet compacted" not in text_of(kept)
    assert "tombstone" not in text_of(freed)
    assert [t.after.counts.index_key_count for t in (kept, freed)] == [1200, 1]


def test_new_key_count_excludes_keys_that_were_removed_or_never_written():
    with miniet.Server(clock="frozen") as etcd:
        etcd.load({f"/old/{n}": "" for n in range(50)})
        with etcd.trace_memory() as trace:
            etcd.load({f"/jobs/{n}": "" for n in range(20)})
            etcd.reset()
            client = etcd.client()
            for n in range(10):
                client.put(f"/jobs/{n}", lease=client.lease(100 * n + 50))
            client.txn(failure={"/jobs/never": ""})
            etcd.advance(300)
    assert table_of(trace)["/jobs/*"]["New keys"] == "+7"


@pytest.mark.parametrize(("deleted_count", "is_live"), [(30, False), (3, True)])
def test_new_keys_are_not_reported_as_growth_if_they_replace_deleted_keys(
    deleted_count, is_live
):
    with miniet.Server() as etcd:
        fill(etcd.client(), "/v1/", 30)
        with etcd.trace_memory() as trace:
            fill(etcd.client(), "/v2/", 30)
            for n in range(deleted_count):
                etcd.delete(f"/v1/{n}")
    assert ("30 new keys remained" in text_of(trace)) == is_live
    assert table_of(trace)["/v1/*"]["New keys"] == f"0 (net -{deleted_count})"
    assert is_close(table_of(trace)["/v1/*"]["History"], deleted_count * 100 * KIB)
    assert table_of(trace)["/v2/*"]["Live"] == "2.9 MiB"


@pytest.mark.parametrize(
    ("steps", "copies"),
    [
        ("delete", 1),
        ("expire", 1),
        ("put delete", 2),
        ("delete put", 1),
        ("delete put delete", 2),
        ("put compact delete", 1),
        ("delete compact put", 0),
    ],
)
def test_key_table_counts_each_deleted_value_once_even_if_it_predates_the_trace(
    steps, copies
):
    pairs = [(b"/old/%02d" % n, bytes(10_000)) for n in range(20)]
    with miniet.Server(clock="frozen") as etcd:
        actions = {
            "put": lambda: etcd.client().put_together(pairs),
            "delete": lambda: etcd.delete("/old/", prefix=True),
            "expire": lambda: etcd.advance(61),
            "compact": etcd.compact,
        }
        etcd.client().put_together(pairs, lease=etcd.client().lease(60))
        with etcd.trace_memory() as trace:
            for step in steps.split():
                actions[step]()
    size_bytes = sum(len(key + value) for key, value in pairs)
    assert is_close(table_of(trace)["/old/*"]["History"], copies * size_bytes)


def test_key_table_attributes_bulk_deleted_values_to_their_own_prefixes():
    with miniet.Server() as etcd:
        etcd.load({f"/app/rows/{n}": bytes(100 + n % 2 * 600) for n in range(6000)})
        etcd.load({f"/app/videos/{n}": bytes(20_000) for n in range(150)})
        with etcd.trace_memory() as trace:
            etcd.delete("/app/", prefix=True)
    assert is_close(table_of(trace)["/app/rows/*"]["History"], 6000 * 414)
    assert is_close(table_of(trace)["/app/videos/*"]["History"], 150 * 20_000)


def test_key_table_shows_deleted_preexisting_keys_even_after_compaction():
    with miniet.Server() as etcd:
        etcd.load({f"/jobs/{n}": "" for n in range(40)})
        with etcd.trace_memory() as trace:
            etcd.delete("/jobs/", prefix=True)
            etcd.load({f"/new/{n}": "" for n in range(100)})
            etcd.compact()
    assert table_of(trace)["/jobs/*"]["New keys"] == "0 (net -40)"


def test_key_counts_agree_if_a_key_is_deleted_during_trace_startup(monkeypatch):
    async def read_end_and_delete(block, read_end=Block._read_end):
        end = await read_end(block)
        await asyncio.to_thread(client.delete, "/jobs/0")
        return end

    monkeypatch.setattr(Block, "_read_end", read_end_and_delete)
    with miniet.Server() as etcd:
        client = etcd.client()
        etcd.load({f"/jobs/{n}": "" for n in range(10)})
        with etcd.trace_memory() as trace:
            etcd.delete("/jobs/", prefix=True)
            etcd.load({f"/jobs/{n}": "" for n in range(12)})
    assert "+12 (net +3)" in text_of(trace)
    assert result_of(trace).usage.key_count.final == 3


def test_small_counts_of_old_revisions_and_tombstones_appear_only_in_the_html_report():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.load({f"/jobs/{n}": "" for n in range(2000)})
        etcd.delete("/jobs/0")
        etcd.compact()  # its scan gives the backend's Python objects a maximum
        etcd.client().put("/jobs/1")
    assert not re.search("tombstone|defrag|At most|tracemalloc|live keys", str(trace))
    assert not re.search(r"(?m)^backend  ", str(trace))
    assert re.search(r"(?m)^~ Estimated: .*sampled keys\.$", str(trace))
    assert re.search("2 old revisions.*kept 1 tombstone", page_notes_of(trace))
    rows = {r[0]: r[1:] for r in page_of(result_of(trace)).folds[0].blocks[0].rows}
    assert rows["live keys"] == ("+1,999", "+2,000")
    assert "backend" in rows


def test_raft_log_growth_from_lease_grants_is_not_blamed_on_keys():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.client().grant_all(600, range(1, 51))
        etcd.client().put("key")
    text = Causes(result_of(trace)).raft_log()
    assert "50 raft entries had no key" in text
    assert "mostly from" not in text


def test_raft_log_growth_from_many_tiny_writes_is_not_blamed_on_one_larger_value():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.client().put("/blob", bytes(20_000))
        etcd.client().put_all([(b"/beat", b"")] * 1000)
    assert ", mostly from /beat." in Causes(result_of(trace)).raft_log()


def test_writes_that_only_replace_older_entries_are_not_blamed_alone_for_growth():
    with miniet.Server(snapshot_count=10, snapshot_catchup_entries=200) as etcd:
        steady = [(b"/steady", bytes(2000))]
        etcd.client().put_all(steady * 220, in_flight=1)
        with etcd.trace_memory() as trace:
            etcd.client().put_all(steady * 150, in_flight=1)
            etcd.client().put_all([(b"/big", bytes(50_000))] * 3, in_flight=1)
    assert "/big" in Causes(result_of(trace)).raft_log()


def test_raft_log_never_holds_more_entries_than_the_summary_states():
    settings = {"snapshot_count": 10, "snapshot_catchup_entries": 20}
    with miniet.Server(**settings) as etcd, etcd.trace_memory() as trace:
        lengths = []
        for _ in range(60):
            etcd.client().put("key")
            # A put is acknowledged before the truncation that it triggers.
            wait_until(
                lambda: etcd.capture().counts.raft_entry_count <= 30, "truncation"
            )
            lengths.append(etcd.capture().counts.raft_entry_count)
    assert max(lengths) == 30
    assert "up to 30 entries" in Causes(result_of(trace)).raft_log()


@pytest.mark.parametrize(
    ("sizes", "names"),
    [
        ({"/a": 99, "/b": 1}, ["/a"]),
        ({"/a": 55, "/b": 45}, ["/a"]),
        ({"/a": 51, "/b": 49}, ["/a", "/b"]),
        ({"/a": 40, "/b": 35, "/c": 25}, ["/a", "/b"]),
        ({f"/{c}": 25 for c in "ghij"}, []),
        ({f"/jobs/{n}": 5 for n in range(20)}, ["/jobs/*"]),
        ({"/a": 49}, []),
        ({}, []),
    ],
)
def test_main_writers_are_the_fewest_names_that_explain_half(sizes, names):
    amounts = [(range_name(key.encode()), n) for key, n in sizes.items()]
    assert main_writers(amounts, 100) == names


def test_history_size_is_called_new_if_the_store_had_older_history():
    with miniet.Server() as etcd:
        hot_key(etcd, etcd.client())
        with etcd.trace_memory() as trace:
            for _ in range(11):
                etcd.client().put("/doc", bytes(50 * KIB))
    assert "New history takes 500.0 KiB, mostly from /doc. 39 old" in text_of(trace)


@pytest.mark.parametrize(("idle_s", "is_marked"), [(0.1, False), (5, True)])
def test_last_watcher_to_close_keeps_its_mark_if_the_program_runs_on(idle_s, is_marked):
    now_s = 0
    with (
        trace_clock(lambda: now_s),
        miniet.Server() as etcd,
        etcd.trace_memory() as trace,
    ):
        with SlowClient(etcd.endpoint) as slow, ExitStack() as watches:
            watches.enter_context(slow.watch("key"))
            watches.pop_all()
        wait_until(lambda: not etcd.statistics().watch.open_count, "the close")
        trace.mark("closed")
        now_s += idle_s
    names = [mark.name for mark in result_of(trace).without_exit_marks().marks]
    assert ("watcher closes" in names) == is_marked
    assert "closed" in names


def close_marks_after_cancels(pauses_s, *, open_count):
    """Return the counts of the close marks that `miniet trace` would print.

    A client cancels one watcher before each pause, and then disconnects with
    `open_count` more.
    """
    now_s = 0
    with (
        trace_clock(lambda: now_s),
        patch("miniet.trace.tracer.counters.monotonic", lambda: now_s),
        miniet.Server() as etcd,
        etcd.trace_memory() as trace,
    ):
        with EtcdClient(etcd.endpoint) as client:
            watches = [client.watch("key") for _ in range(len(pauses_s) + open_count)]
            for pause_s in pauses_s:
                watches.pop().cancel()
                wait_until(
                    lambda: etcd.statistics().watch.open_count == len(watches),
                    "the cancel",
                )
                trace.mark("cancelled")
                now_s += pause_s
                trace.mark("still connected")
        wait_until(lambda: not etcd.statistics().watch.open_count, "the close")
    marks = result_of(trace).without_exit_marks().marks
    return [mark.count for mark in marks if mark.name == "watcher closes"]


@pytest.mark.parametrize(("connected_s", "counts"), [(0.001, []), (0.1, [1])])
def test_streams_that_end_right_before_their_connection_are_part_of_the_exit(
    connected_s, counts
):
    assert close_marks_after_cancels([connected_s], open_count=2) == counts


def test_watchers_that_are_cancelled_one_by_one_keep_their_mark():
    assert close_marks_after_cancels([0.02] * 40, open_count=0) == [40]


@pytest.mark.parametrize(("count", "is_reported"), [(40, False), (1000, True)])
def test_many_new_keys_without_a_common_prefix_are_reported(count, is_reported):
    keys = [Random(n).randbytes(16).hex().encode() for n in range(count)]
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for first in range(0, count, 40):
            etcd.client().put_together(
                (k, bytes(100)) for k in keys[first : first + 40]
            )
    assert (f"{count:,} new keys remained, with about" in text_of(trace)) == is_reported


def test_few_large_new_keys_are_reported_with_their_size():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for name in "/model", "/index", "/words":
            etcd.client().put(name, bytes(MIB))
    assert "3 new keys remained, with about 3 MiB." in text_of(trace)


@pytest.mark.parametrize(
    ("actions", "label"),
    [
        ("watch", "(watch)"),
        ("list", "(range)"),
        ("watch list", "(watch, range)"),
        ("watch write", "(rest, watch)"),
        ("list get", "(rest, range)"),
        ("write", "(rest)"),
    ],
)
def test_row_names_the_requests_that_include_keys_of_other_rows(actions, label):
    with miniet.Server() as etcd, ExitStack() as stack:
        client = etcd.client()
        client.put("/app/older", bytes(100))
        trace = stack.enter_context(etcd.trace_memory())
        if "watch" in actions:
            events = stack.enter_context(client.watch("/app/", prefix=True))
        for n in range(20):
            client.put(f"/app/routes/{n}", bytes(20_000))
        if "watch" in actions:
            assert len([*islice(events, 20)]) == 20
        if "write" in actions:
            client.put_together((b"/app/%d" % n, bytes(2000)) for n in range(50))
        if "list" in actions:
            client.range("/app/", prefix=True)
        if "get" in actions:
            client.get("/app/older")
    assert set(table_of(trace)) == {"/app/routes/*", f"/app/* {label}"}
    assert ("Sent is for the whole prefix" in str(trace)) == (label != "(rest)")
    assert label not in str(trace).rpartition("\n\n")[2] or label == "(rest)"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("key_count", "is_defragmented", "lead"),
    [
        (120, False, "120 new keys remained, all in /tokens/*."),
        (10, False, "History takes 2.2 MiB, mostly from /tokens/*. 110 old revisions"),
        (70, False, "70 new keys remained"),
        (10, True, "The raft log grew by 2.4 MiB, mostly from /tokens/*."),
    ],
)
def test_text_and_html_summaries_begin_with_the_component_that_grew_most(
    key_count, is_defragmented, lead
):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        for n in range(120):
            etcd.client().put(f"/tokens/{n % key_count}", bytes(21_000))
        if is_defragmented:
            etcd.compact()
            etcd.client().defragment()
    assert (trace["raft log"] > trace["backend size"]) == is_defragmented
    assert str(trace).rpartition("\n\n")[2].startswith(lead)
    assert page_of(result_of(trace)).summary[0].text.startswith(lead)


@pytest.mark.parametrize("keys_remain", [False, True])
def test_only_the_largest_growth_gets_a_sentence_without_a_known_cause(keys_remain):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.load({f"/{n}": b"" for n in range(20_000)})
        if not keys_remain:
            etcd.client().delete("/", prefix=True)
            etcd.client().compact(etcd.client().put("last"))
    text = " ".join(str(trace).split())
    assert ("20,000 new keys remained" in text) == keys_remain
    rows = re.findall(r'The row "(.*?)" grew.*?deleted or overwritten', text)
    assert rows == ([] if keys_remain else ["keyIndex"])


def test_one_new_key_is_not_blamed_for_older_keys_that_grew():
    with miniet.Server() as etcd:
        etcd.load({f"/old/{n}": "" for n in range(30)})
        with etcd.trace_memory() as trace:
            fill(etcd.client(), "/old/", 30)
            etcd.client().put("/done")
    assert "new key" not in text_of(trace)


@pytest.mark.parametrize(
    ("count", "are_closed", "line"),
    [
        (60, True, "At most: 60 watchers at once."),
        (60, False, "+60 watchers"),
        (250, True, "Up to 250 watchers"),
    ],
)
def test_summary_prints_the_peak_watcher_count_only_once(count, are_closed, line):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        watch = etcd.client().watch(
            [watcher_of(b"/tasks/%d" % n, b"") for n in range(count)]
        )
        watch.wait_created()
        if are_closed:
            watch.cancel()
            wait_until(lambda: not etcd.statistics().watch.open_count, "the closes")
    assert line in str(trace)
    assert str(trace).count(f"{count} watchers") == 1


def test_summary_lists_a_leaking_prefix_before_prefixes_with_no_net_growth():
    with miniet.Server() as etcd:
        etcd.load(
            {f"/{kind}/{n}": "" for kind in ("metrics", "events") for n in range(40)}
        )
        with etcd.trace_memory() as trace:
            for kind, count in ("metrics", 40), ("events", 40), ("leak", 20):
                etcd.delete(f"/{kind}/", prefix=True)
                pairs = {f"/{kind}/{n}": bytes(4000) for n in range(count)}
                etcd.client().txn(success=pairs)
    assert "100 new keys remained, including 20 in /leak/* and 40 (net 0)" in text_of(
        trace
    )
