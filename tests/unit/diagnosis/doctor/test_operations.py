"""Memory of a passing operation is attributed to it, and not to the raft log."""

import json
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.finding import Severity
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import RequestGroup
from miniet.memory.health import Health, Member
from miniet.memory.parts import Part
from miniet.memory.prefix_table import PrefixRow, PrefixTable
from miniet.memory.prefixes import PrefixCounts
from miniet.probe.heap_profile import HeapProfile, HeapStack
from tests.unit.diagnosis.doctor.members import (
    STARTED_S,
    causes,
    configured,
    first,
    logged,
    page,
    profiled,
    read,
    scraped,
)

RESTARTED = {"puts": 0, "put_bytes": 0, "wal": 0, "revision": 2001, "uptime_s": 9000}
SHORT_LOG = {"snapshot-count": "100", "snapshot-catchup-entries": "100"}
MVCC = "go.etcd.io/etcd/server/v3/storage/mvcc."
ENTRY = "etcdserverpb.(*InternalRaftRequest).Marshal"


def request(method, at_s):
    return RequestGroup(
        message="took too long",
        method=method,
        prefix="/data/",
        count=1,
        response_bytes=100 * MIB,
        response_bytes_max=100 * MIB,
        last_s=STARTED_S + at_s,
    )


@pytest.mark.parametrize(
    ("method", "kind"),
    [
        ("DeleteRange", "large-deletes"),
        ("Range", "large-ranges"),
        ("Txn", "large-ranges"),
    ],
)
def test_heap_is_attributed_to_a_request_running_at_the_last_gc(method, kind):
    evidence = scraped(
        **RESTARTED, live=200, db=110, keys=2000, sent=100 * MIB, deletes=1
    )
    evidence = logged(evidence, requests=[request(method, 9000)])
    assert causes(evidence) == [(kind, "certain")]
    assert miniet.diagnose(evidence).ledger.size(Part.RAFT_LOG) < 32 * MIB
    assert ("cannot be paginated" in first(evidence).steps[0].text) == (
        method == "DeleteRange"
    )


def test_raft_log_remains_a_possible_cause_despite_an_earlier_large_delete():
    evidence = scraped(
        **RESTARTED, live=200, db=110, keys=2000, sent=100 * MIB, deletes=1
    )
    evidence = logged(evidence, requests=[request("DeleteRange", 50)])
    assert dict(causes(evidence))["raft-log"] == "possible"


@pytest.mark.parametrize(
    ("calls", "kind"), [("txns", "large-ranges"), ("deletes", "large-deletes")]
)
def test_spike_is_attributed_to_the_only_method_that_was_called(calls, kind):
    assert (
        first(scraped(released=800, sent=900 * MIB, ranges=0, **{calls: 9})).kind
        == kind
    )


def test_doctor_distinguishes_deletes_from_range_reads_in_a_heap_profile():
    frames = [
        f"{MVCC}(*storeTxnCommon).rangeKeys",
        "server/v3/etcdserver/txn.deleteRange",
    ]
    assert causes(profiled(scraped(live=300), 295, *frames)) == [
        ("large-deletes", "certain")
    ]


def test_doctor_uses_the_cumulative_column_of_pprof_top_to_find_callers():
    table = """Showing nodes accounting for 9GB, 99% of 9.10GB total
      flat  flat%   sum%        cum   cum%
       5GB    55%    55%        5GB    55%  etcdserverpb.(*InternalRaftRequest).Marshal
    3.90GB    43%    98%     3.90GB    43%  etcd/mvcc/mvccpb.(*KeyValue).Unmarshal
    0.10GB     1%    99%        4GB    44%  etcd/mvcc.(*storeTxnRead).rangeKeys
    """
    ledger = miniet.diagnose(read(table)).ledger
    assert ledger.size(Part.RAFT_LOG) == 5 << 30
    assert ledger.size(Part.RANGES) == 4 << 30


def test_heap_is_attributed_to_a_defragmentation_running_at_the_last_gc():
    evidence = scraped(**RESTARTED, live=250, db=200, keys=2000, defrags=1)
    recent, old = (miniet.diagnose(logged(evidence, defragment=s)) for s in (9001, 100))
    assert recent.ledger.size(Part.DEFRAGMENTATION) > 200 * MIB
    assert not recent.findings
    assert not old.ledger.size(Part.DEFRAGMENTATION)


def with_limit(evidence, mib):
    configuration = replace(evidence.configuration, memory_limit_bytes=mib * MIB)
    return replace(evidence, configuration=configuration)


@pytest.mark.parametrize(
    ("age_s", "free_mib", "is_recent"),
    [(60, 0, True), (8000, 0, False), (60, 50, False)],
)
def test_recent_compaction_without_free_pages_dates_a_defragmentation(
    age_s, free_mib, is_recent
):
    series = {
        "etcd_debugging_mvcc_db_compaction_last": STARTED_S + 9000 - age_s,
        "etcd_mvcc_db_total_size_in_bytes": (200 + free_mib) * MIB,
    }
    evidence = scraped(
        **RESTARTED, live=250, db=200, keys=2000, defrags=1, series=series
    )
    diagnosis = miniet.diagnose(evidence)
    assert bool(diagnosis.findings) != is_recent
    assert ("unexplained memory" in dict(diagnosis.not_judged)) == is_recent


def test_backup_of_a_backend_that_has_shrunk_since_is_not_taken_for_ranges():
    chunks = {'grpc_server_msg_sent_total{grpc_method="Snapshot"}': 1000 * 32}
    shrunk = {"db": 100, "keys": 8000, "puts": 8000, "released": 330, "defrags": 1}
    evidence = scraped(**shrunk, backups=1, sent=1000 * MIB, ranges=3, series=chunks)
    assert Facts(evidence).range_bytes == 0


@pytest.mark.parametrize(("defrags", "found"), [(1, []), (0, ["memory-limit"])])
def test_mapped_pages_of_a_defragmented_backend_do_not_count_towards_the_limit(
    defrags, found
):
    evidence = with_limit(scraped(defrags=defrags), 400)
    process = replace(evidence.capture.process, peak_resident_bytes=440 * MIB)
    evidence = replace(evidence, capture=replace(evidence.capture, process=process))
    assert list(dict(causes(evidence))) == found


def test_small_past_defragmentation_produces_no_finding():
    assert not causes(scraped(db=100, keys=8000, puts=8000, released=150, defrags=1))


def leader(**values):
    """A leader that has applied 1,000 writes of 150 KiB, and keeps 200 of them."""
    member = scraped(live=160, put_bytes=150 * MIB, peers=2, uptime_s=900, **values)
    return configured(member, SHORT_LOG)


@pytest.mark.parametrize("has_profile", [False, True])
def test_raft_log_retained_for_a_snapshot_send_is_attributed_to_the_send(has_profile):
    evidence = logged(leader(sends=1), log_compaction_skipped=899)
    evidence = profiled(evidence, 150, ENTRY) if has_profile else evidence
    ledger = miniet.diagnose(evidence).ledger
    assert causes(evidence) == [("snapshot-send", "likely")]
    assert (
        ledger.size(Part.RAFT_LOG)
        < 35 * MIB
        < 100 * MIB
        < ledger.size(Part.SNAPSHOT_SEND)
    )


def test_entries_queued_for_a_lagging_follower_are_reported():
    evidence = leader(series={"etcd_server_is_leader": 1})
    members = [
        Member(member_id=n, name=f"m{n}", applied_index=index)
        for n, index in enumerate((1000, 1000, 20), 1)
    ]
    health = Health(member_id=1, has_leader=True, alarms=(), members=members)
    evidence = replace(evidence, capture=replace(evidence.capture, health=health))
    assert causes(evidence) == [("slow-peer", "likely")]


FANNED = {"watchers": 200, "streams": 200, "puts": 3, "keys": 1, "put_bytes": 3 * MIB}


@pytest.mark.parametrize("source", ["scrape", "profile"])
def test_fan_out_to_synced_watchers_is_not_reported_as_a_backlog(source):
    evidence = scraped(
        **FANNED, live=300, events=400, responses=400, sent=800 * MIB, ranges=0
    )
    stack = HeapStack(
        frames=["x/grpc.encode", "x/v3rpc.(*serverWatchStream).sendLoop"],
        in_use_bytes=290 * MIB,
        allocated_bytes=1200 * MIB,
        allocated_count=800,
    )
    if source == "profile":
        evidence = replace(evidence, heap=HeapProfile(stacks=[stack]))
    assert [kind for kind, _ in causes(evidence)] == ["watch-fan-out"]


SORTING = {"live": 280, "db": 60, "keys": 15_000, "puts": 15_000, "uptime_s": 900}


def test_sorted_pagination_is_reported_as_large_ranges():
    group = replace(
        request("Range", 900),
        count=40,
        response_bytes=MIB,
        response_bytes_max=40_000,
        duration_s_max=0.8,
        is_sorted=True,
    )
    evidence = logged(scraped(**SORTING), requests=[group])
    assert causes(evidence) == [("large-ranges", "likely")]
    assert "omit sort_order" in first(evidence).steps[0].text


@pytest.mark.parametrize(("ended", "kind"), [(90, "large-ranges"), (99, "unexplained")])
def test_many_unfinished_ranges_are_blamed_even_if_their_responses_are_small(
    ended, kind
):
    assert first(scraped(**SORTING, handled=ended)).kind == kind


def slow_log(request, response, prefix="read-only range ", count=20):
    line = {
        "level": "warn",
        "ts": "2025-03-01T04:00:00Z",
        "caller": "etcdserver/util.go:183",
        "msg": "apply request took too long",
        "took": "220ms",
        "expected-duration": "100ms",
        "prefix": prefix,
        "request": request,
        "response": response,
    }
    return read(f"{json.dumps(line, separators=(',', ':'))}\n" * count).log


@pytest.mark.parametrize(
    ("version", "options", "kind"),
    [
        ("3.5.33", "keys_only:true", "large-ranges"),
        ("3.7.1", "keys_only:true", "freed-heap"),
        ("3.7.1", "limit:10 sort_order:DESCEND sort_target:MOD", "large-ranges"),
        ("3.5.33", "", "freed-heap"),
    ],
)
def test_read_is_diagnosed_by_the_data_it_loads_not_its_response_size(
    version, options, kind
):
    log = slow_log(
        f'key:"/jobs/" range_end:"/jobs0" {options} ',
        "range_response_count:2000 size:90000",
    )
    evidence = scraped(version, **RESTARTED, db=120, keys=2000, released=900)
    assert first(replace(evidence, log=log)).kind == kind


def listed_keys(
    version="3.5.33",
    *,
    key_count=1500,
    age_s=0,
    prefix="/jobs/",
    has_limit=False,
    freed=30,
    duration_s=0.02,
):
    """Return a member that has logged 40 keys-only reads of 1,500 values of 20 kB."""
    reads = RequestGroup(
        message="took too long",
        method="Range",
        prefix=prefix,
        count=40,
        response_bytes_max=33_000,
        response_count_max=1500,
        last_s=STARTED_S + 20 - age_s,
        is_keys_only=True,
        has_limit=has_limit,
        duration_s_max=duration_s,
    )
    evidence = scraped(
        version,
        **{"live": 38, "db": 36, "keys": key_count, "puts": key_count},
        freed=freed,
        put_bytes=29 * MIB,
        uptime_s=20,
    )
    return logged(evidence, requests=[reads])


@pytest.mark.parametrize(
    ("options", "is_reported"),
    [
        ({}, True),
        ({"version": "3.7.1"}, False),  # it loads no values for keys_only
        ({"key_count": 1600}, False),  # the other keys may hold all the bytes
        ({"has_limit": True}, False),  # as in `miniet keys`
        ({"age_s": 60}, False),  # the reads ended before the startup
        # The values were smaller at the time of the reads:
        ({"freed": 0}, False),  # the heap never had room for them
        ({"duration_s": 0.001}, False),  # no read could copy them that fast
    ],
)
def test_logged_keys_only_reads_are_reported_without_a_spike(options, is_reported):
    assert causes(listed_keys(**options)) == [("large-ranges", "likely")] * is_reported


@pytest.mark.parametrize(
    ("prefix", "count"),
    [("/jobs/", 1), ("/flags/", 0), ("/app/flag-", 0), ("/deleted/", 0)],
)
def test_keys_only_read_is_sized_by_the_values_under_its_prefix(prefix, count):
    rows = [
        PrefixRow(prefix=name, counts=PrefixCounts(key_count=n, value_bytes=size))
        for name, n, size in [
            ("/jobs/", 1500, 29 * MIB),
            ("/flags/", 1500, 50_000),
            ("/app/", 1530, 30 * MIB),
        ]
    ]
    table = PrefixTable(rows=rows, total=PrefixCounts())
    keys = replace(KeyTally().facts(), prefixes=table, live_bytes=29 * MIB)
    assert len(causes(replace(listed_keys(prefix=prefix), keys=keys))) == count


def test_remedy_for_ranges_in_kubernetes_also_covers_direct_clients():
    evidence = listed_keys(prefix="/registry")
    context = replace(evidence.context, kubernetes="its keys are under /registry")
    remedy = first(replace(evidence, context=context)).steps[0].text
    assert "audit log" in remedy
    assert "calls etcd directly" in remedy


@pytest.mark.parametrize(
    ("failure", "kind"),
    [("", "large-deletes"), ('request_range:<key:"/jobs/a" >', "large-ranges")],
)
def test_delete_only_txn_is_classified_as_a_delete(failure, kind):
    delete = 'request_delete_range:<key:"/jobs/" range_end:"/jobs0" prev_kv:true >'
    request = f"header:<ID:1 > txn:<success:<{delete}> failure:<{failure}>>"
    log = slow_log(request, f"size:{180 * MIB}", prefix="", count=1)
    evidence = scraped(**RESTARTED, db=200, released=600, sent=181 * MIB)
    assert first(replace(evidence, log=log)).kind == kind


@pytest.mark.parametrize(
    ("caller", "values", "kind"),
    [
        ("txn.Range", {}, "large-ranges"),
        ("txn.Range", {"put_bytes": 500 * MIB}, "freed-heap"),
        ("txn.deleteRange", {"sent": 900 * MIB}, "large-deletes"),
    ],
)
def test_cumulative_allocations_identify_a_finished_operation(caller, values, kind):
    stack = HeapStack(
        frames=[f"{MVCC}(*storeTxnCommon).rangeKeys", f"etcdserver/{caller}"],
        allocated_bytes=900 * MIB,
        allocated_count=100_000,
    )
    evidence = scraped(db=2, released=900, entries=1_000_000, **values)
    assert first(replace(evidence, heap=HeapProfile(stacks=[stack]))).kind == kind


@pytest.mark.parametrize(
    ("sent_mib", "disconnects", "kind"),
    [(20, 0, "slow-peer"), (20, 1, "snapshot-send"), (0, 0, "snapshot-send")],
    ids=["slow", "restarted", "new"],
)
def test_doctor_uses_peer_metrics_to_explain_why_the_leader_sends_a_snapshot(
    sent_mib, disconnects, kind
):
    series = {
        'etcd_network_peer_sent_bytes_total{To="0"}': 150 * MIB,
        'etcd_network_peer_sent_bytes_total{To="1"}': sent_mib * MIB,
        'etcd_network_snapshot_send_inflights_total{To="1"}': 1,
        'etcd_network_disconnected_peers_total{Remote="1"}': disconnects,
    }
    assert causes(leader(series=series)) == [(kind, "likely")]


@pytest.mark.parametrize("has_finding", [False, True])
def test_harmless_defragmentation_leads_the_report_if_it_is_the_main_cause(has_finding):
    size_mib = 190 if has_finding else 400
    in_use = {"etcd_mvcc_db_total_size_in_use_in_bytes": size_mib * MIB}
    evidence = scraped(
        **RESTARTED, db=400, keys=2000, released=900, defrags=1, series=in_use
    )
    assert bool(miniet.diagnose(evidence).findings) == has_finding
    report = page(evidence)
    assert report.count("A defragmentation adds about") == 1
    assert f"= {'No findings. ' * (not has_finding)}A defragmentation adds" in report


def test_past_defragmentation_is_a_finding_only_if_it_came_close_to_the_limit():
    evidence = scraped(**RESTARTED, db=230, keys=2000, released=600, defrags=1)
    for harmless in (evidence, with_limit(evidence, 2048)):
        assert not causes(harmless)
        assert "A defragmentation adds about" in miniet.diagnose(harmless).notes[-1]
    findings = miniet.diagnose(with_limit(evidence, 640)).findings
    assert ("defragmentation", Severity.COSTS) in [
        (f.kind, f.severity) for f in findings
    ]


@pytest.mark.parametrize(
    ("sent_mib", "kind"), [(145, "slow-watchers"), (2000, "large-ranges")]
)
def test_large_replayed_events_are_not_mistaken_for_ranges(sent_mib, kind):
    writes = {"puts": 5700, "put_bytes": 21 * MIB, "wal": 21 * MIB}
    events = {"events": 8500, "responses": 1800}
    evidence = scraped(
        **writes, **events, live=148, db=24, sent=sent_mib * MIB, ranges=390
    )
    assert kind in dict(causes(evidence))
    assert (causes(evidence) == [("slow-watchers", "likely")]) == (sent_mib == 145)
