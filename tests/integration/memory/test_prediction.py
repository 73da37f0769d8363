"""The Go model against measured etcds: what `benchmarks/prediction.py` prints.

Constants were fitted on half of the runs; what is held here is the other half too.
"""

import statistics
from collections.abc import Callable, Iterator
from functools import cache

import pytest
from measured_runs import Judged
from prediction import (
    by_release,
    component_errors,
    is_inside,
    is_large,
    is_live_judged,
    judge_all,
    live_error,
    width,
)

from tests.repository.docs.examples import ROOT


@cache
def stages() -> tuple[Judged, ...]:
    return tuple(judge_all())


def fitted(stage: Judged) -> bool:
    return stage.run.is_fitted


def judged(stage: Judged) -> bool:
    return not stage.run.is_fitted


halves = pytest.mark.parametrize("half", [fitted, judged])
Half = Callable[[Judged], bool]


def live_errors(half: Half) -> list[float]:
    return [abs(live_error(s)) for s in stages() if half(s) and is_live_judged(s)]


def restarts_at_a_snapshot(stage):
    """Whether the stage follows a restart that coincides with a raft snapshot."""
    run = stage.run
    so_far = run.samples[: run.samples.index(stage.sample) + 1]
    load = run.parameters.get("keys"), run.parameters.get("snapshot_count")
    return load == (10_000, 5_000) and any(s.stage == "restarted" for s in so_far)


def errors_of_components(half: Half) -> Iterator[tuple[str, float]]:
    for stage in filter(half, stages()):
        yield from component_errors(stage).items()


@halves
def test_median_live_heap_error_is_within_10_percent(half: Half) -> None:
    errors = live_errors(half)
    assert len(errors) > 100
    assert statistics.median(errors) <= 0.10


@halves
def test_heap_prediction_is_over_25_percent_off_only_after_a_restart_at_a_snapshot(
    half,
):
    judged = filter(is_live_judged, filter(half, stages()))
    wrong = [stage for stage in judged if abs(live_error(stage)) > 0.25]
    assert len(wrong) == 4
    assert all(map(restarts_at_a_snapshot, wrong))


def test_manual_publishes_the_current_prediction_errors():
    page = (ROOT / "docs/performance.md").read_text("utf-8")
    held_out = list(filter(judged, stages()))
    errors = sorted(live_errors(judged))
    inside = statistics.mean(map(is_inside, held_out))
    assert f"median error of {statistics.median(errors):.1%}" in page
    assert f"{statistics.median(errors):.1%} median error | {errors[-1]:.0%} " in page
    assert f"otherwise up to {errors[-5]:.1%} | {len(errors)} held-out" in page
    assert f"{inside:.1%} within the printed range" in page


@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_predictions_are_accurate_on_held_out_data_for_each_etcd_release(
    release: str,
) -> None:
    of_release = [s for s in stages() if s.run.profile.release.line == release]
    live, inside = by_release(of_release)[release]
    assert live.count > 30
    assert live.median <= 0.05
    assert inside >= 0.95


@halves
def test_median_component_error_is_within_15_percent(half: Half) -> None:
    errors = [abs(error) for _, error in errors_of_components(half)]
    assert len(errors) > 300
    assert statistics.median(errors) <= 0.15


def test_median_error_of_each_component_is_within_its_bound() -> None:
    both: dict[str, list[float]] = {}
    for name, error in errors_of_components(lambda _: True):
        both.setdefault(name, []).append(abs(error))
    medians = {name: statistics.median(errors) for name, errors in both.items()}
    assert set(medians) == {
        "raft", "mvcc", "backend", "lease", "watch", "connections", "requests", "wal"
    }  # fmt: skip
    assert (
        medians.pop("backend") <= 0.20
    )  # its buffers depend on the pace of the writes
    assert max(medians.values()) <= 0.15


@halves
def test_rss_is_within_the_predicted_range_in_90_percent_of_measurements(
    half: Half,
) -> None:
    inside = [is_inside(stage) for stage in stages() if half(stage)]
    assert sum(inside) / len(inside) >= 0.90


def test_predicted_rss_range_is_narrow_enough_to_use() -> None:
    assert max(map(width, stages())) <= 2.5


def test_under_8_percent_of_large_measurements_are_excluded_as_unpredictable() -> None:
    """Where chance decides what a process held, no model can be judged."""
    large = [s for s in stages() if is_large(s)]
    left_out = sum(1 for stage in large if stage.unknown)
    assert left_out / len(large) < 0.08
