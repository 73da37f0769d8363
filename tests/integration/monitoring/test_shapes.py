"""The doctor tells spikes, leaks and sawtooths apart, and dates OOM kills."""

from dataclasses import replace
from itertools import pairwise

import pytest

import miniet
from miniet.common.units import MIB, size, utc
from miniet.diagnosis.doctor import period, trends
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.merge import merge
from miniet.diagnosis.evidence.model import History, LogDigest, LogEvent, RequestGroup
from miniet.diagnosis.pages.doctor_page import verdict
from miniet.memory.parts import Part
from miniet.probe.metrics import STARTED
from tests.support.member_series import (
    HOUR,
    START_S,
    WATCHER_BYTES,
    Load,
    list_burst,
    simulate,
)
from tests.unit.diagnosis.doctor.members import on_host

STEP, AT, END = 60, 7 * HOUR, 12 * HOUR


@pytest.fixture(autouse=True)
def few_points(monkeypatch):
    monkeypatch.setattr(period, "POINTS", 12)


def diagnose(load, end=END, *, keep=bool, limit=0, log=None, down_s=None, host=False):
    more = {series.LIMIT: limit * MIB}
    samples = [
        replace(each, series={k: n for k, n in each.series.items() if keep(k)} | more)
        for each in simulate(end, STEP, load)
    ]
    history = History(gaps=series.gaps_in(samples), down_s=down_s)
    part = series.series_part("test", samples, history)
    evidence = merge([replace(part, log=log)])
    return miniet.diagnose(on_host(evidence) if host else evidence)


def kinds(diagnosis):
    return [finding.kind for finding in diagnosis.findings]


def times(diagnosis, kind):
    return [e.time_s - START_S for e in diagnosis.timeline.events if e.kind == kind]


@pytest.mark.parametrize("minutes", range(0, 90, 15))
def test_sawtooth_memory_pattern_produces_no_finding_even_across_a_restart(minutes):
    at_s = AT + 60 * minutes
    found = diagnose(lambda now: Load(restarts=now == at_s), END + 60 * minutes)
    assert kinds(found) == []
    assert "sawtooth" in found.timeline.summary
    assert times(found, "restart") == [at_s - STEP / 2]
    assert times(found, "compaction")
    assert not found.timeline.forecasts


def test_large_raft_log_sawtooth_is_reported_even_when_memory_is_at_its_lowest():
    incident = lambda _: Load(value_bytes=20_000), 5 * 5000 + 300
    found = diagnose(*incident)
    assert kinds(found) == ["raft-log"]
    assert "cycles" in found.findings[0].title
    assert not found.limits
    worst = diagnose(*incident, host=True).limits[0]
    assert worst.limit_bytes > 3500 * MIB > 3 * found.ledger.total_bytes


def test_doctor_finds_a_spikes_time_and_cause_and_advises_a_limit_above_it():
    found = diagnose(list_burst(AT, STEP, restarts=False))
    assert kinds(found) == ["large-ranges"]
    assert times(found, "spike") == [AT]
    ledgers = {p.time_s - START_S: p.ledger for p in found.timeline.points}
    assert ledgers[AT].size(Part.RANGES) == pytest.approx(600 * MIB, rel=0.2)
    assert all(each.total_bytes == each.resident_bytes for each in ledgers.values())
    assert ledgers[END] == found.ledger
    worst = diagnose(list_burst(AT, STEP, restarts=False), host=True).limits[0]
    assert worst.limit_bytes >= ledgers[AT].resident_bytes


@pytest.mark.parametrize("dropped", ["", STARTED, "go_memstats_heap_idle_bytes"])
def test_restart_at_the_top_of_a_spike_is_a_likely_oom_kill(dropped):
    found = diagnose(list_burst(AT, STEP), keep=dropped.__ne__, limit=2048)
    assert kinds(found)[:2] == ["oom-kill", "large-ranges"]
    assert found.findings[0].confidence == "likely"
    assert f"was OOM-killed at {utc(START_S + AT)}" in found.findings[0].title


@pytest.mark.parametrize("limit", [0, 4500])
def test_oom_kill_is_rated_only_possible_if_rss_was_not_near_a_known_limit(limit):
    found = diagnose(list_burst(AT, STEP), limit=limit)
    first = found.findings[0]
    assert (first.kind, first.confidence) == ("oom-kill", "possible")
    assert verdict(None, found.findings) == (
        f"The member restarted at {utc(START_S + AT)}, while memory was rising because "
        "of large range requests."
    )
    [step] = first.steps
    assert "kernel log" in step.text


def test_pod_status_explains_the_last_restart():
    samples = list(simulate(END, STEP, list_burst(AT, STEP)))
    part = series.series_part("x", samples, History())
    killed = replace(part.configuration, was_oom_killed=True)
    found = miniet.diagnose(merge([replace(part, configuration=killed)]))
    assert kinds(found)[:2] == ["oom-kill", "large-ranges"]
    assert "was OOM-killed" in found.findings[0].title


def plateau(now):
    """Memory rises for three steps, rests for six, and then the member restarts."""
    steps = min(3, (now - AT) // STEP + 9) if now <= AT else 0
    return Load(
        value_bytes=10,
        watchers=300 + 600_000 * max(0, steps),
        restarts=now == AT + STEP,
    )


def test_doctor_does_not_report_rising_memory_if_it_levelled_off_before_a_restart():
    def load(now):
        hidden = 900 * MIB * (AT - 2 * STEP <= now <= AT)
        return Load(value_bytes=10, hidden_bytes=hidden, restarts=now == AT + STEP)

    first = diagnose(load).findings[0]
    assert "restarted at" in first.title
    assert "rising" not in first.title + first.price


def test_restart_while_memory_is_flat_is_not_reported_as_an_oom_kill():
    found = diagnose(plateau)
    assert "oom-kill" not in kinds(found)
    assert any("No cause is visible for 1 restart" in note for note in found.notes)


@pytest.mark.parametrize("kind", ["", "oom"])
def test_plateau_near_the_limit_is_not_reported_as_rising(kind):
    log = LogDigest(events=[LogEvent(kind=kind, time_s=START_S + AT + 5)])
    first = diagnose(plateau, limit=1900, log=log).findings[0]
    assert ("was OOM-killed" if kind else "near its memory limit") in first.title
    assert "rising" not in first.title + first.price


def test_logged_shutdown_explains_a_restart():
    log = LogDigest(events=[LogEvent(kind="stop", time_s=START_S + AT + 5)])
    assert not any("No cause" in note for note in diagnose(plateau, log=log).notes)


@pytest.mark.parametrize("limit", [0, 1500])
def test_member_silent_after_a_rise_is_reported_as_not_responding(limit):
    found = diagnose(list_burst(AT, STEP), AT, limit=limit, down_s=START_S + AT + STEP)
    assert kinds(found)[:2] == ["oom-kill", "large-ranges"]
    assert found.findings[0].title.startswith("The member stopped responding at")
    assert "has not responded since" in found.findings[0].evidence[-1]


def test_changed_member_id_is_reported_as_a_member_replacement():
    old, new = (list(simulate(AT + HOUR, STEP, plateau, number)) for number in (1, 2))
    samples = old[: AT // STEP + 1] + new[AT // STEP + 1 :]
    found = miniet.diagnose(merge([series.series_part("x", samples, History())]))
    assert any(note.startswith("Member 1 was replaced by 2") for note in found.notes)
    assert not any("No cause" in note for note in found.notes)


def test_no_oom_kill_is_reported_after_a_clean_shutdown_or_far_below_the_limit():
    log = LogDigest(events=[LogEvent(kind="stop", time_s=START_S + AT + 5)])
    assert kinds(diagnose(list_burst(AT, STEP), log=log)) == ["large-ranges"]
    assert kinds(diagnose(list_burst(AT, STEP), limit=16_000)) == ["large-ranges"]


def test_oom_kill_between_samples_is_found_from_the_logs():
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
def test_doctor_forecasts_a_leak_even_when_a_sawtooth_overlays_it(begin_s):
    found = diagnose(lambda now: Load(watchers=50 * max(1, now - begin_s)), limit=4096)
    assert kinds(found) == ["watchers"]
    [forecast] = found.timeline.forecasts
    rate = 50 * WATCHER_BYTES * 1.95
    assert forecast.bytes_per_s == pytest.approx(rate, rel=0.25)
    left_s = begin_s + 3900 * MIB / rate - END
    assert forecast.reached_s - START_S - END == pytest.approx(left_s, rel=0.3)


def test_leak_that_no_metric_explains_is_not_blamed_on_normal_traffic():
    found = diagnose(lambda now: Load(hidden_bytes=10_000 * now))
    sure = [f.kind for f in found.findings if f.confidence != "possible"]
    assert sure[0] == "growth"
    assert not {"raft-log", "large-ranges"} & set(sure)


def test_raft_log_is_blamed_when_large_writes_follow_hours_of_small_ones():
    def load(now):
        return Load(value_bytes=50_000 if now > END - 600 else 1200)

    found = diagnose(load)
    assert kinds(found)[0] == "raft-log"
    assert found.ledger.size(Part.RAFT_LOG) > 500 * MIB
    worst = diagnose(load, host=True).limits[0]
    assert worst.limit_bytes > 105_000 * 50_000  # a full log of such writes


def test_database_growth_gets_a_quota_forecast_and_is_not_a_leak():
    found = diagnose(lambda now: Load(database_bytes=80 * MIB + 10_000 * now))
    assert kinds(found) == ["quota-forecast"]
    [forecast] = found.timeline.forecasts
    assert forecast.reached_s - START_S == pytest.approx(1968 * MIB / 10_000)


def test_scrape_gap_is_not_a_restart_but_an_ongoing_outage_is_reported():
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


def test_growth_is_not_extrapolated_across_a_gap_between_two_metric_sources():
    samples = list(
        simulate(AT + 2 * HOUR, STEP, lambda s: Load(watchers=50 * min(s, AT)))
    )
    sources = samples[: AT // STEP + 1], samples[-2:]
    found = miniet.diagnose(
        merge([series.series_part("x", s, History()) for s in sources])
    )
    assert (times(found, "gap"), found.timeline.forecasts) == ([AT], [])
    assert kinds(found)[0] == "watchers"


def exported(samples, step_s, late_s, dropped=""):
    """Return samples as `query_range` does: each step has an earlier scrape."""
    return [
        replace(
            each,
            series={k: n for k, n in each.series.items() if k != dropped},
            time_s=each.time_s + late_s,
        )
        for each in samples[:: step_s // STEP]
    ]


def test_falling_counter_of_the_same_process_is_not_a_restart():
    first, second = simulate(STEP, STEP)
    assert not series.has_restarted(second, replace(first, time_s=second.time_s + 1))


def test_restart_within_a_second_of_startup_is_detected_from_reset_counters():
    first, second = simulate(STEP, STEP)
    values = {**first.series, STARTED: first.series[STARTED] + 1}
    assert series.has_restarted(second, replace(second, series=values))


@pytest.mark.parametrize("step_s", [STEP, 3 * STEP])
@pytest.mark.parametrize("export_first", [True, False])
def test_merging_a_recording_with_a_lagging_prometheus_export_adds_no_false_restart(
    step_s, export_first
):
    samples = list(simulate(HOUR, STEP, lambda now: Load(restarts=now == 31 * STEP)))
    sources = [samples, exported(samples, step_s, 1.5 * STEP)]
    evidence = merge(
        [
            series.series_part("x", each, History())
            for each in sources[:: -1 if export_first else 1]
        ]
    )
    found = miniet.diagnose(evidence)
    assert (len(times(found, "restart")), times(found, "oom-kill")) == (1, [])
    puts = [each.series["etcd_mvcc_put_total"] for each in evidence.metrics]
    assert sum(b < a for a, b in pairwise(puts)) == 1


def test_merged_counters_never_decrease_even_if_a_lagging_export_lacks_start_times():
    samples = list(simulate(HOUR, STEP))[5:]
    joined = series.join([samples, exported(samples, STEP, 1.5 * STEP, STARTED)])
    puts = [each.series["etcd_mvcc_put_total"] for each in joined]
    assert puts == sorted(puts)


def spike_then_leak(now):
    """Warm up, list for ten minutes, then leak watches below that peak."""
    return Load(
        value_bytes=10,
        hidden_bytes=min(now, 4 * STEP) * 30 * MIB // (4 * STEP),
        listed_bytes=400 * MIB * (10 * STEP <= now < 20 * STEP),
        watchers=max(300, 200 * (now - 25 * STEP)) if now <= 45 * STEP else 300,
        restarts=now == 46 * STEP,
    )


@pytest.mark.parametrize("step_s", [STEP, 2 * STEP, 5 * STEP])
def test_restart_at_less_memory_than_an_earlier_peak_is_not_reported_as_an_oom_kill(
    step_s,
):
    samples = exported(list(simulate(50 * STEP, STEP, spike_then_leak)), step_s, 0)
    found = miniet.diagnose(merge([series.series_part("x", samples, History())]))
    assert kinds(found)[:2] == ["large-ranges", "watchers"]
    assert len(times(found, "spike")) == (1 if step_s < 5 * STEP else 2)


def test_confirmed_oom_kill_does_not_hide_an_earlier_spike():
    def load(now):
        spike = 900 * MIB * (now == AT)
        return Load(watchers=50 * now + 1, listed_bytes=spike, restarts=now == END)

    log = LogDigest(events=[LogEvent(kind="oom", time_s=START_S + END - 40)])
    found = diagnose(load, log=log)
    assert "open watches" in found.findings[0].title
    assert "large-ranges" in kinds(found)


def test_doctor_forecasts_a_leak_even_if_an_earlier_spike_was_higher():
    found = diagnose(spike_then_leak, 45 * STEP, limit=2048)
    leak = found.findings[kinds(found).index("watchers")]
    assert leak.title.startswith("Memory grows by")
    assert len(times(found, "spike")) == 1
    assert found.timeline.forecasts[0].reached_s > START_S + 45 * STEP


def test_leak_that_has_stopped_is_neither_reported_as_a_spike_nor_extrapolated():
    def load(now):
        return Load(value_bytes=10, watchers=300 + 500 * max(0, min(now - HOUR, 1200)))

    found = diagnose(load, 2 * HOUR)
    assert found.findings[0].title.startswith("Memory grew by")
    assert (times(found, "spike"), found.timeline.forecasts) == ([], [])


def test_reported_start_time_of_a_spike_excludes_the_servers_warm_up():
    found = diagnose(spike_then_leak, 12 * STEP)
    text = " ".join(found.findings[0].evidence)
    assert text.startswith(f"From {utc(START_S + 9 * STEP)},")
    assert text.count("Range call") == 1
    listing = [p for p in found.timeline.points if p.ledger.size(Part.RANGES)]
    assert listing[0].time_s >= START_S + 10 * STEP


@pytest.mark.parametrize(
    ("mib", "onset"),
    [
        ([20, 40, 48, 50, 50, 52, 52, 100, 230, 390], 6),
        ([20, 52, 280], 1),
        ([50, 50, 50, 80, 110, 140, 170, 200], 2),
        ([50, 50, 50, 60, 90, 130, 210, 370, 690], 3),
        ([20, 50, 390, 280, 90, 100, 130, 160], 4),
    ],
)
def test_memory_rise_is_dated_from_the_last_sample_before_it(mib, onset):
    sizes = [each * MIB for each in mib]
    assert trends.onset_of(range(len(mib)), sizes, len(mib) - 1) == onset


@pytest.mark.parametrize("onset", range(5, 60, 6))
def test_growth_start_time_is_the_point_where_memory_begins_to_rise(onset):
    sizes = [(50 + 10 * max(0, n - onset)) * MIB for n in range(100)]
    assert trends.growth_of(range(100), sizes).start == pytest.approx(onset, abs=2)


@pytest.mark.parametrize("is_full", [False, True])
def test_doctor_forecasts_no_further_growth_once_the_database_is_full(is_full):
    def load(now):
        stored = (2048 if is_full else 1900) * MIB - (HOUR - now) * 400_000
        return Load(value_bytes=20_000, database_bytes=stored)

    found = diagnose(load, HOUR, limit=4096)
    text = " ".join(sentence for each in found.findings for sentence in each.evidence)
    assert kinds(found)[0] == "quota" or not is_full
    assert len(found.timeline.forecasts) == (0 if is_full else 2)
    assert ("growth has stopped" in text) == is_full
    for subject in ("memory reaches the limit of", "the backend reaches its quota of"):
        assert (f"At this rate, {subject}" in text) != is_full


def test_spike_finding_reports_the_highest_rss_sampled_during_the_spike():
    samples = list(simulate(END, STEP, list_burst(AT, STEP, restarts=False)))
    peak = samples[AT // STEP].series
    highest = peak[series.RESIDENT] + 20 * MIB
    values = {**peak, series.RESIDENT: highest}
    values["go_memstats_heap_inuse_bytes"] -= MIB
    samples.insert(
        AT // STEP + 1, replace(samples[0], series=values, time_s=START_S + AT + 1)
    )
    found = miniet.diagnose(merge([series.series_part("x", samples, History())]))
    assert size(highest) in found.findings[0].title


@pytest.mark.parametrize(
    ("backend_mib", "limit", "is_killed", "found"),
    [
        (500, 0, False, []),
        (500, 8192, False, []),
        (500, 1300, False, ["defragmentation"]),
        (500, 0, True, ["defragmentation"]),
        (20, 0, False, ["spike"]),  # too small a backend to explain the rise
    ],
)
def test_defragmentation_is_a_finding_only_if_it_risked_an_oom_kill(
    backend_mib, limit, is_killed, found
):
    def load(now):
        return Load(
            database_bytes=backend_mib * MIB,
            hidden_bytes=600 * MIB * (now == AT),
            defragments=now == AT,
            restarts=is_killed and now == AT + STEP,
        )

    causes = {"defragmentation", "spike"}
    assert [k for k in kinds(diagnose(load, limit=limit)) if k in causes] == found
