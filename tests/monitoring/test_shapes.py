"""The doctor tells spikes, leaks and sawtooths apart, and dates OOM kills."""

from dataclasses import replace

import pytest

import miniet
from miniet.doctor import period
from miniet.doctor.parts import Part
from miniet.evidence import series
from miniet.evidence.merge import merge
from miniet.evidence.metrics import STARTED
from miniet.evidence.model import History, LogDigest, LogEvent, RequestGroup
from miniet.units import MIB, utc
from tests.support.member_series import (
    HOUR,
    START_S,
    WATCHER_BYTES,
    Load,
    list_burst,
    simulate,
)

STEP, AT, END = 60, 7 * HOUR, 12 * HOUR


@pytest.fixture(autouse=True)
def few_points(monkeypatch):
    monkeypatch.setattr(period, "POINTS", 12)


def diagnose(load, end=END, *, keep=bool, limit=0, log=None, down_s=None):
    more = {series.LIMIT: limit * MIB}
    samples = [
        replace(each, series={k: n for k, n in each.series.items() if keep(k)} | more)
        for each in simulate(end, STEP, load)
    ]
    history = History(gaps=series.gaps_in(samples), down_s=down_s)
    part = series.series_part("test", samples, history)
    return miniet.diagnose(merge([replace(part, log=log)]))


def kinds(diagnosis):
    return [finding.kind for finding in diagnosis.findings]


def times(diagnosis, kind):
    return [e.time_s - START_S for e in diagnosis.timeline.events if e.kind == kind]


@pytest.mark.parametrize("minutes", range(0, 90, 15))
def test_sawtooth_is_healthy_in_every_phase_and_across_a_restart(minutes):
    at_s = AT + 60 * minutes
    found = diagnose(lambda now: Load(restarts=now == at_s), END + 60 * minutes)
    assert kinds(found) == []
    assert "sawtooth" in found.timeline.summary
    assert times(found, "restart") == [at_s - STEP / 2]
    assert times(found, "compaction")
    assert not found.timeline.forecasts


def test_large_sawtooth_is_reported_at_its_low_point():
    found = diagnose(lambda _: Load(value_bytes=20_000), 5 * 5000 + 300)
    assert kinds(found) == ["raft-log"]
    assert "cycles" in found.findings[0].title
    assert found.limits[0].limit_bytes > 3500 * MIB > 3 * found.ledger.total_bytes


def test_spike_is_dated_attributed_and_covered_by_the_limit():
    found = diagnose(list_burst(AT, STEP, restarts=False))
    assert kinds(found) == ["large-ranges"]
    assert times(found, "spike") == [AT]
    ledgers = {p.time_s - START_S: p.ledger for p in found.timeline.points}
    assert ledgers[AT].size(Part.RANGES) == pytest.approx(600 * MIB, rel=0.2)
    assert all(each.total_bytes == each.resident_bytes for each in ledgers.values())
    assert ledgers[END] == found.ledger
    assert found.limits[0].limit_bytes >= ledgers[AT].resident_bytes


@pytest.mark.parametrize("dropped", ["", STARTED, "go_memstats_heap_idle_bytes"])
def test_restart_at_the_top_of_a_spike_is_a_likely_kill(dropped):
    found = diagnose(list_burst(AT, STEP), keep=dropped.__ne__)
    assert kinds(found)[:2] == ["oom-kill", "large-ranges"]
    assert found.findings[0].confidence == "likely"
    assert utc(START_S + AT) in found.findings[0].title


def test_clean_shutdown_or_distant_limit_rules_out_a_kill():
    log = LogDigest(events=[LogEvent(kind="stop", time_s=START_S + AT + 5)])
    assert kinds(diagnose(list_burst(AT, STEP), log=log)) == ["large-ranges"]
    assert kinds(diagnose(list_burst(AT, STEP), limit=16_000)) == ["large-ranges"]


def test_kill_between_samples_needs_the_logs():
    def load(now):
        return Load(restarts=now == AT)

    def lists(client, at_s):
        return RequestGroup(
            message="request stats", method="Range", client=client, prefix="/pods/",
            count=9, response_bytes_max=300 * MIB, first_s=at_s, last_s=at_s,
        )  # fmt: skip

    assert any("No cause is visible for 1 restart" in n for n in diagnose(load).notes)
    at_s = START_S + AT - 40
    log = LogDigest(
        requests=[lists("earlier-host", START_S), lists("guilty-host", at_s)],
        events=[LogEvent(kind="oom", time_s=at_s)],
        event_counts={"oom": 1},
    )
    kill, cause = diagnose(load, log=log).findings
    assert (kill.kind, kill.confidence) == ("oom-kill", "certain")
    assert utc(at_s) in kill.title
    assert "/pods/ by guilty-host" in str(cause.evidence)
    assert "earlier-host" not in str(cause.evidence)


@pytest.mark.parametrize("begin_s", [0, AT])
def test_leak_under_a_sawtooth_gets_a_forecast(begin_s):
    found = diagnose(lambda now: Load(watchers=50 * max(1, now - begin_s)), limit=4096)
    assert kinds(found) == ["watchers"]
    [forecast] = found.timeline.forecasts
    rate = 50 * WATCHER_BYTES * 1.95
    assert forecast.bytes_per_s == pytest.approx(rate, rel=0.25)
    left_s = begin_s + 3900 * MIB / rate - END
    assert forecast.reached_s - START_S - END == pytest.approx(left_s, rel=0.3)


def test_leak_without_a_metric_is_not_blamed_on_usual_traffic():
    found = diagnose(lambda now: Load(hidden_bytes=10_000 * now))
    sure = [f.kind for f in found.findings if f.confidence != "possible"]
    assert sure[0] == "growth"
    assert not {"raft-log", "large-ranges"} & set(sure)


def test_write_loop_is_found_after_hours_of_small_writes():
    found = diagnose(lambda now: Load(value_bytes=50_000 if now > END - 600 else 1200))
    assert kinds(found)[0] == "raft-log"
    assert found.ledger.size(Part.RAFT_LOG) > 500 * MIB


def test_database_growth_predicts_the_quota_and_is_no_leak():
    found = diagnose(lambda now: Load(database_bytes=80 * MIB + 10_000 * now))
    assert kinds(found) == ["quota-forecast"]
    [forecast] = found.timeline.forecasts
    assert forecast.reached_s - START_S == pytest.approx(1968 * MIB / 10_000)


def test_gap_is_no_restart_and_a_final_outage_is_a_finding():
    found = diagnose(
        lambda now: Load(is_scraped=not HOUR < now < AT), down_s=START_S + END + 60
    )
    assert (times(found, "gap"), times(found, "restart")) == ([HOUR, END], [])
    assert kinds(found) == ["no-response"]


def test_rss_alone_shows_a_spike_but_no_cause():
    keep = series.RESIDENT.__eq__
    found = diagnose(list_burst(AT, STEP, restarts=False), keep=keep)
    assert (kinds(found)[0], times(found, "spike")) == ("spike", [AT])
    assert any("lacks process_start_time_seconds" in note for note in found.notes)
    assert kinds(diagnose(lambda _: Load(), keep=keep)) == ["unexplained"]


def test_growth_is_not_extended_across_the_gap_to_a_later_source():
    samples = list(
        simulate(AT + 2 * HOUR, STEP, lambda s: Load(watchers=50 * min(s, AT)))
    )
    sources = samples[: AT // STEP + 1], samples[-2:]
    found = miniet.diagnose(
        merge([series.series_part("x", s, History()) for s in sources])
    )
    assert (times(found, "gap"), found.timeline.forecasts) == ([AT], [])
    assert kinds(found)[0] == "watchers"
