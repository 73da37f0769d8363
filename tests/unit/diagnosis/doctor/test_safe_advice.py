"""Advice survives routine events, and is withheld if it depends on an unknown fact."""

from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.findings.raft import entry_bytes
from miniet.diagnosis.evidence.model import Configuration, Evidence, History, KeyFacts
from miniet.memory.capture import Source
from miniet.memory.files import Files
from miniet.memory.predict.limit import Situation, Term
from miniet.memory.prefix_table import table_of
from miniet.memory.prefixes import PrefixTally
from miniet.probe.heap_profile import HeapProfile, HeapStack
from tests.unit.diagnosis.doctor.members import (
    configured,
    first,
    on_host,
    page,
    profiled,
    read,
    scraped,
    with_default_flags,
)
from tests.unit.diagnosis.pages import ill_members
from tests.unit.diagnosis.pages.ill_members import IDLE, capture

LARGE_WRITES = {"live": 520, "put_bytes": 500 * MIB}
HISTORY = {"db": 300, "puts": 300_000, "put_bytes": 230 * MIB}
CATCH_UP = "snapshot-catchup-entries"


def test_memory_limit_advised_after_the_fixes_allows_for_sending_a_snapshot():
    diagnosis = miniet.diagnose(
        with_default_flags(on_host(scraped(**LARGE_WRITES, peers=2, uptime_s=100)))
    )
    kept = diagnosis.findings[0].flags[CATCH_UP]
    assert kept >= 10 * 30  # 10 writes per second, and a restart of 30 s
    assert diagnosis.limit_after_remedies.go_limit_bytes > (kept + 10 * 30) * MIB // 2
    assert Situation.SNAPSHOT_SEND in [n.situation for n in diagnosis.limits[0].needs]


def test_doctor_advises_a_client_change_not_fewer_catch_up_entries_under_heavy_load():
    finding = first(scraped(**LARGE_WRITES, peers=2, uptime_s=4))
    assert CATCH_UP not in finding.command
    client, flags = finding.steps
    assert "smaller values" in client.text
    assert "only limit what a restart reads" in flags.precondition
    assert not client.precondition
    assert "Do not lower the catch-up entries" in finding.price
    assert finding.condition == "only by changing the client"


def test_advised_catch_up_entries_ignore_idle_time_after_a_restart():
    restarted = {"keys": 40, "puts": 2, "revision": 1203, "compacted": 1200}
    evidence = scraped(**restarted, live=130, db=4, peers=2, uptime_s=15)
    frame = "go.etcd.io/raft/v3/raftpb.(*Entry).Unmarshal"
    finding = first(profiled(evidence, 125, frame))
    assert CATCH_UP not in finding.command
    assert "the write rate is not known yet" in finding.price


def test_catch_up_entries_are_not_lowered_if_a_clusters_write_rate_is_unknown():
    evidence = with_default_flags(on_host(scraped(**LARGE_WRITES, peers=2)))
    assert CATCH_UP not in first(evidence).command
    assert miniet.diagnose(evidence).limit_after_remedies is None
    assert not miniet.diagnose(evidence).limits
    assert "depends on the write rate" in page(evidence)


def test_member_is_assumed_to_have_peers_if_its_time_series_lacks_peer_metrics():
    evidence = replace(scraped(**LARGE_WRITES, uptime_s=100), history=History())
    assert first(evidence).flags[CATCH_UP] >= 300


def test_member_is_assumed_to_have_peers_if_only_its_endpoint_status_is_known():
    status = read("db:2379, 8e9e05c52164694d, 3.5.33, 2.1 GB, true, false, 4, 9, 9, ")
    assert Facts(status).has_peers
    assert not Facts(scraped()).has_peers


@pytest.mark.parametrize("version", ["", "3.5", "3.9.0"])
def test_catch_up_entries_flag_is_not_advised_for_an_unknown_etcd_version(version):
    assert "catch" not in first(scraped(version, **LARGE_WRITES)).command


@pytest.mark.parametrize("version", ["", "3.9.0"])
def test_no_memory_limit_is_advised_for_an_unknown_etcd_release(version):
    evidence = scraped(version, **LARGE_WRITES)
    assert not miniet.diagnose(evidence).limits
    assert "No memory limit is advised" in page(evidence)


@pytest.mark.parametrize(
    ("settings", "step"),
    [
        ({}, "--auto-compaction-mode=periodic --auto-compaction-retention=1h"),
        ({"auto-compaction-retention": "5h"}, "keeps 5.0 h of history"),
        ({"auto-compaction-retention": "1"}, "keeps 60 min of history"),
        (
            {"auto-compaction-retention": "1000", "auto-compaction-mode": "revision"},
            "keeps 1,000 revisions of history",
        ),
    ],
)
def test_retention_advice_includes_the_compaction_mode(settings, step):
    assert step in first(configured(scraped(**HISTORY), settings)).steps[-1].text


@pytest.mark.parametrize(("alarm", "kind"), [(0, "quota"), (1, "no-space")])
def test_auto_compaction_is_advised_for_a_full_database(alarm, kind):
    series = {
        "etcd_server_quota_backend_bytes": 310 * MIB,
        'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"}': alarm,
    }
    finding = first(scraped(**HISTORY, series=series))
    assert finding.kind == kind
    assert "auto-compaction-retention" in finding.steps[-1].text


def test_longer_retention_is_not_advised_for_a_regularly_compacted_member():
    regular = {"compactions": 50, "compacted": 297_000, "dropped": 296_000}
    evidence = scraped(**HISTORY | {"put_bytes": 30_000 * MIB}, **regular)
    assert "compact sooner" in page(evidence)
    assert "1h" not in page(evidence)


def test_advice_explains_that_a_duration_in_revision_mode_never_compacts():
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
def test_advised_memory_limit_includes_unreclaimable_memory(field):
    evidence = on_host(scraped(), **{field: 900 * MIB})
    [limit], [plain] = (
        miniet.diagnose(e).limits for e in (evidence, on_host(scraped()))
    )
    assert limit.terms[Term.PINNED] >= 900 * MIB
    assert limit.limit_bytes >= plain.limit_bytes + 896 * MIB
    assert limit.go_limit_bytes <= plain.go_limit_bytes + 16 * MIB


def test_mlock_flag_alone_makes_the_database_count_as_unreclaimable_memory():
    evidence = configured(on_host(scraped(db=500)), {"memory-mlock": "true"})
    assert miniet.diagnose(evidence).limits[0].terms[Term.PINNED] == 500 * MIB


def test_diagnosis_has_memory_limits_for_the_worst_case_and_the_observed_load():
    evidence = with_default_flags(
        on_host(scraped("3.5.33", live=100, puts=500, keys=5, put_bytes=90 * MIB))
    )
    diagnosis = miniet.diagnose(evidence)
    assert diagnosis.observed_limit.limit_bytes < 400 * MIB
    assert diagnosis.limits[0].limit_bytes > 20_000 * MIB
    assert "The largest term is the raft log: 105,000 entries of" in page(evidence)


@pytest.mark.parametrize("limit_mib", range(100, 2600, 250))
def test_report_warns_instead_of_showing_no_findings_if_the_memory_limit_is_too_low(
    limit_mib,
):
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


def test_report_prints_the_memory_limit_without_a_thousands_separator():
    text = page(on_host(scraped(db=800)))
    limit = miniet.diagnose(on_host(scraped(db=800))).limits[0].limit_bytes // MIB
    assert limit > 1000
    assert f"limit of {limit} MiB" in text
    assert f"{limit:,}" not in text


def test_mlock_flag_produces_no_finding_when_the_database_exceeds_rss():
    """Without fsync, bbolt locks the pages that it adds only at the next startup."""
    evidence = configured(on_host(scraped(db=500, rss=70)), {"memory-mlock": "true"})
    diagnosis = miniet.diagnose(evidence)
    assert not diagnosis.findings
    assert diagnosis.limits[0].terms[Term.PINNED] == 500 * MIB


def test_raft_entry_size_is_not_overestimated_just_after_a_log_truncation():
    """The profile has 110 entries of 100 KiB, and the log was just truncated to 10."""
    evidence = scraped(live=20, puts=3000, put_bytes=300 * MIB, keys=3000)
    evidence = configured(evidence, {CATCH_UP: "10", "snapshot-count": "10000"})
    counts = replace(evidence.capture.counts, raft_entry_count=10)
    evidence = replace(evidence, capture=replace(evidence.capture, counts=counts))
    evidence = profiled(evidence, 11, "etcdserverpb.(*InternalRaftRequest).Marshal")
    assert entry_bytes(Case(evidence)) < 120 << 10


def test_no_memory_limit_is_advised_if_the_raft_entry_count_is_a_low_guess():
    """A startup has read 1 MiB of entries, and the guess is that there is one."""
    restarted = {"puts": 0, "put_bytes": 0, "wal": 0, "revision": 40_001}
    evidence = scraped(**restarted, entries=40_005, db=150, keys=40_000, live=20)
    assert evidence.capture.counts.raft_entry_count < 10
    evidence = profiled(evidence, 1, "etcdserverpb.(*InternalRaftRequest).Marshal")
    assert not miniet.diagnose(evidence).limits


def test_report_on_a_healthy_member_advises_headroom_for_more_data_or_clients():
    assert "more data or clients, add room" in page(on_host(scraped()))


def test_report_omits_the_startup_peak_if_it_is_only_slightly_higher():
    assert "Usage peaks" not in page(on_host(scraped(live=500, watchers=900_000)))
    assert "Usage peaks" in page(on_host(scraped(db=800)))


@pytest.mark.parametrize(
    ("limit_mib", "can_start"), [(512, False), (1024, False), (2000, True)]
)
def test_raising_the_memory_limit_is_advised_first_if_the_wal_does_not_fit(
    limit_mib, can_start
):
    counts = replace(IDLE, raft_entry_count=6000, raft_payload_bytes=600 * MIB)
    files = Files(path="db", store="bbolt", disk_bytes=MIB, data_dir="/etcd")
    stored = capture(counts, product="etcd 3.5", source=Source.DIRECTORY, files=files)
    limited = Configuration(memory_limit_bytes=limit_mib * MIB)
    evidence = Evidence(capture=stored, configuration=limited)
    finding = first(evidence)
    assert "needs 1392 MiB to start with this data" in page(evidence, is_brief=True)
    assert ("cannot start" not in finding.title) == can_start
    if not can_start:
        assert finding.steps[0].text.endswith("at least 1392 MiB.")


def test_doctor_given_endpoint_status_advises_compaction_before_a_higher_quota():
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
def test_doctor_given_metrics_advises_compaction_before_a_higher_quota(old):
    series = {"etcd_server_quota_backend_bytes": 310 * MIB}
    finding = first(scraped(db=300, keys=9000, puts=9000 + old, series=series))
    assert finding.command.index(" compact ") < finding.command.index("--quota")
    assert "still above 208 MB" in quota_step(finding).precondition


def test_old_revisions_are_blamed_when_few_keys_fill_the_quota():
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


def test_advice_raises_the_quota_and_enables_auto_compaction_in_one_restart():
    evidence = full(**HISTORY)
    findings = miniet.diagnose(evidence).findings
    both, alone = (step for f in findings for step in f.steps if step.place)
    assert both.precondition.startswith("Only if DB SIZE")
    assert both.arguments[1:] == alone.arguments
    assert alone.precondition.startswith("Skip this if you set the flags above.")


def test_report_notes_when_several_findings_change_settings():
    assert "Findings 1 and 2 change settings" in page(full(**HISTORY, live=400))
    assert "change settings" not in page(full(**HISTORY))


def test_advice_for_a_stopped_member_enables_auto_compaction_before_startup():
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


def test_report_never_rounds_an_estimate_above_the_database_size():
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


def test_brief_report_keeps_the_condition_of_a_saving():
    busy = page(
        with_default_flags(scraped(**LARGE_WRITES, peers=2, uptime_s=4)), is_brief=True
    )
    assert "MiB, only by changing the client." in busy


@pytest.mark.parametrize("peers", [0, 2])
def test_doctor_advises_waiting_if_lowered_raft_flags_have_not_taken_effect(peers):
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
def test_doctor_confidently_blames_ranges_only_if_they_are_large_or_gc_is_frequent(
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
def test_running_backup_produces_no_finding_while_the_database_has_free_pages(
    backups, in_use_mib
):
    series = {"etcd_mvcc_db_total_size_in_use_in_bytes": in_use_mib * MIB}
    evidence = scraped(**COMPACTED, backups=backups, series=series)
    assert not miniet.diagnose(evidence).findings


OF_MINIET = {
    'miniet_memory_items{component="raft",kind="entries"}': 200,
    'miniet_memory_payload_bytes{component="raft"}': 190 * MIB,
}


def test_doctor_reports_miniets_exact_raft_log_size_and_advises_a_byte_limit():
    evidence = scraped(live=200, series=OF_MINIET)
    assert page(evidence).startswith("miniet as etcd 3.6.14")
    assert first(evidence).title.startswith("The raft log holds 190.0 MiB")
    assert "--max-raft-log-bytes=33554432" in first(evidence).price


def test_report_notes_that_etcd_lacks_max_raft_log_bytes():
    evidence = on_host(scraped(live=200, series=OF_MINIET))
    capped = replace(evidence.capture, flags={"max-raft-log-bytes": str(200 * MIB)})
    assert "etcd has no --max-raft-log-bytes" in page(replace(evidence, capture=capped))


@pytest.mark.parametrize(("put_kib", "confidence"), [(1, "possible"), (30, "likely")])
def test_doctor_is_less_confident_in_blaming_old_revisions_if_puts_are_small(
    put_kib, confidence
):
    evidence = scraped(
        db=230, keys=4000, revision=10_000, puts=400, put_bytes=400 * put_kib * 1024
    )
    assert (first(evidence).kind, first(evidence).confidence) == ("history", confidence)
