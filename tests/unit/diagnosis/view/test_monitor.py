"""The history that `miniet view` keeps between readings."""

from dataclasses import replace

from miniet.common.units import MIB
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.timeline import EventKind
from miniet.diagnosis.doctor.what_if import present_scenario
from miniet.diagnosis.evidence.model import WalFacts
from miniet.diagnosis.view import history
from miniet.memory.health import Alarm, DataHash, Health, Member, RevisionSample
from tests.unit.diagnosis.doctor.members import on_host, scraped, with_default_flags
from tests.unit.diagnosis.view.watched import KEYS, Watched


def test_monitor_keeps_only_the_newest_readings(monkeypatch):
    monkeypatch.setattr(history, "POINTS_MAX", 3)
    watched = Watched(a=scraped())
    for rss in range(50, 55):
        (member,) = watched.read(a=scraped(rss=rss)).members
    points = member.diagnosis.timeline.points
    assert [point.ledger.resident_bytes / MIB for point in points] == [52, 53, 54]
    assert len(member.evidence.metrics) == 3


def test_timeline_records_a_gap_and_a_restart_for_a_member_outage():
    watched = Watched(a=scraped(), b=scraped())
    for _ in range(3):
        watched.read(a=scraped(), b=scraped())
    watched.read(b=scraped())
    assert "No response from a;" in watched.problem
    assert [age.reason for age in watched.read().ages] == ["connection refused"] * 2
    reading = watched.read(b=scraped(), a=scraped(puts=10))
    assert (watched.problem, [m.name for m in reading.members]) == ("", ["a", "b"])
    events = reading.members[0].diagnosis.timeline.events
    assert {event.kind for event in events} == {EventKind.GAP, EventKind.RESTART}


def test_monitor_keeps_the_last_key_scan_of_a_member_that_was_unreachable():
    watched = Watched(600, a=scraped(), b=scraped())
    watched.read(after_s=600, b=scraped())
    assert watched.scans == [1000, 1000, 1600]
    a, _ = watched.read(a=scraped(), b=scraped()).members
    assert a.evidence.keys == KEYS


def test_persistent_alarm_is_recorded_as_one_event():
    member = scraped()
    health = Health(
        member_id=1, has_leader=True, alarms=(Alarm(kind="NOSPACE", member_id=1),)
    )
    full = replace(member, capture=replace(member.capture, health=health))
    watched = Watched(a=member)
    for _ in range(3):
        events = watched.read(a=full).members[0].diagnosis.timeline.events
    assert [(e.kind, e.time_s) for e in events] == [(EventKind.ALARM, 1010)]


def test_hashes_of_a_key_scan_are_kept_until_a_members_revision_changes():
    def corrupt(revision, data_hash=None):
        sample = RevisionSample(
            member="a", revision=revision, first_index=9, last_index=9
        )
        own = Member(member_id=1, name="a", revisions=(sample,), data_hash=data_hash)
        alarms = (Alarm(kind="CORRUPT", member_id=1),)
        health = Health(member_id=1, has_leader=True, alarms=alarms, members=(own,))
        return replace(scraped(), capture=replace(scraped().capture, health=health))

    def shown(reading):
        return reading.members[0].evidence.capture.health.members[0].data_hash

    hashed = DataHash(value=7, revision=5)
    watched = Watched(60, a=corrupt(5, hashed))
    assert [shown(watched.read(60, a=corrupt(5))) for _ in range(3)] == [hashed] * 3
    assert watched.scans == [1000]
    assert shown(watched.read(a=corrupt(6))) is None
    watched.read(a=corrupt(6))
    assert len(watched.scans) == 2


def test_key_scans_are_throttled_and_outdated_scans_are_dropped():
    watched = Watched(60, a=scraped(db=2))
    assert watched.read(a=scraped(db=2)).members[0].evidence.keys is KEYS
    (member,) = watched.read(a=scraped(db=9)).members
    assert member.evidence.keys is None
    assert any("prefixes are hidden" in note for note in member.diagnosis.notes)
    for _ in range(11):
        watched.read(60, a=scraped(db=9))
    assert watched.scans == [1000, 1080, 1680]


def test_key_scan_is_repeated_when_the_store_is_recreated():
    watched = Watched(a=scraped(puts=1000))
    assert watched.read(a=scraped(puts=5)).members[0].evidence.keys is None
    assert watched.read(a=scraped(puts=5)).members[0].evidence.keys is KEYS
    assert watched.scans == [1000, 1020]


def test_monitor_shows_the_newest_sample_even_if_the_clock_was_set_back():
    watched = Watched(a=scraped(rss=50))
    watched.wall_offset_s = -3600
    (member,) = watched.read(a=scraped(rss=60)).members
    assert member.diagnosis.ledger.resident_bytes == 60 * MIB


def test_text_and_chart_show_the_same_rss_of_a_local_process():
    def local(scraped_mib, read_mib):
        member = scraped(rss=scraped_mib)
        process = replace(member.capture.process, resident_bytes=read_mib * MIB)
        return replace(member, capture=replace(member.capture, process=process))

    watched = Watched(a=local(40, 50))
    watched.read(a=local(386, 355))
    timeline = watched.read(a=local(60, 60)).members[0].diagnosis.timeline
    assert [p.ledger.resident_bytes / MIB for p in timeline.points] == [50, 355, 60]
    assert "between 50.0 MiB and 355.0 MiB" in timeline.summary


def test_advised_memory_limit_of_an_idle_member_is_unchanged_by_a_refresh():
    wal = WalFacts(
        first_index=1,
        entry_count=1000,
        size_bytes=50 * MIB,
        entry_bytes_max=MIB // 10,
        chunk_entry_count=100,
        chunk_bytes=[10 * MIB] * 5 + [0] * 5,
    )
    member = with_default_flags(scraped(live=60, put_bytes=50 * MIB))
    member = replace(on_host(member), wal=None)
    watched = Watched(a=replace(member, wal=wal))
    [before] = watched.monitor.latest.members[0].diagnosis.limits
    [after] = watched.read(a=member).members[0].diagnosis.limits
    assert after.limit_bytes == before.limit_bytes > 500 * MIB


def test_prediction_form_defaults_to_the_observed_write_rate():
    watched = Watched(a=scraped(uptime_s=5))
    for puts in (1000, 1020, 1040):
        evidence = watched.read(a=scraped(uptime_s=5, puts=puts)).members[0].evidence
    case = Case(evidence)
    assert present_scenario(case).writes_per_s == 40 / 30
