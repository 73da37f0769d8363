"""Advice survives routine events, and is withheld if it depends on an unknown fact."""

from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence.model import (
    Configuration,
    Evidence,
    HeapProfile,
    HeapStack,
    History,
    KeyFacts,
    ProcessFacts,
)
from miniet.memory.capture import Source
from miniet.memory.files import Files
from miniet.memory.predict.limit import Situation, Term
from miniet.memory.prefix_table import table_of
from miniet.memory.prefixes import PrefixTally
from tests.unit.diagnosis.doctor.members import (
    configured,
    first,
    page,
    profiled,
    read,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.report import ill_members
from tests.unit.diagnosis.report.ill_members import IDLE, capture

LARGE_WRITES = {"live": 520, "put_bytes": 500 * MIB}
HISTORY = {"db": 300, "puts": 300_000, "put_bytes": 230 * MIB}
CATCH_UP = "snapshot-catchup-entries"


def test_lower_limit_of_a_cluster_covers_a_snapshot_send():
    diagnosis = miniet.diagnose(
        with_default_flags(scraped(**LARGE_WRITES, peers=2, uptime_s=100))
    )
    kept = diagnosis.findings[0].flags[CATCH_UP]
    assert kept >= 10 * 30  # 10 writes per second, and a restart of 30 s
    assert diagnosis.limit_after_remedies.go_limit_bytes > (kept + 10 * 30) * MIB // 2
    assert Situation.SNAPSHOT_SEND in [n.situation for n in diagnosis.limits[0].needs]


def test_busy_cluster_is_advised_to_change_the_client_not_catch_up_entries():
    finding = first(scraped(**LARGE_WRITES, peers=2, uptime_s=4))
    assert CATCH_UP not in finding.command
    assert "only limits what a restart reads" in finding.price
    assert "Do not lower the catch-up entries" in finding.price
    assert finding.condition == "only by changing the client"


def test_idle_period_after_a_restart_does_not_lower_catch_up_entries():
    restarted = {"keys": 40, "puts": 2, "revision": 1203, "compacted": 1200}
    evidence = scraped(**restarted, live=130, db=4, peers=2, uptime_s=15)
    frame = "go.etcd.io/raft/v3/raftpb.(*Entry).Unmarshal"
    finding = first(profiled(evidence, 125, frame))
    assert CATCH_UP not in finding.command
    assert "the write rate is not known yet" in finding.price


def test_cluster_without_a_write_rate_keeps_its_catch_up_entries():
    evidence = with_default_flags(scraped(**LARGE_WRITES, peers=2))
    assert CATCH_UP not in first(evidence).command
    assert miniet.diagnose(evidence).limit_after_remedies is None
    assert "limit of at least" in page(evidence)
    assert "the write rate is unknown" in page(evidence)


def test_time_series_without_peer_metrics_is_assumed_to_have_peers():
    evidence = replace(scraped(**LARGE_WRITES, uptime_s=100), history=History())
    assert first(evidence).flags[CATCH_UP] >= 300


def test_endpoint_status_alone_is_assumed_to_have_peers():
    status = read("db:2379, 8e9e05c52164694d, 3.5.33, 2.1 GB, true, false, 4, 9, 9, ")
    assert Facts(status).has_peers
    assert not Facts(scraped()).has_peers


@pytest.mark.parametrize("version", ["", "3.5", "3.9.0"])
def test_unknown_release_is_not_advised_a_catch_up_flag(version):
    assert "catch" not in first(scraped(version, **LARGE_WRITES)).command


@pytest.mark.parametrize("version", ["", "3.9.0"])
def test_unknown_release_gets_no_limit(version):
    evidence = scraped(version, **LARGE_WRITES)
    assert not miniet.diagnose(evidence).limits
    assert "No memory limit is advised" in page(evidence)


@pytest.mark.parametrize(
    ("settings", "step"),
    [
        ({}, "--auto-compaction-mode=periodic --auto-compaction-retention=1h"),
        ({"auto-compaction-retention": "5h"}, "keeps 5h of history"),
        ({"auto-compaction-retention": "1"}, "keeps 1 hour of history"),
        (
            {"auto-compaction-retention": "1000", "auto-compaction-mode": "revision"},
            "keeps 1,000 revisions of history",
        ),
    ],
)
def test_retention_advice_includes_the_compaction_mode(settings, step):
    assert step in first(configured(scraped(**HISTORY), settings)).steps[-1].text


@pytest.mark.parametrize(("alarm", "kind"), [(0, "quota"), (1, "no-space")])
def test_full_database_is_advised_regular_compaction(alarm, kind):
    series = {
        "etcd_server_quota_backend_bytes": 310 * MIB,
        'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"}': alarm,
    }
    finding = first(scraped(**HISTORY, series=series))
    assert finding.kind == kind
    assert "auto-compaction-retention" in finding.steps[-1].text


def test_member_that_is_compacted_regularly_is_not_given_a_longer_retention():
    regular = {"compactions": 50, "compacted": 297_000, "dropped": 296_000}
    evidence = scraped(**HISTORY | {"put_bytes": 30_000 * MIB}, **regular)
    assert "compact sooner" in page(evidence)
    assert "1h" not in page(evidence)


def test_duration_in_revision_mode_is_named_as_the_cause():
    settings = {"auto-compaction-retention": "1h", "auto-compaction-mode": "revision"}
    step = first(configured(scraped(**HISTORY), settings)).steps[-1]
    assert "never compacts" in step.precondition
    assert "--auto-compaction-mode=periodic" in step.arguments


@pytest.mark.parametrize(
    ("backups", "words"), [(0, "no backup"), (1, "1 open snapshot stream")]
)
def test_defragmentation_step_has_a_precondition_about_running_backups(backups, words):
    steps = first(scraped(**HISTORY, backups=backups)).steps
    [defragment] = (step for step in steps if " defrag " in step.text)
    assert words in defragment.precondition


@pytest.mark.parametrize("field", ["tmpfs_bytes", "locked_bytes"])
def test_limit_includes_memory_that_cannot_be_reclaimed(field):
    evidence = replace(scraped(), process=ProcessFacts(pid=1, **{field: 900 * MIB}))
    [limit], [plain] = (miniet.diagnose(e).limits for e in (evidence, scraped()))
    assert limit.terms[Term.PINNED] >= 900 * MIB
    assert limit.limit_bytes >= plain.limit_bytes + 896 * MIB
    assert limit.go_limit_bytes <= plain.go_limit_bytes + 16 * MIB


def test_mlock_flag_counts_the_database_as_pinned_without_host_data():
    evidence = configured(scraped(db=500), {"memory-mlock": "true"})
    assert miniet.diagnose(evidence).limits[0].terms[Term.PINNED] == 500 * MIB


def test_worst_case_is_shown_beside_the_observed_workload():
    evidence = with_default_flags(
        scraped("3.5.33", live=100, puts=500, keys=5, put_bytes=90 * MIB)
    )
    diagnosis = miniet.diagnose(evidence)
    assert diagnosis.observed_limit.limit_bytes < 400 * MIB
    assert diagnosis.limits[0].limit_bytes > 20_000 * MIB
    assert "The largest term is the raft log: 105,000 entries of" in page(evidence)


@pytest.mark.parametrize("limit_mib", range(100, 2600, 250))
def test_too_low_limit_is_never_reported_as_no_findings(limit_mib):
    limited = Configuration(memory_limit_bytes=limit_mib * MIB)
    evidence = replace(scraped(db=800), configuration=limited)
    assert ("No findings" in page(evidence)) == (limit_mib > 1650)
    assert ("too low" in page(evidence)) == (limit_mib < 1650)


@pytest.mark.parametrize("peers", [0, 2])
@pytest.mark.parametrize(
    "version", ["", "3.4.23", "3.5.33", "3.6.14", "3.7.1", "3.9.0"]
)
def test_etcd_is_never_advised_the_byte_limit_that_only_miniet_has(version, peers):
    evidence = scraped(version, **LARGE_WRITES, peers=peers, uptime_s=100)
    findings = miniet.diagnose(evidence).findings
    assert "raft-log" in [finding.kind for finding in findings]
    assert "max-raft-log-bytes" not in f"{findings} {page(evidence)}"


def test_limit_has_the_same_format_in_text_and_table():
    text = page(scraped(db=800))
    limit = miniet.diagnose(scraped(db=800)).limits[0].limit_bytes // MIB
    assert limit > 1000
    assert f"limit of {limit} MiB" in text
    assert f"{limit:,}" not in text


def test_mlock_flag_produces_no_finding_when_the_database_exceeds_rss():
    """Without fsync, bbolt locks the pages that it adds only at the next startup."""
    evidence = configured(scraped(db=500, rss=70), {"memory-mlock": "true"})
    diagnosis = miniet.diagnose(evidence)
    assert not diagnosis.findings
    assert diagnosis.limits[0].terms[Term.PINNED] == 500 * MIB


def test_entry_size_estimate_is_stable_just_after_a_log_truncation():
    """The profile has 110 entries of 100 KiB, and the log was just truncated to 10."""
    evidence = scraped(live=20, puts=3000, put_bytes=300 * MIB, keys=3000)
    evidence = configured(evidence, {CATCH_UP: "10", "snapshot-count": "10000"})
    counts = replace(evidence.capture.counts, raft_entry_count=10)
    evidence = replace(evidence, capture=replace(evidence.capture, counts=counts))
    evidence = profiled(evidence, 11, "etcdserverpb.(*InternalRaftRequest).Marshal")
    assert miniet.diagnose(evidence).limits[0].terms[Term.RAFT_LOG] < 13 * MIB


def test_limit_is_not_extrapolated_from_a_guessed_handful_of_entries():
    """A startup has read 1 MiB of entries, and the guess is that there is one."""
    restarted = {"puts": 0, "put_bytes": 0, "wal": 0, "revision": 40_001}
    evidence = scraped(**restarted, entries=40_005, db=150, keys=40_000, live=20)
    assert evidence.capture.counts.raft_entry_count < 10
    evidence = profiled(evidence, 1, "etcdserverpb.(*InternalRaftRequest).Marshal")
    assert not miniet.diagnose(evidence).limits


def test_healthy_member_without_a_limit_is_advised_to_add_headroom():
    assert "more data or clients, add room" in page(scraped())


def test_small_startup_overhead_is_not_reported_as_the_peak():
    assert "Usage peaks" not in page(scraped(live=500, watchers=900_000))
    assert "Usage peaks" in page(scraped(db=800))


@pytest.mark.parametrize(
    ("limit_mib", "can_start"), [(512, False), (1024, False), (2000, True)]
)
def test_wal_that_exceeds_the_limit_needs_a_higher_limit_first(limit_mib, can_start):
    counts = replace(IDLE, raft_entry_count=6000, raft_payload_bytes=600 * MIB)
    files = Files(path="db", store="bbolt", disk_bytes=MIB, data_dir="/etcd")
    stored = capture(counts, product="etcd 3.5", source=Source.DIRECTORY, files=files)
    limited = Configuration(memory_limit_bytes=limit_mib * MIB)
    evidence = Evidence(capture=stored, configuration=limited)
    finding = first(evidence)
    assert "limit: 1392 MiB to start with this data" in page(evidence, is_brief=True)
    assert ("cannot start" not in finding.title) == can_start
    if not can_start:
        assert finding.steps[0].text.endswith("at least 1392 MiB.")


def test_quota_advice_from_status_alone_tries_compaction_first():
    row = "db:2379, a1, 3.6.14, 3.6.0, 2.1 GB, 2.1 GB, 0%, 2.1 GB, true, false, 4, 9, 9"
    for errors in ("", "memberID:161 alarm:NOSPACE"):
        finding = first(read(f"{row}, {errors}"))
        assert " compact " in finding.command
        assert quota_step(finding).precondition.startswith("Only if DB SIZE")
        assert "Live keys" not in " ".join(finding.evidence)


def quota_step(finding):
    [step] = (each for each in finding.steps if "--quota-backend-bytes=" in each.text)
    return step


@pytest.mark.parametrize("old", [10, 500])
def test_quota_advice_from_a_scrape_tries_compaction_first(old):
    series = {"etcd_server_quota_backend_bytes": 310 * MIB}
    finding = first(scraped(db=300, keys=9000, puts=9000 + old, series=series))
    assert finding.command.index(" compact ") < finding.command.index("--quota")
    assert "still above 208 MB" in quota_step(finding).precondition


def test_full_quota_with_few_keys_is_attributed_to_history():
    series = {"etcd_server_quota_backend_bytes": 310 * MIB}
    finding = first(scraped(db=300, keys=3, puts=300, series=series))
    assert finding.evidence[1].startswith("History fills it")
    assert "--quota-backend-bytes" not in finding.command


@pytest.mark.parametrize(
    ("db", "quota", "advised"),
    [(2000, 2048, 4096), (7000, 2048, 16384), (5000, 5120, 8192), (7000, 7168, 14336)],
)
def test_advised_quota_includes_headroom(db, quota, advised):
    series = {"etcd_server_quota_backend_bytes": quota * MIB}
    step = quota_step(first(scraped(db=db, keys=90_000, puts=90_000, series=series)))
    assert step.arguments[0] == f"--quota-backend-bytes={advised * MIB}"
    assert ("at most 8 GiB" in step.precondition) == (advised > 8192)


def full(**values):
    series = {
        "etcd_server_quota_backend_bytes": values["db"] * MIB,
        'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"}': 1,
    }
    return scraped(**values, series=series)


def test_raised_quota_and_regular_compaction_share_one_restart():
    evidence = full(**HISTORY)
    findings = miniet.diagnose(evidence).findings
    both, alone = (step for f in findings for step in f.steps if step.place)
    assert both.precondition.startswith("Only if DB SIZE")
    assert both.arguments[1:] == alone.arguments
    assert alone.precondition.startswith("Skip this if you raised the quota.")


def test_settings_of_several_findings_share_one_restart():
    assert "Findings 1 and 2 change settings" in page(full(**HISTORY, live=400))
    assert "change settings" not in page(full(**HISTORY))


def test_stopped_member_is_advised_auto_compaction_before_startup():
    files = Files(path="db", store="bbolt", disk_bytes=MIB, data_dir="/etcd")
    stored = capture(ill_members.HISTORY, source=Source.DIRECTORY, files=files)
    settings, start, *others = first(Evidence(capture=stored)).steps
    assert "--auto-compaction-retention=1h" in settings.arguments
    assert not settings.side_effect
    assert start.text.startswith("Start ")
    assert {step.how for step in others} == {"run"}


def test_alarm_list_and_disarm_steps_each_have_a_description():
    steps = first(full(db=9)).steps
    said = {step.text.split()[-1]: step.precondition for step in steps}
    assert said["list"] == "Then list the alarms:"
    assert said["disarm"].endswith("clear it:")


def test_estimated_part_is_not_rounded_above_the_total():
    evidence = full(db=15.9, keys=100, puts=100)
    keys = KeyFacts(
        live_bytes=round(15.6 * MIB),
        history_bytes=0,
        is_exact=True,
        is_complete=True,
        prefixes=table_of(PrefixTally()),
    )
    assert "they take about 15.9 MiB" in page(replace(evidence, keys=keys))
    history = page(scraped(db=897, keys=10, puts=9000, put_bytes=890 * MIB))
    assert "about 897.0 MiB of the backend" in history
    assert "Reclaimable: about 897.0 MiB" in history


def test_brief_report_keeps_the_caveats_of_its_estimates():
    busy = page(
        with_default_flags(scraped(**LARGE_WRITES, peers=2, uptime_s=4)), is_brief=True
    )
    assert "MiB, only by changing the client." in busy
    assert "too low if later writes are larger" in busy
    unknown_rate = page(
        with_default_flags(scraped(**LARGE_WRITES, peers=2)), is_brief=True
    )
    assert "does not cover a snapshot send" in unknown_rate


@pytest.mark.parametrize("peers", [0, 2])
def test_flags_are_not_lowered_again_before_they_take_effect(peers):
    restarted = {"keys": 40, "puts": 2, "revision": 1203, "compacted": 1200}
    evidence = scraped(**restarted, live=130, db=4, peers=peers, uptime_s=5)
    evidence = profiled(evidence, 125, "go.etcd.io/raft/v3/raftpb.(*Entry).Unmarshal")
    finding = first(configured(evidence, {"snapshot-count": "300", CATCH_UP: "200"}))
    assert (finding.kind, finding.command) == ("raft-log", "")
    assert "after 298 more writes" in finding.steps[0].text


@pytest.mark.parametrize(
    ("mean_kib", "collections", "profiled_kib", "is_blamed"),
    [
        (800, 4, 0, False),
        (20_000, 4, 0, True),
        (800, 50, 0, True),
        (800, 4, 800, False),
        (800, 4, 20_000, True),
    ],
)
def test_garbage_of_an_unknown_gogc_is_not_blamed_on_paginated_lists(
    mean_kib, collections, profiled_kib, is_blamed
):
    series = {
        "go_gc_duration_seconds_count": collections,
        "go_memstats_alloc_bytes_total": 600 * MIB,
    }
    sent = 150 * mean_kib * 1024
    evidence = scraped("3.5.33", live=150, ranges=150, sent=sent, series=series)
    if profiled_kib:  # one response, long before the heap grew
        frames = ("go.etcd.io/etcd/api/v3/etcdserverpb.(*RangeResponse).Marshal",)
        stack = HeapStack(
            frames=frames, allocated_bytes=profiled_kib << 10, allocated_count=1
        )
        evidence = replace(evidence, heap=HeapProfile(stacks=[stack]))
    found = {each.kind: each.confidence for each in miniet.diagnose(evidence).findings}
    assert (found["large-ranges"] != "possible") == is_blamed


COMPACTED = {
    "db": 230,
    "keys": 7_000,
    "puts": 56_000,
    "put_bytes": 205 * MIB,
    "compacted": 56_001,
    "dropped": 49_000,
    "compactions": 8,
    "live": 30,
}


def test_stopping_a_stalled_backup_is_advised_before_the_quota_fix():
    series = {"etcd_server_quota_backend_bytes": 250 * MIB}
    findings = miniet.diagnose(scraped(**COMPACTED, backups=1, series=series)).findings
    assert [each.kind for each in findings] == ["open-backup", "quota"]
    assert not findings[0].command
    assert "quota-backend-bytes" not in findings[1].command


@pytest.mark.parametrize(("backups", "in_use_mib"), [(0, 230), (1, 200)])
def test_backup_is_not_blamed_while_pages_are_free(backups, in_use_mib):
    series = {"etcd_mvcc_db_total_size_in_use_in_bytes": in_use_mib * MIB}
    evidence = scraped(**COMPACTED, backups=backups, series=series)
    assert not miniet.diagnose(evidence).findings


OF_MINIET = {
    'miniet_memory_items{component="raft",kind="entries"}': 200,
    'miniet_memory_payload_bytes{component="raft"}': 190 * MIB,
}


def test_miniet_scrape_gets_the_exact_log_size_and_byte_limit_advice():
    evidence = scraped(live=200, series=OF_MINIET)
    assert page(evidence).startswith("miniet as etcd 3.6.14")
    assert first(evidence).title.startswith("The raft log holds 190.0 MiB")
    assert "--max-raft-log-bytes=33554432" in first(evidence).price


def test_report_notes_that_etcd_lacks_max_raft_log_bytes():
    evidence = scraped(live=200, series=OF_MINIET)
    capped = replace(evidence.capture, flags={"max-raft-log-bytes": str(200 * MIB)})
    assert "etcd has no --max-raft-log-bytes" in page(replace(evidence, capture=capped))


@pytest.mark.parametrize(("put_kib", "confidence"), [(1, "possible"), (30, "likely")])
def test_pre_startup_history_gets_lower_confidence_if_writes_are_small(
    put_kib, confidence
):
    evidence = scraped(
        db=230, keys=4000, revision=10_000, puts=400, put_bytes=400 * put_kib * 1024
    )
    assert (first(evidence).kind, first(evidence).confidence) == ("history", confidence)
