"""The incident benchmark's planner, truth checks and scoring."""

from collections import Counter
from dataclasses import replace
from unittest.mock import Mock

import pytest

import miniet
from benchmarks.incidents import advice, apiserver, generate
from benchmarks.incidents.causes import LOADS
from benchmarks.incidents.plan import (
    BLOCK,
    CAUSES,
    IN_CONTAINER,
    MIB,
    REPLICATION,
    STORED,
    plan_incident,
)
from benchmarks.incidents.restarts import SECOND_RESTART, Visits, side_effects
from benchmarks.incidents.score import (
    KINDS,
    NO_LIMIT,
    Claim,
    Followed,
    Outcome,
    Rate,
    Trial,
    confusion,
    is_near,
    rates,
    regressions,
)
from benchmarks.incidents.servers import ServerError
from benchmarks.incidents.truth import Reading, Truth, effect
from benchmarks.workloads.http2 import CallError
from miniet.diagnosis.doctor.finding import Confidence, by_hand
from tests.unit.diagnosis.doctor.members import scraped
from tests.unit.diagnosis.doctor.test_restarts import SHORT_LOG, written

HEALTHY = Truth({}, {})
TWO_CAUSES = Truth({"raft-log": 200, "watch-leak": 90}, {"hot-key-history": 50})


def causes(plan):
    return set(plan.causes)


def outcome(truth, *kinds, confidence="certain"):
    return Outcome(truth, [Claim(kind, confidence) for kind in kinds])


def in_bytes(sizes):
    return {name: mib * MIB for name, mib in sizes.items()}


def reading(**mib):
    return replace(Reading(*[10 * MIB] * 7), **in_bytes(mib))


@pytest.mark.parametrize("first", [0, 7 * BLOCK])
def test_generated_incidents_include_every_cause_and_one_in_five_is_healthy(first):
    plans = [plan_incident(seed) for seed in range(first, first + BLOCK)]
    counts = Counter(len(plan.causes) for plan in plans)
    assert (counts[0], set(counts)) == (BLOCK / 5, {0, 1, 2})
    assert set().union(*map(causes, plans)) == set(CAUSES) == set(LOADS) == set(KINDS)
    assert {plan.release for plan in plans} == {"3.4", "3.5", "3.6", "3.7"}
    assert {plan.members for plan in plans} == {1, 3}
    assert [plan.causes for plan in plans if plan.is_huge] == [[], []]


def test_generated_incidents_include_every_variant_of_every_cause():
    plans = map(plan_incident, range(3 * BLOCK))
    planted = {
        (p.cause, p.variant) for plan in plans if plan.causes for p in plan.planted
    }
    assert planted >= {(name, v) for name, c in CAUSES.items() for v in c.variants}


def test_incident_plan_is_repeatable_and_a_retry_keeps_the_cause():
    for seed in range(BLOCK):
        plan, redrawn = plan_incident(seed), plan_incident(seed, attempt=1)
        assert plan == plan_incident(seed)
        assert causes(plan) & causes(redrawn) or plan.causes == redrawn.causes == []


def test_injected_causes_are_compatible_with_the_planned_cluster_setup():
    for plan in map(plan_incident, range(500)):
        assert len(causes(plan) & set(STORED)) <= 1
        assert "v2-store" not in causes(plan) or "--enable-v2" in plan.flags
        assert "--enable-v2" not in plan.flags or plan.release in ("3.4", "3.5")
        assert causes(plan).isdisjoint(IN_CONTAINER) or plan.limit_bytes is not None
        assert causes(plan).isdisjoint(REPLICATION) or plan.members == 3
        assert plan.background == "application" or not plan.has_auth


@pytest.mark.parametrize(
    ("cause", "after", "mib"),
    [
        ("lease-leak", {"heap": 110, "raft_log": 40}, 70),
        ("raft-log", {"heap": 20, "raft_log": 300}, 20),
        ("fragmentation", {"backend": 210, "mapped": 105}, 100),
        ("hot-key-history", {"backend": 200, "backend_in_use": 200, "mapped": 0}, 0),
        ("large-ranges", {"peak": 410}, 400),
        ("snapshot-send", {"heap": 210, "raft_log": 30}, 180),
        ("garbage", {"heap": 40, "anonymous": 300}, 220),
    ],
)
def test_measured_effect_of_a_cause_includes_only_memory_attributable_to_it(
    cause, after, mib
):
    assert effect(cause, reading(), reading(**after), reading(**after)) == mib * MIB


@pytest.mark.parametrize(("collections", "mib"), [(12, 0), (41, 0), (102, 900)])
def test_gc_is_a_true_cause_only_if_it_runs_at_least_four_times_as_often_as_default(
    collections, mib
):
    after = replace(reading(allocated=100), collections=collections)
    assert effect("frequent-collections", reading(), after, after) == mib * MIB


@pytest.mark.parametrize(
    ("planted", "side_effects", "heap", "is_valid"),
    [
        ({}, {}, 20, True),
        ({}, {}, 100, False),
        ({}, {"raft-log": 40}, 50, False),
        ({"v2-store": 40}, {}, 50, False),
        ({"v2-store": 90, "watch-leak": 5}, {}, 100, False),
        ({"v2-store": 90}, {"raft-log": 40}, 140, True),
        ({"v2-store": 90}, {"raft-log": 95}, 190, False),
        ({"frequent-collections": 900}, {}, 20, True),
        ({"frequent-collections": 900}, {"raft-log": 40}, 60, False),
    ],
)
def test_incident_is_valid_only_if_measurements_confirm_its_injected_causes(
    planted, side_effects, heap, is_valid
):
    truth = Truth(in_bytes(planted), in_bytes(side_effects))
    assert (not truth.flaw(reading(heap=heap))) == is_valid


@pytest.mark.parametrize(
    ("result", "is_right", "is_wrong"),
    [
        (outcome(TWO_CAUSES, "watchers"), True, False),
        (outcome(TWO_CAUSES, "history", "raft-log"), False, False),
        (outcome(TWO_CAUSES, "unexplained", "raft-log"), False, False),
        (outcome(TWO_CAUSES, "raft-log", "leases"), True, True),
        (outcome(TWO_CAUSES, "leases", confidence="likely"), False, False),
        (outcome(TWO_CAUSES), False, False),
        (outcome(HEALTHY), True, False),
        (outcome(HEALTHY, "unexplained"), False, False),
        (outcome(HEALTHY, "raft-log"), False, True),
    ],
)
def test_scoring_recognizes_correct_diagnoses_and_confidently_wrong_ones(
    result, is_right, is_wrong
):
    assert (result.is_right, result.is_certain_and_wrong) == (is_right, is_wrong)


@pytest.mark.parametrize(
    ("history_mib", "states_residency", "is_wrong"),
    [(200, True, False), (200, False, True), (5, True, True)],
)
def test_blaming_on_disk_history_is_scored_wrong_unless_its_resident_size_is_given(
    history_mib, states_residency, is_wrong
):
    truth = Truth({"raft-log": 200 * MIB}, {}, history_mib * MIB)
    claims = [
        Claim("raft-log", "certain"),
        Claim("history", "certain", 0, states_residency),
    ]
    assert Outcome(truth, claims).is_certain_and_wrong == is_wrong


def test_missed_page_cache_problem_lowers_the_score_even_without_host_evidence():
    unseen = [outcome(Truth({"page-cache": 300}, {}))]
    host, scrape = rates("host", unseen), rates("scrape-and-log", unseen)
    assert not scrape["Planted cause first"].is_met
    assert scrape["Healthy when planted"].is_met
    assert not host["Healthy when planted"].is_met


def test_missing_apiserver_error_names_the_package_to_install(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(apiserver, "PREFIX", tmp_path)
    with pytest.raises(ServerError, match="conda-forge kubernetes-server"):
        apiserver.find_apiserver()


def test_benchmark_reports_success_rates_and_what_each_cause_was_diagnosed_as():
    outcomes = [
        *[outcome(TWO_CAUSES, "raft-log")] * 8,
        outcome(TWO_CAUSES, "watchers"),
        outcome(TWO_CAUSES),
        *[outcome(HEALTHY)] * 10,
    ]
    assert {name: str(rate) for name, rate in rates("host", outcomes).items()} == {
        "Planted cause first": "9/10 (90%), MISSES 95%",
        "Every planted cause named": "0/10 (0%)",
        "Wrong cause as certain": "0/20 (0%)",
        "Finding when healthy": "0/10 (0%)",
        "Healthy when planted": "1/10 (10%), MISSES 0%",
        "Unqualified all-clear": "1/10 (10%), MISSES 0%",
        "Wrong size as measured": "0/20 (0%)",
        "Report has a memory limit": "0/20 (0%)",
    }
    assert rates("files", outcomes)["Planted cause first"].is_met
    assert confusion(outcomes, "raft-log") == "raft-log 8, healthy 1"
    assert confusion(outcomes, "watch-leak") == "watchers 1"


@pytest.mark.parametrize(
    ("hits", "false_alarms", "count"), [(24, 0, 0), (20, 0, 0), (19, 0, 2), (24, 1, 2)]
)
def test_scores_below_target_are_regressions_only_if_below_the_recorded_scores(
    hits, false_alarms, count
):
    planted = Truth({"raft-log": 200}, {})
    outcomes = [outcome(planted, "raft-log")] * hits
    outcomes += [outcome(planted, "unexplained")] * (33 - hits)
    outcomes += [outcome(HEALTHY, "history")] * false_alarms
    score = rates("remote", outcomes)
    assert not score["Planted cause first"].is_met
    assert len(list(regressions("remote", outcomes))) == count


@pytest.mark.parametrize(("view", "count"), [("host", 0), ("files", 1), ("remote", 1)])
def test_memory_limit_from_another_host_is_a_regression(view, count):
    hit = outcome(Truth({"raft-log": 200}, {}), "raft-log")
    outcomes = [*[hit] * 32, replace(hit, has_limit=True)]
    assert len(list(regressions(view, outcomes))) == count


@pytest.mark.parametrize(
    ("cause", "kind", "count", "is_excused"),
    [
        (None, "large-ranges", 1, True),
        (None, "large-ranges", 2, False),
        ("slow-peer", "members-away", 1, True),
        ("snapshot-send", "members-away", 1, True),
        ("slow-peer", "leases", 1, False),
        ("raft-log", "members-away", 1, False),
    ],
)
def test_scoring_excuses_only_documented_wrong_findings_on_an_overloaded_host(
    cause, kind, count, is_excused
):
    hits = [outcome(Truth({"raft-log": 200}, {}), "raft-log")] * 32
    truth = Truth({cause: 200}, {}) if cause else HEALTHY
    idle = replace(outcome(truth, kind), is_qualified=True)
    busy = replace(idle, is_overloaded=True)
    assert any(regressions("host", hits + [idle] * count))
    assert any(regressions("host", hits + [busy] * count)) != is_excused


@pytest.mark.parametrize(
    ("error", "attempts"),
    [
        (TimeoutError("timed out"), generate.ATTEMPTS),
        (CallError("etcdserver: request timed out"), generate.ATTEMPTS),
        (CallError("etcdserver: permission denied"), 1),
    ],
)
def test_incident_generation_is_retried_only_after_a_timeout(
    error, attempts, tmp_path, monkeypatch
):
    monkeypatch.setattr(generate, "run_incident", run := Mock(side_effect=error))
    with pytest.raises(generate.RUN_ERRORS, match=str(error)):
        generate.generate(0, tmp_path)
    assert run.call_count == attempts


def test_advice_passes_only_if_it_frees_about_as_much_memory_as_it_promised():
    results = [Followed("", promised=90, freed=n) for n in (-90, 59, 60, 135, 136)]
    assert [each.freed for each in results if each.is_promise_kept] == [60, 135]
    assert not Followed("no finding").is_promise_kept


def test_advised_memory_limit_passes_only_if_etcd_survives_every_trial():
    passed, killed = Trial(MIB, True, ""), Trial(MIB, False, "OOM-killed in startup")
    assert Followed("", trials=[passed]).has_survived
    assert not Followed("", trials=[passed, killed]).has_survived
    assert not Followed("no limit").has_survived


def test_success_rate_is_compared_with_its_target_without_rounding():
    assert not Rate(949, 1000, at_least=95).is_met
    assert not Rate(21, 1000, at_most=2).is_met


@pytest.mark.parametrize(
    ("size", "truth", "expected"),
    [
        (11, 110, False),
        (125, 110, True),
        (127, 110, False),
        (9, 1, True),
        (10, 1, False),
    ],
)
def test_is_near_allows_a_relative_or_small_absolute_error(size, truth, expected):
    assert is_near(size << 20, truth << 20, truth << 20) == expected


def test_advised_memory_limit_above_three_times_the_peak_is_excessive():
    trials = [
        Trial(MIB, False, "", printed=[0, n * MIB], peak=100 * MIB) for n in (300, 301)
    ]
    assert [trial.is_excessive for trial in trials] == [False, True]


def diagnosis_of(**values):
    evidence = scraped(**values)
    return evidence, miniet.diagnose(evidence)


@pytest.mark.parametrize("moment", ["advised-restart", SECOND_RESTART])
def test_repeated_restart_advice_is_penalized_only_after_the_second_restart(moment):
    evidence = written(2500, 1000, before=7400, flags=SHORT_LOG, snapshots=9, freed=400)
    visits = Visits(Mock(), Mock(), {})
    visits.reports[moment] = miniet.diagnose(evidence)
    assert visits.asks_for_restart
    assert any(visits.new_problems((), has_worked=True)) == (moment == SECOND_RESTART)


@pytest.mark.parametrize("confidence", Confidence)
def test_simulated_operator_does_not_fix_a_client_if_the_finding_has_low_confidence(
    confidence, monkeypatch
):
    monkeypatch.setattr(advice, "fix_client", fix := Mock())
    _, report = diagnosis_of(live=150, granted=400_000)
    finding = replace(
        report.findings[0], confidence=confidence, steps=[by_hand("Do something.")]
    )
    incident = Mock(plan=Mock(planted=[Mock(cause="lease-leak")]))
    advice._Operator(incident).follow(finding)
    assert fix.called == (confidence is not Confidence.POSSIBLE)


def test_simulated_operator_removes_the_limit_before_steps_of_unknown_cost(monkeypatch):
    incident = Mock(plan=Mock(planted=[]))
    monkeypatch.setattr(advice, "remove_limit", incident.remove_limit)
    operator = advice._Operator(incident)
    operator.limits.append(500 * MIB)
    operator.follow(miniet.diagnose(written(5000, 100_000)).findings[0])
    calls = [name for name, *_ in incident.mock_calls]
    assert calls.index("remove_limit") < calls.index("restart")
    assert operator.limits == [500 * MIB, NO_LIMIT]


@pytest.mark.parametrize(
    ("seed", "kinds"),
    [
        (2001, set()),  # failed txns store nothing
        (2009, {"history"}),
        (2012, {"free-pages"}),
        (2031, set()),  # its free pages are the cause, which the fix must remove
    ],
)
def test_scoring_expects_only_the_side_effects_that_the_benchmark_itself_caused(
    seed, kinds
):
    incident = Mock(plan=plan_incident(seed))
    assert side_effects(incident) == kinds
