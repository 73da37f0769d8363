"""Clusters with faults: what clients saw must be what one etcd could answer."""

from collections import Counter

import pytest

from tests.simulation.cluster.faults import CLUSTER_KINDS
from tests.simulation.cluster.run import ClusterRun
from tests.simulation.run import Outcome, run_seed

SEEDS = range(12)
"""`python -m tests.simulation --cluster --seconds 600` draws new ones."""


@pytest.fixture(scope="module")
def outcomes() -> list[Outcome]:
    return [run_seed(seed, ClusterRun) for seed in SEEDS]


@pytest.mark.extended
def test_client_histories_are_correct_under_cluster_faults(
    outcomes: list[Outcome],
) -> None:
    assert [str(outcome) for outcome in outcomes if outcome.bugs] == []


def test_seeds_cover_every_cluster_fault_kind(outcomes: list[Outcome]) -> None:
    faults = sum((outcome.faults for outcome in outcomes), Counter[str]())
    assert set(CLUSTER_KINDS) <= set(faults)
    assert sum(outcome.operations for outcome in outcomes) > 300


def test_cluster_run_is_deterministic_for_a_seed(outcomes: list[Outcome]) -> None:
    busiest = max(outcomes, key=lambda outcome: outcome.starts)
    assert run_seed(busiest.seed, ClusterRun).trace == busiest.trace
