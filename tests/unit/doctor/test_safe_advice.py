"""Advice survives routine events, and is withheld if it depends on an unknown fact."""

from dataclasses import replace

import pytest

import miniet
from miniet.evidence.model import (
    Configuration,
    History,
    ProcessFacts,
)
from miniet.predict.limit import Situation, Term
from miniet.units import MIB
from tests.unit.doctor.members import configured, first, page, scraped

LARGE_WRITES = {"live": 520, "put_bytes": 500 * MIB}
HISTORY = {"db": 300, "puts": 300_000, "put_bytes": 230 * MIB}
CATCH_UP = "snapshot-catchup-entries"


def test_lower_limit_of_a_cluster_covers_a_snapshot_send():
    diagnosis = miniet.diagnose(scraped(**LARGE_WRITES, peers=2, uptime_s=100))
    kept = diagnosis.findings[0].flags[CATCH_UP]
    assert kept >= 10 * 30  # 10 writes per second, and a restart of 30 s
    assert diagnosis.limit_after_remedies.go_limit_bytes > (kept + 10 * 30) * MIB // 2
    assert Situation.SNAPSHOT_SEND in [n.situation for n in diagnosis.limits[0].needs]


def test_busy_cluster_is_told_that_only_the_writes_can_change():
    finding = first(scraped(**LARGE_WRITES, peers=2, uptime_s=4))
    assert CATCH_UP not in finding.command
    assert "only smaller or fewer writes help" in finding.price


def test_cluster_without_a_write_rate_keeps_its_catch_up_entries():
    evidence = scraped(**LARGE_WRITES, peers=2)
    assert CATCH_UP not in first(evidence).command
    assert miniet.diagnose(evidence).limit_after_remedies is None
    assert "limit of at least" in page(evidence)
    assert "the write rate is unknown" in page(evidence)


def test_time_series_without_peer_metrics_is_not_taken_for_a_single_member():
    evidence = replace(scraped(**LARGE_WRITES, uptime_s=100), history=History())
    assert first(evidence).flags[CATCH_UP] >= 300


@pytest.mark.parametrize("version", ["", "3.5", "3.9.0"])
def test_unknown_release_gets_no_flag_that_could_stop_it(version):
    assert "catch" not in first(scraped(version, **LARGE_WRITES)).command


@pytest.mark.parametrize("version", ["", "3.9.0"])
def test_unknown_release_gets_no_limit(version):
    evidence = scraped(version, **LARGE_WRITES)
    assert not miniet.diagnose(evidence).limits
    assert "No memory limit is advised" in page(evidence)


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"auto-compaction-retention": "5h"},
        {"auto-compaction-retention": "1000", "auto-compaction-mode": "revision"},
    ],
)
def test_retention_comes_with_its_mode(settings):
    finding = first(configured(scraped(**HISTORY), settings))
    assert "auto-compaction-retention" in finding.price
    assert "auto-compaction-mode" in finding.price


def test_duration_in_revision_mode_is_named_as_the_cause():
    settings = {"auto-compaction-retention": "1h", "auto-compaction-mode": "revision"}
    assert "never compacts" in first(configured(scraped(**HISTORY), settings)).price


@pytest.mark.parametrize(
    ("backups", "words"), [(0, "no backup"), (1, "1 open snapshot stream")]
)
def test_defragmentation_waits_for_backups(backups, words):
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


def test_mlock_flag_pins_the_database_without_the_host():
    evidence = configured(scraped(db=500), {"memory-mlock": "true"})
    assert miniet.diagnose(evidence).limits[0].terms[Term.PINNED] == 500 * MIB


def test_worst_case_is_shown_beside_the_observed_workload():
    evidence = scraped("3.5.33", live=100, puts=500, keys=5, put_bytes=90 * MIB)
    diagnosis = miniet.diagnose(evidence)
    assert diagnosis.observed_limit.limit_bytes < 400 * MIB
    assert diagnosis.limits[0].limit_bytes > 20_000 * MIB
    assert "The largest term is the raft log: 105,000 entries of" in page(evidence)


@pytest.mark.parametrize("limit_mib", range(100, 2600, 250))
def test_limit_that_is_too_low_is_never_called_no_problem(limit_mib):
    limited = Configuration(memory_limit_bytes=limit_mib * MIB)
    evidence = replace(scraped(db=800), configuration=limited)
    assert ("No problem" in page(evidence)) == (limit_mib > 1650)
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
