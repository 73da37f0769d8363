"""Large entries are load, whatever their kind, and the limits that follow from it."""

from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence.disk.stored import read_wal
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.memory.predict.limit import Term
from miniet.pb.etcdserver_pb2 import Request
from miniet.pb.raft_pb2 import ConfChange
from miniet.raft import Entry, EntryType
from miniet.report.text import write
from tests.unit.diagnosis.doctor.members import (
    on_host,
    page,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.doctor.reports import readings_of
from tests.unit.diagnosis.doctor.test_background import (
    FULL_LOG,
    KEY,
    PUT,
    full_log_bytes,
    guarded,
    member,
    wal_of,
)
from tests.unit.diagnosis.doctor.test_claims import limited
from tests.unit.wal.logs import write_log

PROBE = {"alarm": {}}
LARGE = {
    "failed txns": guarded(PUT),
    "rejected puts": {"put": PUT},
    "deletes of nothing": {"delete_range": {"key": PUT["value"]}},
}


@pytest.mark.parametrize("kind", LARGE)
def test_memory_limit_is_advised_after_100_large_entries_even_if_they_store_no_key(
    tmp_path, kind
):
    def after(count):
        folder = tmp_path / str(count)
        folder.mkdir()
        wal = wal_of(folder, [LARGE[kind]] * count + [PROBE] * 600)
        return replace(member(0, kind, count + 600, before=0), wal=wal)

    assert not miniet.diagnose(on_host(after(99))).limits
    assert full_log_bytes(after(100)) == FULL_LOG


@pytest.mark.parametrize(("since_startup", "count"), [(99, 0), (100, 100), (250, 200)])
def test_large_entries_from_before_a_restart_are_not_counted_as_current_load(
    tmp_path, since_startup, count
):
    wal = wal_of(tmp_path, [guarded(PUT)] * 400)
    evidence = replace(member(0, "failed txns", since_startup), wal=wal)
    assert Facts(evidence).load_count == count


@pytest.mark.parametrize(
    ("type_", "message", "count"),
    [
        (EntryType.CONF_CHANGE, ConfChange(node_id=1, context=b'{"id":1}'), 0),
        (EntryType.NORMAL, Request(Method="QGET"), 0),
        (EntryType.NORMAL, Request(Method="PUT", Path="/0/version", Val="3.5.0"), 0),
        (EntryType.NORMAL, Request(Method="PUT", Path="/1/app", Val="on"), 1),
    ],
)
def test_wal_scan_counts_v2_client_writes_but_not_etcds_internal_entries(
    tmp_path, type_, message, count
):
    entry = Entry(term=1, index=1, type=type_, data=message.SerializeToString())
    write_log(tmp_path / "wal", [[entry]])
    assert read_wal(tmp_path / "wal", tmp_path, 1).writes.count == count


def test_v2_writes_replayed_at_startup_are_not_counted_as_new_writes():
    series = {"etcd_debugging_store_writes_total": 5000}
    assert Facts(member(0, "probes", 50, **series)).write_count_min == 0


def test_large_failed_txns_in_metrics_yield_a_raft_log_finding_but_no_memory_limit():
    sizes = dict.fromkeys(("wal", "received"), 200 * 200_000)
    scrape = scraped("3.5.33", puts=5, put_bytes=500, entries=205, live=45, **sizes)
    diagnosis = miniet.diagnose(limited(with_default_flags(scrape), 256))
    assert [each.kind for each in diagnosis.findings] == ["raft-log"]
    assert not diagnosis.limits
    assert "on the member's host" in diagnosis.notes[0]


@pytest.mark.parametrize(
    ("kind", "other"), [("probes", PROBE), ("failed txns", guarded(KEY))]
)
@pytest.mark.parametrize(
    ("before", "between", "after"), [(0, 9, 0), (900, 0, 0), (0, 0, 900)]
)
def test_raft_log_estimate_ignores_small_entries_before_and_after_the_writes(
    tmp_path, kind, other, before, between, after
):
    load = [{"put": PUT}, *[other] * between] * 100
    wal = wal_of(tmp_path, [other] * before + load + [other] * after)
    evidence = replace(member(100, kind, 900, before=0), wal=wal)
    log_bytes = miniet.diagnose(on_host(evidence)).same_traffic_limit.terms[
        Term.RAFT_LOG
    ]
    assert 1 < log_bytes / (FULL_LOG / (1 + between)) < 1.35
    assert full_log_bytes(evidence) == FULL_LOG


@pytest.mark.parametrize(
    ("limit_mib", "advice"),
    [
        (512, "so you can keep it."),
        (320, "so you can keep it if you set the lower GOMEMLIMIT"),
        (200, "is enough for now; raise it to 272 MiB if this traffic is typical."),
        (100, "leaves little reserve, so raise it."),
    ],
)
@pytest.mark.parametrize("is_brief", [True, False])
def test_report_without_findings_states_whether_action_is_needed(
    limit_mib, advice, is_brief
):
    evidence = readings_of("probes_between_writes")["On the host"]
    report = page(limited(evidence, limit_mib), is_brief=is_brief)
    assert "No findings" in report
    assert advice in report
    assert report.count("GOMEMLIMIT=") == 2


@pytest.mark.parametrize("is_brief", [True, False])
def test_cluster_report_shows_the_highest_memory_need_among_the_members(is_brief):
    evidence = readings_of("probes_between_writes")["On the host"]
    first = miniet.diagnose(evidence)
    busier = replace(
        first,
        limits=[replace(first.limits[0], limit_bytes=2000 * MIB)],
        same_traffic_limit=replace(first.same_traffic_limit, limit_bytes=800 * MIB),
    )
    members = [MemberReport(evidence, first), MemberReport(evidence, busier)]
    report = " ".join(write(cluster_page(members, is_brief=is_brief)).split())
    assert "fills the raft log, the member needs 800 MiB" in report


def test_raft_log_estimate_averages_write_bursts_with_the_probes_between_them(tmp_path):
    wal = wal_of(tmp_path, ([{"put": PUT}] * 120 + [PROBE] * 2400) * 3)
    evidence = replace(member(360, "probes", 7200, before=0), wal=wal)
    log_bytes = miniet.diagnose(on_host(evidence)).same_traffic_limit.terms[
        Term.RAFT_LOG
    ]
    assert 1 < log_bytes / (FULL_LOG / 21) < 1.6


@pytest.mark.parametrize("size", [10, 300])
def test_size_of_recent_failed_txns_does_not_change_the_estimated_write_size(
    tmp_path, size
):
    wal = wal_of(tmp_path, [guarded(KEY | {"value": bytes(size)})] * 125)
    evidence = replace(member(300, "failed txns", 200_000, before=0), wal=wal)
    assert full_log_bytes(evidence) == FULL_LOG


@pytest.mark.parametrize(
    "other",
    [
        guarded(KEY | {"value": bytes(300)}),
        {"txn": {"success": [{"request_delete_range": KEY}] * 50}},
    ],
    ids=["failed txns", "txns that only delete"],
)
def test_small_entries_from_before_a_restart_are_not_taken_for_the_writes(
    tmp_path, other
):
    wal = wal_of(tmp_path, [{"put": PUT}, *[other] * 20] * 150)
    restarted = on_host(replace(member(0, "probes", 5, before=20_000), wal=wal))
    diagnosis = miniet.diagnose(limited(restarted, 512))
    assert not diagnosis.limits
    assert "try again after 100 writes" in diagnosis.notes[0]
    assert "the raft log" in dict(diagnosis.not_judged)
    resumed = replace(member(100, "probes", 5, before=20_000), wal=wal)
    assert full_log_bytes(resumed) == FULL_LOG


def test_memory_limit_advised_during_fixes_leaves_room_for_a_v2_store_snapshot():
    """With the advised flags and little garbage, this load peaked at 509 MiB."""
    diagnosis = miniet.diagnose(readings_of("v2_writes")["On the host"])
    assert 509 * MIB < diagnosis.limit_during_fixes.limit_bytes < 2 * 509 * MIB
    assert diagnosis.findings[0].steps[0].demands_limit
