"""The container's usage, its past kills, and Go's settings."""

from dataclasses import replace

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.evidence.model import (
    Cgroup,
    Configuration,
    KeyFacts,
    KeySize,
    ProcessFacts,
)
from miniet.diagnosis.pages.cluster_page import MemberReport
from miniet.diagnosis.pages.html_page import diagnosis_page
from miniet.memory.prefix_table import PrefixTable
from miniet.memory.prefixes import PrefixCounts
from miniet.report.html.writer import write_page
from tests.unit.diagnosis.doctor.members import (
    causes,
    configured,
    first,
    page,
    profiled,
    scraped,
)


def contained(evidence=None, *, tmpfs=0, processes=1, kills=0, **mib):
    sizes = {f"{name}_bytes": n * MIB for name, n in ({"anonymous": 16} | mib).items()}
    counts = {"oom_kill_count": kills, "group_kill_count": 0}
    cgroup = Cgroup(version=2, path="/etcd", process_count=processes, **counts, **sizes)
    process = ProcessFacts(pid=1, cgroup=cgroup, tmpfs_bytes=tmpfs * MIB)
    return replace(evidence or scraped(), process=process)


def test_report_breaks_down_the_working_set_and_explains_why_it_exceeds_rss():
    evidence = contained(usage=900, inactive_file=200, kernel=4, limit=1000)
    container = miniet.diagnose(evidence).ledger.container
    assert container.working_set_bytes == 700 * MIB
    assert container.unreclaimable_bytes == 20 * MIB
    assert sum(container.charges.values()) == 900 * MIB
    assert causes(evidence) == [("page-cache", "certain")]
    assert "most of the rest is active page cache" in page(evidence)


def test_inactive_page_cache_produces_no_finding():
    assert not causes(contained(usage=900, inactive_file=870, limit=1000))


def test_working_set_is_read_from_cadvisor_metrics():
    names = ("miniet_container_working_set_bytes", "miniet_container_usage_bytes")
    evidence = scraped(series=dict(zip(names, (700 * MIB, 900 * MIB), strict=True)))
    assert causes(evidence) == [("page-cache", "likely")]
    assert "working set 700.0 MiB" in page(evidence)


def test_files_on_tmpfs_count_against_the_container_memory_limit():
    evidence = contained(usage=900, shmem=880, limit=1000, tmpfs=880)
    assert [kind for kind, _ in causes(evidence)] == ["memory-limit", "tmpfs"]


def test_doctor_reports_oom_kills_counted_by_the_cgroup_of_the_member():
    finding = first(contained(usage=50, limit=500, peak=500, kills=2))
    assert finding.title == "The member was OOM-killed"
    assert "OOM-killed 2 processes" in " ".join(finding.evidence)


@pytest.mark.parametrize(
    "others", [{"processes": 40}, {"processes": 2, "anonymous": 500}]
)
def test_shared_cgroup_is_not_treated_as_the_members_container(others):
    diagnosis = miniet.diagnose(contained(usage=900, kills=1, **others))
    assert (diagnosis.findings, diagnosis.ledger.container) == ([], None)
    assert "shares with other programs" in " ".join(diagnosis.notes)


def test_throttling_at_memory_high_is_reported():
    evidence = contained(scraped(live=500), usage=800, anonymous=790, high=850)
    assert "throttled at memory.high" in first(evidence).title


def collecting(goal_mib, *, heap_mib=300, **series):
    """A member with little live data, and a heap that is mostly garbage."""
    series["go_memstats_next_gc_bytes"] = goal_mib * MIB
    return scraped(live=heap_mib / 1.5, series=series)


@pytest.mark.parametrize(
    ("evidence", "title"),
    [
        (collecting(340, go_gc_gogc_percent=2000), "GOGC=2000"),
        (configured(collecting(340), {"GOGC": "2000"}), "GOGC=2000"),
        (collecting(1 << 43, go_gc_gogc_percent=2**64 - 1), "GOGC=off"),
        (collecting(1 << 43), "GOGC=off"),
        (collecting(370, go_gc_duration_seconds_count=0), "GOGC=off"),
        (
            collecting(
                370,
                go_gc_duration_seconds_count=19,
                go_memstats_alloc_bytes_total=5600 * MIB,
            ),
            "A GOGC of at least",
        ),
        (
            configured(collecting(370), {"GOGC": "off", "GOMEMLIMIT": "400MiB"}),
            "GOGC=off",
        ),
    ],
)
def test_excess_garbage_is_attributed_to_a_high_gogc(evidence, title):
    [finding] = miniet.diagnose(evidence).findings
    assert finding.title.startswith(title)
    assert finding.command == "GOGC=100"
    assert 200 * MIB < finding.at_stake_bytes < 300 * MIB


@pytest.mark.parametrize("collections", [0, 1])
def test_high_gogc_is_blamed_if_the_heap_was_profiled_before_the_second_gc(collections):
    evidence = collecting(
        340, go_gc_gogc_percent=2000, go_gc_duration_seconds_count=collections
    )
    evidence = profiled(evidence, 280, "mvcc.(*storeTxnRead).rangeKeys")
    assert causes(evidence) == [("gogc", "certain")]


def test_normal_gc_rate_produces_no_gogc_finding():
    series = {
        "go_gc_duration_seconds_count": 99,
        "go_memstats_alloc_bytes_total": 100 * 200 * MIB,
    }
    assert "gogc" not in dict(causes(scraped(live=200, freed=100, series=series)))


def test_high_gogc_is_suggested_as_a_cause_only_if_gogc_is_unknown():
    assert "GOGC above 100" in page(scraped(live=500))
    assert "GOGC above 100" not in page(configured(scraped(live=500), {"GOGC": "100"}))


def test_low_gogc_is_reported():
    assert first(collecting(9, heap_mib=8, go_gc_gogc_percent=5)).kind == "gogc"


@pytest.mark.parametrize(("limit_mib", "is_low"), [(250, True), (400, False)])
def test_gomemlimit_below_the_live_heap_is_reported(limit_mib, is_low):
    evidence = collecting(310, go_gc_gomemlimit_bytes=limit_mib * MIB)
    assert ("gomemlimit" in dict(causes(evidence))) == is_low


@pytest.mark.parametrize(("go_mib", "is_high"), [(4000, True), (700, False)])
def test_gomemlimit_above_the_container_limit_is_reported(go_mib, is_high):
    series = {"go_gc_gomemlimit_bytes": go_mib * MIB}
    evidence = scraped(live=440, watchers=800_000, series=series)
    evidence = replace(
        evidence, configuration=Configuration(memory_limit_bytes=850 * MIB)
    )
    found = [f for f in miniet.diagnose(evidence).findings if "too high" in f.title]
    assert [f.command for f in found] == ["GOMEMLIMIT=754MiB"] * is_high


def html_page(*members):
    reports = [MemberReport(each, miniet.diagnose(each)) for each in members]
    return write_page(diagnosis_page(reports))


def test_html_report_shows_container_usage_and_working_set():
    evidence = contained(usage=900, inactive_file=200)
    assert "Container usage 900.0 MiB, working set 700.0 MiB" in html_page(evidence)
    assert "container working set" in html_page(evidence, evidence)


def test_text_and_html_reports_list_the_largest_key_exactly_once():
    keys = KeyFacts(
        live_bytes=MIB,
        history_bytes=0,
        is_exact=True,
        is_complete=True,
        prefixes=PrefixTable(rows=(), total=PrefixCounts()),
        largest=[KeySize(key="/large", value_bytes=MIB)],
    )
    evidence = replace(scraped(), keys=keys)
    assert page(evidence).count("/large") == html_page(evidence).count("/large") == 1
