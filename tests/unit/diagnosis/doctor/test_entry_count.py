"""The raft entries since startup, and the raft log that more of them would fill."""

from dataclasses import replace

import pytest

import miniet
from miniet.cli.predict import _Captured
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence.entry_sizes import sustained_entry_bytes
from miniet.diagnosis.evidence.model import LogDigest, LogEvent, WalFacts
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.report.text import write
from tests.support.ablation.rules import DEMAND
from tests.unit.diagnosis.doctor.members import (
    STARTED_S,
    configured,
    on_host,
    page,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.doctor.test_claims import limited

APPLIES = "etcd_server_apply_duration_seconds_count"
RECEIVED = "etcd_snap_db_fsync_duration_seconds_count"


def with_txns(version="3.4.23", *, keys=20, size=20_000, before=6000, **series):
    """Return a member that has applied 200 txns since a startup at index `before`."""
    sizes = dict.fromkeys(("put_bytes", "wal", "received"), 200 * size)
    evidence = scraped(
        version,
        puts=200 * keys,
        revision=before + 201,
        compacted=before + 201,
        uptime_s=7200,
        series={RECEIVED: 0, "etcd_mvcc_txn_total": 200 * (keys > 1), **series},
        **sizes,
    )
    return with_default_flags(evidence)


def with_startups(evidence, indexes, *, stop_s=None):
    """Add a log with the commit index of each startup, by seconds since the latest."""
    events = [
        LogEvent(kind="start", time_s=STARTED_S + at, value=index)
        for at, index in indexes.items()
    ]
    if stop_s:
        events.append(LogEvent(kind="stop", time_s=STARTED_S + stop_s))
    return replace(evidence, log=LogDigest(events=events))


@pytest.mark.parametrize("before", [0, 300, 6000])
@pytest.mark.parametrize("keys", [1, 2, 128])
def test_entry_count_is_derived_from_the_commit_index_at_startup(keys, before):
    evidence = with_startups(with_txns(keys=keys, before=before), {1: before})
    facts = Facts(evidence)
    assert (facts.applied_count, facts.is_restarted) == (200, before > 0)
    assert miniet.diagnose(on_host(evidence)).limits[0].limit_bytes > 105_000 * 20_000


def test_raft_entries_are_counted_from_the_logged_startup_of_the_current_process():
    startups = {-900: 0, -5: 5000, 1: 6000, 30: 6200, 9000: 6100}
    assert Facts(with_startups(with_txns(), startups)).applied_count == 200


UNCOUNTED = {
    "no log": with_txns(),
    "two keys": with_txns(keys=2),
    "hidden restart": with_txns(before=300),
    "as many puts as revisions": with_txns(before=3800),
    "older log": with_startups(with_txns(), {-5: 300}),
    "older log of the same second": with_startups(with_txns(), {0.1: 9}, stop_s=0.5),
    "older log in local time": with_startups(with_txns(), {3000: 300}),
    "no commit index": with_startups(with_txns(), {1: None}),
    "snapshot": with_startups(with_txns(**{RECEIVED: 1}), {1: 300}),
}


@pytest.mark.parametrize("name", UNCOUNTED)
def test_entry_count_is_unknown_without_the_commit_index_of_the_latest_startup(name):
    diagnosis = miniet.diagnose(UNCOUNTED[name])
    assert diagnosis.to_json()["memory_limits"] == []
    assert not Facts(UNCOUNTED[name]).knows_applied_count


@pytest.mark.parametrize("writes", [{"keys": 1}, {"keys": 1, "size": 100}])
def test_memory_limit_advised_for_single_puts_is_the_same_without_the_startup_log(
    writes,
):
    evidence = on_host(with_txns(**writes))
    [limit] = miniet.diagnose(evidence).limits
    assert [limit] == miniet.diagnose(with_startups(evidence, {1: 6000})).limits


def test_read_only_txns_are_not_counted_as_entries():
    reads = {'grpc_server_started_total{grpc_method="Txn"}': 50_000}
    assert Facts(with_txns(keys=1, **reads)).applied_count == 200


@pytest.mark.parametrize("startups", [{}, {0.1: 0}])
def test_count_of_applied_requests_excludes_entries_replayed_at_startup(startups):
    applies = {f'{APPLIES}{{op="Txn"}}': 200, f'{APPLIES}{{op="unknown"}}': 300}
    facts = Facts(with_startups(with_txns("3.7.1", before=300, **applies), startups))
    assert (facts.applied_count, facts.is_restarted) == (200, True)


def test_predict_command_suggests_passing_etcds_startup_log_to_the_doctor():
    evidence = configured(on_host(with_txns("3.5.33", keys=1)), {})
    note = _Captured.of(evidence, "a server", None, {}, None).why_no_limit()
    assert note.endswith("also pass `miniet doctor` etcd's startup log")


# ---- a raft log that is still filling

SMALL, LARGE = [200], [100_000]
FILLING = "If the same writes continue, the raft log will take the member past its"


def with_puts(sizes, version="3.6.14", *, has_wal=True, **values):
    """Return a new member with default flags, and these writes, oldest first."""
    count, total, newest = len(sizes), sum(sizes), sizes[::-1]
    values |= dict.fromkeys(("put_bytes", "wal", "received"), total)
    live = 4 + total / MIB
    evidence = scraped(version, puts=count, compacted=count, live=live, **values)
    wal = WalFacts(
        first_index=1,
        entry_count=count,
        size_bytes=total,
        entry_bytes_max=max(sizes),
        chunk_entry_count=100,
        chunk_bytes=[sum(newest[n : n + 100]) for n in range(0, count, 100)],
        sustained_entry_bytes=sustained_entry_bytes(newest),
    )
    evidence = with_default_flags(evidence)
    return on_host(replace(evidence, wal=wal)) if has_wal else evidence


@pytest.mark.parametrize(
    "evidence",
    [
        with_puts(LARGE * 400),
        with_puts(LARGE * 400, has_wal=False),
        with_puts(SMALL * 3000 + LARGE * 400),
        with_puts((SMALL * 29 + LARGE) * 280, "3.5.33"),
        with_puts([MIB] * 40),
    ],
    ids=["equal", "remote", "just begun", "every 30th", "only large"],
)
def test_doctor_reports_a_raft_log_that_will_outgrow_the_container_memory_limit(
    evidence,
):
    [finding] = miniet.diagnose(limited(evidence, 256)).findings
    assert (finding.kind, finding.at_stake_bytes) == ("raft-log", None)
    assert finding.title.startswith(FILLING)
    assert finding.flags
    report, has_limit = page(limited(evidence, 256), is_brief=True), bool(evidence.wal)
    assert ("load so far and the fixes" in report) == has_limit
    assert ("assumes the new raft log flags" in report) == has_limit
    assert not miniet.diagnose(evidence).findings
    assert not miniet.diagnose(limited(evidence, 16_384)).findings


@pytest.mark.parametrize(
    ("sizes", "limit", "condition"),
    [
        (LARGE * 400, 512, "If the same writes continue"),
        ((SMALL * 29 + LARGE) * 80, 256, "If the same writes continue"),
        (LARGE * 400 + SMALL * 100, 256, "A burst of large writes has ended"),
    ],
)
def test_raft_log_growth_gets_a_note_and_no_finding_if_it_is_small_or_has_ended(
    sizes, limit, condition
):
    evidence = limited(with_puts(sizes, "3.5.33"), limit)
    assert not miniet.diagnose(evidence).findings
    report = page(evidence, is_brief=True)
    assert f"Note: {condition}" in report
    assert "assumes the present raft log flags" in report


@pytest.mark.parametrize(
    ("puts", "mib", "kinds"),
    [(600, 35, []), (200_600, 70, []), (200_600, 1200, ["limit-too-low"])],
    ids=["import after a restart", "import", "usual load"],
)
def test_container_limit_is_reported_too_low_for_steady_load_but_not_a_bulk_import(
    puts, mib, kinds
):
    sizes = dict.fromkeys(("put_bytes", "wal", "received"), mib * MIB)
    values = {"revision": 200_601, "compacted": 200_601, "snapshots": puts // 100_000}
    evidence = with_default_flags(
        scraped("3.5.33", puts=puts, live=42, **sizes, **values)
    )
    counts = replace(evidence.capture.counts, raft_payload_bytes=35 * MIB)
    evidence = replace(
        evidence,
        capture=replace(evidence.capture, counts=counts),
        wal=with_puts(LARGE * 360 + SMALL * 240).wal,
    )
    assert [f.kind for f in miniet.diagnose(limited(evidence, 512)).findings] == kinds


@pytest.mark.parametrize("has_wal", [True, False])
@pytest.mark.parametrize("version", ["3.5.33", "3.6.14"])
@pytest.mark.parametrize(
    "sizes",
    [SMALL * 2000 + [MIB] * 30, (SMALL * 50 + [MIB]) * 20, LARGE * 300 + SMALL * 3000],
    ids=["last", "spread", "past burst"],
)
def test_few_large_writes_produce_no_finding(sizes, version, has_wal):
    evidence = limited(with_puts(sizes, version, has_wal=has_wal), 256)
    assert not miniet.diagnose(evidence).findings


@pytest.mark.parametrize(
    ("evidence", "missing"),
    [
        (with_puts([10_000] * 2000, "3.5.33", has_wal=False), "the WAL"),
        (configured(with_puts(LARGE * 400), {}), "the raft log flags"),
        (with_puts(LARGE * 20), "100 writes"),
        (replace(with_puts([30_000] * 400), process=None), "Go's settings"),
    ],
)
def test_raft_log_is_listed_as_not_checked_if_it_may_or_may_not_fit_in_memory(
    evidence, missing
):
    diagnosis = miniet.diagnose(limited(evidence, 256))
    assert not diagnosis.findings
    assert dict(diagnosis.not_judged)["the raft log"] == missing


@pytest.mark.parametrize(("go_limit", "is_found"), [("off", True), ("200MiB", False)])
def test_memory_forecast_includes_garbage_unless_gomemlimit_bounds_the_heap(
    go_limit, is_found
):
    evidence = with_puts([30_000] * 900)
    capture = replace(evidence.capture, flags={"GOGC": "100", "GOMEMLIMIT": go_limit})
    report = page(limited(replace(evidence, capture=capture), 256))
    assert (FILLING in report) == is_found


def test_higher_memory_limit_is_not_advised_if_changing_flags_is_enough():
    assert not DEMAND.search(page(limited(with_puts(LARGE * 400), 256)))


@pytest.mark.parametrize(
    ("evidence", "has_flags"),
    [
        (with_puts(LARGE * 400, "3.4.23"), True),
        (with_puts(LARGE * 400, peers=2, uptime_s=9), True),
        (with_puts(LARGE * 400, peers=2, uptime_s=1), False),
    ],
    ids=["no catch-up flag", "cluster", "busy cluster"],
)
def test_first_advised_step_raises_the_memory_limit_if_flags_are_not_enough(
    evidence, has_flags
):
    evidence = limited(evidence, 256)
    report = page(evidence, is_brief=True)
    [finding] = (f for f in miniet.diagnose(evidence).findings if f.kind == "raft-log")
    [demanded] = set(DEMAND.findall(report))
    assert f"Memory limit: {demanded} MiB" in report
    assert finding.steps[0].demands_limit
    assert bool(finding.flags) == has_flags


def test_cluster_report_advises_a_memory_limit_for_each_member():
    reports = []
    for name, size in {"a": 100_000, "b": 80_000}.items():
        evidence = limited(with_puts([size] * 400, peers=2, uptime_s=9), 256)
        evidence = replace(evidence, identity=replace(evidence.identity, name=name))
        reports.append(MemberReport(evidence, miniet.diagnose(evidence)))
    report = " ".join(write(cluster_page(reports, is_brief=True)).split())
    for each in reports:
        assert f"On {each.name}: {each.diagnosis.findings[0].steps[0].text}" in report
