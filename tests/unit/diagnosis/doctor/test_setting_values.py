"""Settings mean what they mean to etcd 3.4 to 3.7: 0, and flags beside a file."""

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.remedies import regular_compaction
from miniet.diagnosis.doctor.retention import chosen_retention_s, revision_count
from miniet.diagnosis.evidence import collect
from tests.unit.diagnosis.doctor.members import (
    configured,
    first,
    on_host,
    read,
    scraped,
)
from tests.unit.diagnosis.evidence.texts import line

SCRAPE = """\
etcd_server_version{server_version="3.6.14"} 1
etcd_server_has_leader 1
etcd_mvcc_db_total_size_in_bytes 2e+07
"""


def collected(directory, *contents):
    paths = [directory / f"{number}.txt" for number in range(len(contents))]
    for path, content in zip(paths, contents, strict=True):
        path.write_text(content)
    return collect(*paths)


@pytest.mark.parametrize(
    ("name", "given", "meant"),
    [
        ("quota-backend-bytes", "0", str(2 << 30)),
        ("quota-backend-bytes", "-1", "-1"),
        ("snapshot-count", "0", "10000"),
        ("snapshot-catchup-entries", "0", "5000"),
        *(("auto-compaction-retention", z, "0") for z in ("0", "00", "0h", "0m0s")),
        ("auto-compaction-retention", "0h30m", "0h30m"),
    ],
)
def test_flag_value_resolves_to_the_value_etcd_uses(tmp_path, name, given, meant):
    evidence = collected(tmp_path, SCRAPE, f"etcd --{name}={given}")
    assert Facts(evidence).setting(name) == meant


@pytest.mark.parametrize(
    ("name", "given", "fact", "meant"),
    [
        ("GOGC", "0", "gogc", 0),
        ("GOGC", "0", "heap_factor", 1),
        ("GOGC", "-1", "gogc", None),
        ("GOGC", "off", "gogc", None),
        ("GOGC", "OFF", "gogc", 100),
        ("GOMEMLIMIT", "0", "go_limit_bytes", 0),
        ("GOMEMLIMIT", "off", "go_limit_bytes", None),
        ("memory-mlock", "0", "lockable_bytes", 0),
        ("memory-mlock", "True", "lockable_bytes", 2 * MIB),
        ("max-request-bytes", "0", "request_bytes_max", 1536 << 10),
    ],
)
def test_doctor_interprets_flag_values_as_etcd_does(name, given, fact, meant):
    assert getattr(Facts(configured(scraped(), {name: given})), fact) == meant


@pytest.mark.parametrize(
    ("metric", "name"),
    [("go_gc_gogc_percent", "GOGC"), ("go_gc_gomemlimit_bytes", "GOMEMLIMIT")],
)
def test_zero_gogc_or_gomemlimit_is_reported_as_continuous_gc(metric, name):
    assert first(scraped(series={metric: 0})).title.startswith(f"{name}=0 makes Go")


def test_auto_compaction_is_advised_if_the_retention_is_zero(tmp_path):
    evidence = collected(tmp_path, SCRAPE, "etcd --auto-compaction-retention=0h")
    change = regular_compaction(Case(evidence))
    assert change.settings["auto-compaction-retention"] == "1h"


def test_quota_of_18_eb_in_endpoint_status_is_read_as_disabled():
    row = (
        "http://127.0.0.1:2379, 6c4c5050494ab60f, 3.6.14, 3.5.0, 20 kB, 16 kB, 20%, "
        "18 EB, true, false, 2, 4, 4, , , false\n"
    )
    assert read(row).capture.flags["quota-backend-bytes"] == "-1"


@pytest.mark.parametrize(
    ("max_wals", "tmpfs_mib", "has_limit"),
    [("5", 130, True), ("0", 130, False), ("0", 2, True), ("0", 0, True)],
)
def test_no_memory_limit_is_advised_for_an_unbounded_wal_on_tmpfs(
    max_wals, tmpfs_mib, has_limit
):
    evidence = configured(scraped(), {"max-wals": max_wals})
    evidence = on_host(evidence, tmpfs_bytes=tmpfs_mib * MIB)
    diagnosis = miniet.diagnose(evidence)
    assert bool(diagnosis.limits) == has_limit
    assert ("max-wals is 0" in " ".join(diagnosis.notes)) != has_limit


LOADED = line("loaded server configuration, other ... ignored", 1, path="/c.yml")
RUNNING = line("Running: ", 1, args=["etcd", "--snapshot-count=7"])
STARTING = line("starting an etcd server", 2, **{"etcd-version": "3.6.14"})


@pytest.mark.parametrize(
    ("sources", "ignored"),
    [
        (["etcd --snapshot-count=7 --config-file /c.yml"], "--snapshot-count"),
        (
            ["ETCD_CONFIG_FILE=/c.yml etcd --config-file= --snapshot-count=7"],
            "--snapshot-count",
        ),
        (["- --config-file=/c.yml\n- --snapshot-count=7\n"], "--snapshot-count"),
        (
            [
                "[Service]\nExecStart=/usr/bin/etcd --config-file=/c.yml\n",
                "ETCD_SNAPSHOT_COUNT=7\nGOGC=50\n",
            ],
            "ETCD_SNAPSHOT_COUNT",
        ),
        ([f"{LOADED}\n{RUNNING}\n{STARTING}\n"], "--snapshot-count"),
    ],
)
def test_settings_outside_the_config_file_are_ignored_with_a_note(
    tmp_path, sources, ignored
):
    evidence = collected(tmp_path, SCRAPE, *sources)
    assert Facts(evidence).setting("snapshot-count") == ""
    assert Facts(evidence).gogc == (50 if "GOGC" in sources[-1] else 100)
    assert evidence.configuration.config_file == "/c.yml"
    assert any(note.endswith(f"no effect: {ignored}.") for note in evidence.notes)


def test_config_file_does_not_override_flags_unless_etcd_was_started_with_it(tmp_path):
    sources = "etcd --snapshot-count=7", "quota-backend-bytes: 9000000\n"
    evidence = collected(tmp_path, SCRAPE, *sources)
    assert Facts(evidence).snapshot_count == 7
    assert "no effect" not in " ".join(evidence.notes)


def test_flag_that_the_release_lacks_is_not_read(tmp_path):
    scrape = SCRAPE.replace("3.6.14", "3.5.33")
    evidence = collected(tmp_path, scrape, "snapshot-catchup-entries: 100\n")
    assert Facts(evidence).catch_up_count == 5000
    assert "etcd 3.5.33 has no such flag" in " ".join(evidence.notes)


@pytest.mark.parametrize(
    ("given", "logged", "differs"),
    [("1", "1h0m0s", False), ("1000", "1µs", False), ("1", "2h0m0s", True)],
)
def test_retention_is_compared_with_the_log_by_value(tmp_path, given, logged, differs):
    fields = {"etcd-version": "3.6.14", "auto-compaction-retention": logged}
    log = line("starting an etcd server", 2, **fields)
    evidence = collected(tmp_path, log, f"etcd --auto-compaction-retention={given}")
    assert ("another source differs" in " ".join(evidence.notes)) == differs


@pytest.mark.parametrize(
    ("mode", "given", "seconds", "revisions"),
    [
        ("periodic", "+1h30m", 5400, 0),
        ("periodic", "1d", 0, 0),
        ("revision", "1µs", 0, 1000),
        ("revision", "1h", 3600, 0),
    ],
)
def test_retention_is_parsed_as_etcd_parses_it(mode, given, seconds, revisions):
    flags = {"auto-compaction-mode": mode, "auto-compaction-retention": given}
    evidence = configured(scraped(), flags)
    case = Case(evidence)
    assert (chosen_retention_s(case), revision_count(case)) == (seconds, revisions)
