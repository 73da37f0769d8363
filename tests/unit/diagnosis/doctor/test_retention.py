"""The advised retention fits the write rate and the quota."""

import re
from dataclasses import replace
from random import Random

import pytest

import miniet
from miniet.common.units import MIB, parse_seconds
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import Identity
from miniet.diagnosis.report import text
from miniet.diagnosis.report.cluster_page import MemberReport, cluster_page
from miniet.diagnosis.report.doctor_page import doctor_page
from tests.unit.diagnosis.doctor.members import (
    STARTED_S,
    configured,
    first,
    page,
    scraped,
)

ALARM = 'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"}'


def filled(quota_mib, uptime_s, *, share=1.0, flags=None):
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


def advised_s(finding):
    return parse_seconds(re.search(r"retention=(\w+)", finding.command)[1])


@pytest.mark.parametrize("seed", range(40))
def test_retention_fits_the_quota_or_a_step_says_that_none_does(seed):
    rng = Random(seed)
    quota_mib, share = rng.choice([128, 2048, 8192]), rng.choice([0.6, 0.9, 1])
    fill_s = round(10 ** rng.uniform(1, 5))
    findings = miniet.diagnose(filled(quota_mib, share * fill_s, share=share)).findings
    [finding] = [each for each in findings if "retention" in each.command]
    evidence, kept_s = " ".join(finding.evidence), 2 * advised_s(finding)
    if any("may not fit" in step.precondition for step in finding.steps):
        assert kept_s == 600
        assert fill_s < 1650
    else:
        assert 2 * kept_s < fill_s
        assert kept_s == 7200 or fill_s < 7 * kept_s  # not needlessly short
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
    assert not found or int(found[1]) > 2 * 600 * quota_mib * MIB / 60


@pytest.mark.parametrize(("fill_s", "is_warned"), [(10, True), (21, True), (28, False)])
def test_nospace_warning_uses_the_retention_that_the_user_has_chosen(fill_s, is_warned):
    report = page(filled(64, fill_s, flags={"auto-compaction-retention": "10s"}))
    assert ("retention of 10 s may not fit" in report) == is_warned
    assert ("has room for" in report) == is_warned
    assert re.search("write less,? or raise the quota", report)


@pytest.mark.parametrize("retention", ["", "1m", "168"])
def test_warning_is_a_paragraph_that_precedes_the_disarm_and_the_flags(retention):
    evidence = filled(64, 60, flags={"auto-compaction-retention": retention})
    report = text.write(doctor_page(evidence.capture, miniet.diagnose(evidence)))
    paragraphs = [" ".join(each.split()) for each in report.split("\n\n")]
    [place] = [n for n, each in enumerate(paragraphs) if "even a retention" in each]
    assert re.fullmatch(r"History outlasts .* lowers the mean\.", paragraphs[place])
    assert paragraphs[place + 1] == "Then list the alarms:"
    assert "retention=" not in " ".join(paragraphs[:place])


@pytest.mark.parametrize("revision", [801, 2801], ids=["added", "restarted"])
@pytest.mark.parametrize(("txn_count", "retention_s"), [(0, 3600), (800, 300)])
def test_writes_that_a_follower_catches_up_on_are_not_taken_for_its_rate(
    revision, txn_count, retention_s
):
    evidence = scraped(
        **{"db": 120, "keys": 3, "puts": 800, "revision": revision, "txns": txn_count},
        put_bytes=80 * MIB,
        peers=2,
        uptime_s=5,
        series={"etcd_server_quota_backend_bytes": 128 * MIB},
    )
    assert advised_s(first(evidence)) == retention_s


def young_member(name, **series):
    """Return a member of a new cluster, whose 800 puts took 80 MiB in 5 s."""
    evidence = scraped(
        **{"db": 120, "keys": 3, "puts": 800, "txns": series.pop("txns", 0)},
        put_bytes=80 * MIB,
        peers=2,
        uptime_s=5,
        series={"etcd_server_quota_backend_bytes": 128 * MIB, **series},
    )
    return replace(evidence, identity=Identity(name=name))


def test_leader_of_a_new_cluster_knows_the_rate_without_serving_the_writes():
    assert advised_s(first(young_member("a", etcd_server_is_leader=1))) == 300


def test_member_that_serves_txns_of_many_puts_knows_the_rate():
    applied = {'etcd_server_apply_duration_seconds_count{op="Txn"}': 80}
    assert advised_s(first(young_member("a", txns=80, **applied))) == 300


def test_follower_that_may_be_catching_up_states_no_time_and_points_to_the_cluster():
    report = page(young_member("b"))
    assert "may not fit the quota of 128.0 MiB. etcd keeps" in report
    assert "lower the retention, down to 5 min; then write less or raise" in report
    assert "`miniet doctor --cluster` for a retention that fits" in report


def test_cluster_report_omits_forecasts_for_a_retention_that_it_does_not_advise():
    both = young_member("a", etcd_server_is_leader=1), young_member("b")
    members = [MemberReport(each, miniet.diagnose(each)) for each in both]
    report = " ".join(text.write(cluster_page(members)).split())
    assert "--auto-compaction-retention=5m" in report
    assert "60 min" not in report
    assert "--cluster" not in report


def mostly_live(uptime_s):
    """Return a member with 55 MiB of live keys and 9 MiB of history, at its quota."""
    series = {"etcd_server_quota_backend_bytes": 64 * MIB, ALARM: 1}
    sizes = {"db": 64, "keys": 550, "puts": 640, "put_bytes": 62 * MIB}
    return scraped(**sizes, uptime_s=uptime_s, series=series)


@pytest.mark.parametrize(("uptime_s", "is_enough"), [(5, False), (1000, True)])
def test_step_says_if_the_raised_quota_is_too_small_for_the_rate(uptime_s, is_enough):
    keys = replace(KeyTally().facts(), live_bytes=55 * MIB, history_bytes=9 * MIB)
    report = page(replace(mostly_live(uptime_s), keys=keys))
    assert ("may not fit the raised quota" in report) != is_enough
    assert ("not on the write rate" in report) != is_enough
    assert re.findall(r"quota-backend-bytes\D+(\d+)", report) == [str(128 * MIB)]
    assert "has room for" not in report


def test_retention_fits_the_present_quota_if_raising_it_is_conditional():
    report = page(mostly_live(5))
    assert report.count("may not fit the quota") == 1
    assert report.count("not on the write rate") == 1
    assert "has room for" not in report
    assert advised_s(first(mostly_live(10**6))) == 3600


def test_brief_report_shows_a_low_ranked_finding_that_warns_of_the_quota():
    evidence = filled(1024, 300, share=0.3)
    diagnosis = miniet.diagnose(evidence)
    [history] = diagnosis.findings
    others = [replace(history, kind="keys", evidence=["Many keys."], steps=[])] * 3
    diagnosis = replace(diagnosis, findings=[*others, history])
    report = text.write(doctor_page(evidence.capture, diagnosis, is_brief=True))
    assert "--auto-compaction-retention=5m" in report


def test_time_left_excludes_the_history_that_is_already_stored():
    report = page(filled(2048, 900, share=0.9))
    assert "has room for 18 min of history, with 107 s left." in report


def test_note_advises_a_shorter_retention_even_if_five_minutes_may_not_fit():
    flags = {"auto-compaction-retention": "168"}
    report = page(filled(2048, 13, share=0.01, flags=flags))
    assert "compact sooner: a retention of 5 min may still be too long." in report


@pytest.mark.parametrize(("key_count", "retention_s"), [(801, 3600), (3, 300)])
def test_puts_after_a_restart_shorten_the_retention_only_if_they_are_rewrites(
    key_count, retention_s
):
    evidence = scraped(
        db=120,
        keys=key_count,
        puts=800,
        put_bytes=80 * MIB,
        revision=2801,
        uptime_s=10,
        series={"etcd_server_quota_backend_bytes": 128 * MIB},
    )
    assert advised_s(first(evidence)) == retention_s


def test_cluster_report_has_the_retention_of_a_member_that_knows_the_write_rate():
    busy, restarted = filled(1024, 10, share=0.3), filled(1024, 0, share=0.31)
    members = [MemberReport(each, miniet.diagnose(each)) for each in (busy, restarted)]
    report = " ".join(text.write(cluster_page(members)).split())
    assert "--auto-compaction-retention=5m" in report
    assert "may not fit the quota" in report


def test_time_to_fill_the_quota_is_stated_once():
    assert page(filled(2048, 10)).count("has room for") == 1


def at(evidence, uptime_s):
    """Set the time of the scrape, which a live endpoint or a recording has."""
    sample = replace(evidence.metrics[-1], time_s=STARTED_S + uptime_s)
    return replace(evidence, metrics=(sample,))


@pytest.mark.parametrize(
    ("gogc", "scraped_s", "period"),
    [
        ("100", 77, "77 s"),
        ("off", 600, "10 min"),
        # Go collects every two minutes, so the clocks of the two hosts differ.
        ("100", 7200, "2 min"),
        ("100", -7200, "4 s"),
    ],
)
def test_write_rate_includes_the_idle_time_since_the_last_collection(
    gogc, scraped_s, period
):
    evidence = at(filled(1024, 4, share=0.3, flags={"GOGC": gogc}), scraped_s)
    assert f"(measured over {period})" in page(evidence)


def imported(rewrite_bytes, **values):
    """Return a member that got 100 keys of 1 MiB, and then 1,000 rewrites."""
    written = 1000 * rewrite_bytes
    history = written // 10 if "dropped" in values else written
    evidence = scraped(
        **{"keys": 105, "puts": 1105, "put_bytes": 100 * MIB + written, **values},
        db=101 + 1.1 * history / MIB,
        uptime_s=60,
        series={"etcd_server_quota_backend_bytes": 1024 * MIB},
    )
    keys = replace(KeyTally().facts(), live_bytes=100 * MIB, history_bytes=history)
    return configured(replace(evidence, keys=keys), {"auto-compaction-retention": "1"})


@pytest.mark.parametrize(
    "values", [{}, {"compacted": 1006, "dropped": 900}], ids=["new", "compacted"]
)
@pytest.mark.parametrize(("rewrite_bytes", "fills"), [(20, False), (30_000, True)])
def test_import_of_large_values_does_not_count_as_history(rewrite_bytes, fills, values):
    found = re.search(r"room for (\d+) min", page(imported(rewrite_bytes, **values)))
    assert bool(found) == fills
    assert not found or 20 < int(found[1]) < 35


@pytest.mark.parametrize(("put_mib", "is_forecast"), [(38, False), (90, True)])
def test_forecast_after_a_restart_needs_more_bytes_than_can_be_live(
    put_mib, is_forecast
):
    """The stored history has only the heartbeats that followed the compaction."""
    evidence = scraped(
        **{"db": 42, "keys": 400, "puts": 980, "revision": 1381, "compacted": 781},
        put_bytes=put_mib * MIB,
        compactions=1,
        uptime_s=10,
        series={"etcd_server_quota_backend_bytes": 256 * MIB},
    )
    keys = replace(KeyTally().facts(), live_bytes=40 * MIB, history_bytes=12_000)
    flags = {"auto-compaction-retention": "1"}
    report = page(configured(replace(evidence, keys=keys), flags))
    assert ("has room for" in report) == is_forecast
    assert ("may not fit the quota of 256.0 MiB" in report) != is_forecast
    assert "so write less or compact sooner" in report


def test_time_under_nospace_does_not_lower_the_write_rate_unnoticed():
    report = page(at(filled(64, 31), 106))
    assert "(measured over 31 s)" in report
    assert "far too little: time without writes lowers the mean" in report


def test_note_on_the_quota_names_a_retention_that_fits():
    assert "compact sooner: a retention of 5 min fits." in page(imported(30_000))


def cluster_report(*members):
    """Each member is a tuple of its uptime, its number of txns and its retention."""
    reports = []
    for name, (uptime_s, txns, retention) in zip("abc", members, strict=True):
        sizes = {"db": 11, "keys": 1, "puts": 100, "put_bytes": 10 * MIB}
        evidence = scraped(**sizes, txns=txns, peers=2, uptime_s=uptime_s)
        evidence = configured(evidence, {"auto-compaction-retention": retention})
        evidence = replace(evidence, identity=Identity(name=name))
        reports.append(MemberReport(evidence, miniet.diagnose(evidence)))
    return " ".join(text.write(cluster_page(reports)).split())


def test_cluster_report_has_one_forecast_from_a_member_that_knows_the_rate():
    report = cluster_report((8, 0, "1h"), (8, 100, "1h"), (20, 100, "1h"))
    assert report.count("If writes continue") == 1
    assert "a retention of 5 min fits." in report
    assert "--cluster" not in report
    assert "fits. [" not in report  # it holds for all members


def test_cluster_report_keeps_the_note_of_a_member_with_another_retention():
    report = cluster_report((8, 100, "5m"), (8, 100, "5m"), (8, 0, "168"))
    assert re.search(r"may not fit the quota.* 169.0 h .* \[c\]", report)


def test_retention_is_an_hour_if_the_write_rate_is_unknown():
    finding = first(filled(64, 0))
    assert advised_s(finding) == 3600
    assert "which must fit the quota" in finding.steps[-1].precondition


@pytest.mark.parametrize(
    ("mode", "retention", "uptime_s", "advice"),
    [
        ("periodic", "168", 2000, "lower auto-compaction-retention to 5m."),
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
            400,
            "fewer revisions, but keep 5 min. If that is too much",
        ),
        ("revision", "1000", 330, "may not fit the quota. In that case, write less"),
        ("revision", "3h", 2000, "mode=periodic --auto-compaction-retention=5m"),
        ("revision", "3h", 10**6, "mode=periodic --auto-compaction-retention=3h"),
    ],
)
def test_present_retention_is_shortened_only_if_it_is_too_long(
    mode, retention, uptime_s, advice
):
    flags = {"auto-compaction-mode": mode, "auto-compaction-retention": retention}
    steps = first(filled(64, uptime_s, flags=flags)).steps
    assert any(advice in f"{step.precondition} {step.text}" for step in steps)


@pytest.mark.parametrize("flags", [{}, {"auto-compaction-retention": "0"}])
def test_shorter_retention_is_kept_if_the_flags_are_unknown(flags):
    report = page(filled(64, 2000, flags=flags))
    assert ("If a shorter retention is set, keep that." in report) != bool(flags)
