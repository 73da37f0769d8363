"""Members side by side: the odd one is named, and shared findings appear once."""

from dataclasses import replace

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.doctor.finding import Finding, by_hand
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.timeline import Point, Timeline
from miniet.diagnosis.evidence.model import Evidence, Identity
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.diagnosis.pages.html_page import diagnosis_page
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.parts import Entry, Method, Part
from miniet.report import text
from tests.unit.diagnosis.doctor.members import on_host, scraped


def member(name, log_mib, snapshot_count="100"):
    size = log_mib * MIB
    flags = {"snapshot-count": snapshot_count, "GOGC": "100"}
    capture = Capture(
        label="", time_s=0, product="etcd 3.5.14", counts=Counts(), flags=flags
    )
    finding = Finding(
        kind="raft-log",
        title=f"Log of {log_mib}",
        evidence=[],
        steps=[by_hand("Fix it.")],
        price="",
        resident_bytes=size,
    )
    ledger = Ledger(
        entries=[Entry(Part.RAFT_LOG, size, Method.ESTIMATED, "")], resident_bytes=size
    )
    return MemberReport(
        Evidence(capture=capture, identity=Identity(name=name)),
        Diagnosis(findings=[finding], not_judged=[], ledger=ledger),
    )


def words(*members):
    return " ".join(text.write(cluster_page(members)).split())


def test_page_names_the_member_with_the_highest_rss_and_shows_settings_that_differ():
    page = words(member("b", 900, "100000"), member("a", 100), member("c", 110))
    assert "b uses 800.0 MiB more than a. Largest difference: raft log" in page
    assert "RSS 100.0 MiB 900.0 MiB 110.0 MiB" in page
    assert "snapshot-count 100 100000 100" in page
    assert "GOGC" not in page


def test_finding_on_several_members_is_shown_once_with_the_largest_values():
    page = words(member("a", 100), member("b", 110))
    assert "1. Log of 110" in page
    assert "Found on a, b." in page
    assert page.count("Fix it.") == 1
    assert "more than" not in page


def test_long_names_fit_the_page():
    members = [member(f"ip-10-0-{n}-17.eu-west-1.internal", 100) for n in range(5)]
    assert max(map(len, text.write(cluster_page(members)).splitlines())) <= 80


def diagnosed(name, live_mib, *, cluster_id=None, is_leader=False):
    evidence = on_host(scraped(live=live_mib))
    [sample] = evidence.metrics
    values = {**sample.series, "etcd_server_is_leader": is_leader}
    evidence = replace(
        evidence,
        identity=Identity(name=name, cluster_id=cluster_id),
        metrics=[replace(sample, series=values)],
    )
    return MemberReport(evidence, miniet.diagnose(evidence))


def test_headline_names_the_member_only_if_there_are_several():
    members = [member("a", 100), member("b", 110)]
    assert "On b: Log of 110." in words(*members)
    assert diagnosis_page(members).headline == "On b: Log of 110."
    assert diagnosis_page(members[1:]).headline == "Log of 110."


def test_busiest_member_of_each_cluster_sets_the_advised_memory_limit():
    page = words(
        diagnosed("a", 8, cluster_id=1),
        diagnosed("b", 100, cluster_id=1, is_leader=True),
        diagnosed("x", 900, cluster_id=2, is_leader=True),
        diagnosed("y", 8, cluster_id=2),
    )
    first, second = page.partition("Memory limit")[2].split("On x: ")
    assert "On b: " in first
    assert "Give a the same limit" in first
    assert "Give y the same limit" in second


def test_members_get_separate_memory_limits_if_there_are_two_leaders():
    page = words(diagnosed("a", 8, is_leader=True), diagnosed("b", 900, is_leader=True))
    assert "may belong to different clusters" in page
    assert page.count("container memory limit") == 2
    assert "more than a" not in page


def test_peak_before_a_restart_is_shown():
    now = diagnosed("a", 8)
    points = [
        Point(0, Ledger(resident_bytes=424 * MIB)),
        *now.diagnosis.timeline.points,
    ]
    diagnosis = replace(now.diagnosis, timeline=Timeline(points=points))
    page = words(replace(now, diagnosis=diagnosis), diagnosed("b", 8))
    assert "peak RSS since startup" in page
    assert "highest RSS sampled 424.0 MiB -" in page
