"""What was not read is unknown, and neither zero nor typical."""

from dataclasses import replace
from pathlib import Path

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.evidence.model import MemberStatus, WalFacts
from miniet.diagnosis.evidence.series import ALARM, ALARMS
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.diagnosis.view.form import submit
from miniet.report.text import write
from tests.support.ablation.members import Member
from tests.support.ablation.rules import DEMAND, WITHHELD, violations
from tests.unit.diagnosis.doctor.members import configured, on_host, page, read, scraped
from tests.unit.diagnosis.doctor.test_claims import limited

STORED = sorted(Path(__file__).with_name("data").glob("*.json.xz"))


def unscanned(db):
    return on_host(scraped(keys=90_000, puts=90_000, live=30, db=db))


@pytest.mark.extended
@pytest.mark.parametrize("path", STORED, ids=lambda path: path.name)
def test_removing_evidence_never_lowers_the_advised_limit_or_improves_the_verdict(path):
    assert violations(Member.load(path)) == []


def test_advised_limit_uses_the_worst_case_if_it_is_close_to_the_likely_case():
    limit = miniet.diagnose(unscanned(60)).observed_limit
    assert limit.largest.live_bytes > 2 * 60 * MIB


@pytest.mark.parametrize("db", [60, 430])
def test_container_limit_is_listed_as_not_checked_if_only_the_worst_case_exceeds_it(db):
    diagnosis = miniet.diagnose(limited(unscanned(db), 160))
    assert not diagnosis.findings
    assert "the memory limit" in dict(diagnosis.not_judged)


def test_container_limit_is_reported_too_low_even_if_no_new_limit_can_be_advised():
    report = page(limited(unscanned(900), 160))
    assert "is too low for this workload" in report
    assert WITHHELD in report
    assert not DEMAND.search(report)


def test_limit_raised_after_an_oom_kill_is_not_declared_safe_without_value_sizes():
    assert "well above" not in page(limited(unscanned(900), 1500, kill_mib=300))


def test_settings_form_advises_no_memory_limit_if_value_sizes_are_unknown():
    advice = submit(unscanned(430), {"snapshot_count": "1000"})["advice"]
    assert WITHHELD in advice
    assert "GOMEMLIMIT" not in advice


@pytest.mark.parametrize("is_brief", [True, False])
def test_member_with_too_little_evidence_is_not_advised_another_members_limit(is_brief):
    members = [
        replace(each, identity=replace(each.identity, name=name))
        for name, each in {"a": scraped(), "b": unscanned(430)}.items()
    ]
    reports = [MemberReport(each, miniet.diagnose(each)) for each in members]
    report = " ".join(write(cluster_page(reports, is_brief=is_brief)).split())
    assert WITHHELD in report
    assert "For a, b" not in report
    assert "Give b" not in report


def test_lease_count_is_unknown_if_leases_may_have_been_granted_before_startup():
    assert "lease_count" in scraped(entries=120_000).capture.unseen


@pytest.mark.parametrize(("objects", "is_checked"), [(60_000, True), (600_000, False)])
def test_few_grants_since_startup_do_not_rule_out_a_leak_of_older_leases(
    objects, is_checked
):
    heap = {"go_memstats_heap_objects": objects}
    diagnosis = miniet.diagnose(scraped(entries=120_000, granted=5, series=heap))
    assert ("leases" not in dict(diagnosis.not_judged)) == is_checked


def test_lease_leak_is_ruled_out_if_few_raft_entries_were_written_before_startup():
    evidence = scraped(entries=1050)
    assert "lease_count" in evidence.capture.unseen
    assert "leases" not in dict(miniet.diagnose(evidence).not_judged)


def test_low_raft_index_does_not_rule_out_a_lease_leak_after_a_snapshot_restore():
    heap = {"go_memstats_heap_objects": 600_000}
    evidence = scraped(puts=0, revision=5000, entries=4, series=heap)
    assert "leases" in dict(miniet.diagnose(evidence).not_judged)


def test_leases_are_listed_as_not_checked_if_the_revocation_metric_is_missing():
    (sample,) = scraped(entries=121_010, granted=120_000).metrics
    lines = (f"{k} {v}\n" for k, v in sample.series.items() if "revoked" not in k)
    assert "leases" in dict(miniet.diagnose(read("".join(lines))).not_judged)


CATCH_UP = "snapshot-catchup-entries"
LONG_WAL = {"snapshot-count": "10000", CATCH_UP: "500"}


def rewritten(version, count, each, *, before=0, **values):
    """Return a member with a hot key, and `before` entries from before its startup."""
    sizes = dict.fromkeys(("put_bytes", "wal", "received"), count * each)
    last = before + count
    usual = {"puts": count, "dropped": count, "revision": last + 1, "compacted": last}
    return scraped(version, keys=50, uptime_s=7200, **usual | sizes | values)


@pytest.mark.parametrize(
    ("version", "count", "values", "flags"),
    [
        ("3.6.14", 8000, {}, LONG_WAL),
        ("3.6.14", 1000, {}, LONG_WAL),
        ("3.5.33", 500, {}, {"snapshot-count": "10000"}),
        ("3.5.33", 900, {"snapshots": 2}, {"snapshot-count": "400", CATCH_UP: "400"}),
    ],
)
def test_no_memory_limit_is_advised_for_large_writes_if_raft_log_flags_are_unknown(
    version, count, values, flags
):
    evidence = on_host(rewritten(version, count, 40_000, live=40, **values))
    assert not miniet.diagnose(evidence).limits
    assert "depends on the raft log flags" in page(evidence)
    assert miniet.diagnose(configured(evidence, flags)).limits


def test_limit_from_the_counted_raft_snapshots_covers_the_real_flags():
    evidence = on_host(rewritten("3.6.14", 58_000, 40_000, live=40, snapshots=5))
    less, full = map(miniet.diagnose, (evidence, configured(evidence, LONG_WAL)))
    assert less.limits[0].limit_bytes >= full.limits[0].limit_bytes


@pytest.mark.parametrize("version", ["3.4.23", "3.5.33", "3.6.14"])
def test_memory_limit_is_advised_for_small_writes_even_if_flags_are_unknown(version):
    assert miniet.diagnose(on_host(rewritten(version, 8000, 1000, live=14))).limits


def test_brief_report_does_not_get_longer_when_no_memory_limit_can_be_advised():
    evidence = on_host(rewritten("3.5.33", 2000, 5000, live=16))
    known = configured(evidence, {"snapshot-count": "100000"})
    less, full = (page(each, is_brief=True) for each in (evidence, known))
    assert (WITHHELD in less, WITHHELD in full) == (True, False)
    assert len(less) <= len(full)


@pytest.mark.parametrize(
    ("status", "is_checked"),
    [
        (None, False),
        (MemberStatus(version="3.3.10", raft_index=9), False),
        (MemberStatus(version="3.6.14", raft_index=9, applied_index=9), True),
    ],
)
def test_alarms_are_checked_only_if_the_evidence_includes_the_alarm_list(
    status, is_checked
):
    diagnosis = miniet.diagnose(replace(scraped(), status=status))
    assert ("alarms" not in dict(diagnosis.not_judged)) == is_checked


@pytest.mark.parametrize(
    ("value", "recorded", "is_reported"),
    [(1, {}, True), (-1, {}, False), (1, {ALARM: 0}, False)],
)
def test_disarmed_alarm_is_not_reported(value, recorded, is_reported):
    metric = f'{ALARMS}{{alarm_type="NOSPACE",server_id="ab"}}'
    assert (
        "NOSPACE" in page(scraped(series={metric: value} | recorded))
    ) == is_reported


@pytest.mark.parametrize(
    ("snapshots", "is_default"), [(0, False), (1, False), (14, True)]
)
def test_doctor_does_not_assume_the_default_snapshot_count_if_snapshots_are_rare(
    snapshots, is_default
):
    evidence = rewritten("3.6.14", 140_000, 8000, live=50, snapshots=snapshots)
    wal = WalFacts(
        first_index=100_001,
        entry_count=40_000,
        size_bytes=320_000_000,
        entry_bytes_max=8000,
        chunk_entry_count=40_000,
        chunk_bytes=[320_000_000],
    )
    assert (
        bool(miniet.diagnose(on_host(replace(evidence, wal=wal))).limits) == is_default
    )
