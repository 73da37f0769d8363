"""The advised retention fits the peak write rate and the quota."""

import re
from dataclasses import replace
from random import Random

import pytest

import miniet
from miniet.common.units import MIB, parse_seconds
from miniet.diagnosis.doctor.findings.health import unless_corrupt
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import Identity
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.report import text
from tests.unit.diagnosis.doctor.members import (
    configured,
    first,
    page,
    recorded,
    scraped,
)

ALARM = 'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"}'

pytestmark = pytest.mark.usefixtures("short_timeline")


def scrape(quota_mib, uptime_s, *, share=1.0, flags=None):
    """Return a member whose history took `share` of its quota in `uptime_s`."""
    db_mib = share * quota_mib
    series = {"etcd_server_quota_backend_bytes": quota_mib * MIB, ALARM: int(share)}
    evidence = scraped(
        db=db_mib,
        keys=3,
        puts=round(db_mib * MIB / 32_768),
        put_bytes=round(db_mib * MIB * 30_000 / 32_768),
        uptime_s=uptime_s,
        series=series,
    )
    return configured(evidence, flags or {})


def filled(quota_mib, uptime_s, **options):
    """Like `scrape`, with samples that show the peak."""
    return recorded(scrape(quota_mib, uptime_s, **options))


def advised_quotas(evidence):
    return set(map(int, re.findall(r"quota-backend-bytes\D+(\d+)", page(evidence))))


def advised_s(finding):
    return parse_seconds(re.search(r"retention=(\w+)", finding.command)[1])


@pytest.mark.parametrize("seed", range(40))
def test_retention_fits_the_quota_or_a_step_says_that_none_does(seed):
    rng = Random(seed)
    quota_mib, share = rng.choice([128, 2048, 8192]), rng.choice([0.6, 0.9, 1])
    fill_s = round(10 ** rng.uniform(1, 5))
    evidence = recorded(scrape(quota_mib, share * fill_s, share=share), count=400)
    findings = miniet.diagnose(evidence).findings
    [finding] = [each for each in findings if "retention" in each.command]
    evidence, kept_s = " ".join(finding.evidence), 2 * advised_s(finding)
    if any("does not fit" in step.precondition for step in finding.steps):
        assert kept_s == 600
        assert fill_s < 850
    else:
        assert kept_s < 0.8 * fill_s
        assert kept_s == 7200 or fill_s < 3 * kept_s  # not needlessly short
    if kept_s < 7200:
        number, unit = re.search(r"room for ([\d.]+) (s|m|h)", evidence).groups()
        assert parse_seconds(number + unit) == pytest.approx(fill_s, rel=0.3)


@pytest.mark.parametrize(("quota_mib", "is_offered"), [(64, True), (2048, False)])
def test_larger_quota_is_offered_only_up_to_the_recommended_8_gib(
    quota_mib, is_offered
):
    found = re.search(
        r"quota-backend-bytes of at least (\d+)", page(filled(quota_mib, 60))
    )
    assert bool(found) == is_offered
    assert not found or 0.8 * int(found[1]) > 600 * quota_mib * MIB / 60


@pytest.mark.parametrize(("fill_s", "is_warned"), [(10, True), (21, True), (28, False)])
def test_nospace_warning_uses_the_retention_that_the_user_has_chosen(fill_s, is_warned):
    report = page(filled(64, fill_s, flags={"auto-compaction-retention": "10s"}))
    assert ("retention of 10 s does not fit" in report) == is_warned
    assert ("has room for" in report) == is_warned
    assert re.search("write less,? or raise the quota", report)


@pytest.mark.parametrize("retention", ["", "1m", "168"])
def test_warning_is_a_paragraph_that_precedes_the_disarm_and_the_flags(retention):
    evidence = filled(64, 60, flags={"auto-compaction-retention": retention})
    report = text.write(doctor_page(evidence.capture, miniet.diagnose(evidence)))
    paragraphs = [" ".join(each.split()) for each in report.split("\n\n")]
    [place] = [n for n, each in enumerate(paragraphs) if "even a retention" in each]
    assert re.fullmatch(r"History outlasts .* MiB\)\.", paragraphs[place])
    assert paragraphs[place + 1].endswith("list the alarms:")
    assert "retention=" not in " ".join(paragraphs[:place])


def mostly_live(uptime_s):
    """Return a member with 55 MiB of live keys and 9 MiB of history, at its quota."""
    series = {"etcd_server_quota_backend_bytes": 64 * MIB, ALARM: 1}
    sizes = {"db": 64, "keys": 550, "puts": 640, "put_bytes": 62 * MIB}
    return recorded(scraped(**sizes, uptime_s=uptime_s, series=series))


def test_brief_report_shows_a_low_ranked_finding_that_warns_of_the_quota():
    evidence = filled(1024, 300, share=0.3)
    diagnosis = miniet.diagnose(evidence)
    [history] = [each for each in diagnosis.findings if each.kind == "history"]
    others = [replace(history, kind="keys", evidence=["Many keys."], steps=[])] * 3
    diagnosis = replace(diagnosis, findings=[*others, history])
    report = text.write(doctor_page(evidence.capture, diagnosis, is_brief=True))
    assert "--auto-compaction-retention=5m" in report


def test_note_advises_a_shorter_retention_even_if_five_minutes_may_not_fit():
    flags = {"auto-compaction-retention": "168"}
    report = page(filled(2048, 6, share=0.01, flags=flags))
    assert "at least 4294967296 (4096 MiB). Lower the retention to 5 min." in report


def test_cluster_report_has_the_retention_of_a_member_that_knows_the_write_rate():
    busy, restarted = filled(1024, 10, share=0.3), scrape(1024, 0, share=0.31)
    members = [MemberReport(each, miniet.diagnose(each)) for each in (busy, restarted)]
    report = " ".join(text.write(cluster_page(members)).split())
    assert "--auto-compaction-retention=5m" in report
    assert "does not fit the quota" in report


def test_time_to_fill_the_quota_is_stated_once():
    assert page(filled(2048, 10)).count("has room for") == 1


def cluster_report(*members):
    """Each member is a tuple of its uptime and its retention."""
    reports = []
    for name, (uptime_s, retention) in zip("abc", members, strict=True):
        sizes = {"db": 11, "keys": 1, "puts": 100, "put_bytes": 10 * MIB}
        evidence = recorded(scraped(**sizes, peers=2, uptime_s=uptime_s))
        evidence = configured(evidence, {"auto-compaction-retention": retention})
        evidence = replace(evidence, identity=Identity(name=name))
        reports.append(MemberReport(evidence, miniet.diagnose(evidence)))
    return " ".join(text.write(cluster_page(reports)).split())


def test_cluster_report_keeps_the_note_of_a_member_with_another_retention():
    report = cluster_report((8, "5m"), (8, "5m"), (8, "168"))
    assert re.search(r"169.0 h .* does not fit the quota.* \[c\]", report)


@pytest.mark.parametrize(
    ("mode", "retention", "uptime_s", "advice"),
    [
        ("periodic", "168", 1200, "lower auto-compaction-retention to 5m."),
        ("periodic", "72h", 10**5, "lower auto-compaction-retention to 1h."),
        ("periodic", "10m", 10**5, "retention, but keep at least 5 min."),
        ("periodic", "2m", 2000, "keeps 2 min of history. If that is too much"),
        ("periodic", "$(KEEP)", 10**5, "If a shorter retention is set, keep that."),
        ("periodic", "0h", 10**5, "mode=periodic --auto-compaction-retention=1h"),
        ("revision", "2m", 2000, "mode=periodic --auto-compaction-retention=2m"),
        ("revision", "10s", 10, "mode=periodic --auto-compaction-retention=10s"),
        (
            "revision",
            "1000",
            450,
            "fewer revisions, but keep 5 min. If that is too much",
        ),
        ("revision", "1000", 330, "does not fit the quota. In that case, write less"),
        ("revision", "3h", 1200, "mode=periodic --auto-compaction-retention=5m"),
        ("revision", "3h", 10**5, "mode=periodic --auto-compaction-retention=3h"),
    ],
)
def test_present_retention_is_shortened_only_if_it_is_too_long(
    mode, retention, uptime_s, advice
):
    flags = {"auto-compaction-mode": mode, "auto-compaction-retention": retention}
    steps = first(recorded(scrape(64, uptime_s, flags=flags), count=400)).steps
    assert any(advice in f"{step.precondition} {step.text}" for step in steps)


@pytest.mark.parametrize("flags", [{}, {"auto-compaction-retention": "0"}])
def test_shorter_retention_is_kept_if_the_flags_are_unknown(flags):
    report = page(filled(64, 2000, flags=flags))
    assert ("If a shorter retention is set, keep that." in report) != bool(flags)


@pytest.mark.parametrize("uptime_s", [0, 10, 10**6])
@pytest.mark.parametrize(("share", "retention_s"), [(0.3, 3600), (0.9, 300), (1, 300)])
def test_advice_without_a_peak_does_not_depend_on_the_mean_rate(
    uptime_s, share, retention_s
):
    evidence = scrape(1024, uptime_s, share=share)
    assert advised_s(first(evidence)) == retention_s
    report = page(evidence)
    assert not re.search("has room for|quota-backend-bytes", report)
    assert ("`miniet record`, for a period" in report) == (retention_s == 300)


@pytest.mark.parametrize("share", [0.3, 1])
@pytest.mark.parametrize(
    ("mode", "retention"), [("periodic", "2m"), ("revision", "2m")]
)
def test_retention_is_not_lengthened_without_a_peak(share, mode, retention):
    flags = {"auto-compaction-mode": mode, "auto-compaction-retention": retention}
    report = page(scrape(1024, 600, share=share, flags=flags))
    assert set(re.findall(r"retention(?:=| to )(\d\w*)", report)) <= {retention}


def test_idle_time_does_not_lower_the_advised_quota():
    busy, idle = filled(64, 60), recorded(scrape(64, 86_460), idle_s=86_400)
    assert advised_quotas(idle) == advised_quotas(busy) == {1024 * MIB}


@pytest.mark.parametrize(("uptime_s", "quota_mib"), [(60, 1024), (5000, 128)])
def test_raised_quota_covers_the_live_keys_and_the_peak(uptime_s, quota_mib):
    keys = replace(KeyTally().facts(), live_bytes=55 * MIB, history_bytes=9 * MIB)
    evidence = replace(mostly_live(uptime_s), keys=keys)
    assert advised_quotas(evidence) == {quota_mib * MIB}
    assert f"--quota-backend-bytes={quota_mib * MIB}" in first(evidence).command
    assert "has room for" not in page(evidence)


def test_retention_fits_the_present_quota_if_raising_it_is_conditional():
    report = page(mostly_live(60))
    assert report.count("does not fit the quota") == 1
    assert "has room for" not in report
    assert advised_quotas(mostly_live(60)) == {1024 * MIB}


def test_note_on_the_quota_names_a_retention_that_fits():
    flags = {"auto-compaction-retention": "1"}
    report = page(filled(2048, 20, share=0.01, flags=flags))
    assert "quota of 2048.0 MiB. Lower the retention to 10 min." in report


def test_import_of_new_keys_gets_no_note_on_history():
    evidence = scraped(keys=1000, puts=1000, put_bytes=99 * MIB, db=100, uptime_s=60)
    evidence = configured(recorded(evidence), {"auto-compaction-retention": "1"})
    assert "keeps history" not in page(evidence)


def test_members_with_similar_peaks_share_one_note():
    report = cluster_report((20, "1h"), (21, "1h"), (22, "1h"))
    assert report.count("does not fit the quota") == 1
    assert re.search(r"Lower the retention to 15 min\. [^[]", report)  # for all members


def test_quota_warning_remains_while_a_corrupt_alarm_withholds_the_fixes():
    [finding] = [f for f in miniet.diagnose(filled(128, 60)).findings if f.retention_s]
    corrupt = replace(finding, kind="corrupt")
    _, withheld = unless_corrupt([corrupt, finding])
    assert (withheld.warns_of_quota, withheld.retention_s) == (True, None)
