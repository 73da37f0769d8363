"""Whole servers with faults: what clients saw must be what one etcd could answer."""

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.simulation.faults import KINDS
from tests.simulation.run import Outcome, replay_command, run_seed

SEEDS = (*range(29), 68)
"""Always the same: whoever breaks something here is told so, not the next one.
`python -m tests.simulation --seconds 600` draws new ones."""


@pytest.fixture(scope="module")
def outcomes() -> list[Outcome]:
    return [run_seed(seed) for seed in SEEDS]


@pytest.mark.extended
def test_client_histories_are_correct_under_faults(outcomes: list[Outcome]) -> None:
    assert [str(outcome) for outcome in outcomes if outcome.bugs] == []


def test_seeds_cover_every_kind_of_fault_and_shutdown(outcomes: list[Outcome]) -> None:
    faults, endings = Counter[str](), Counter[str]()
    for outcome in outcomes:
        faults += outcome.faults
        endings += outcome.endings
    lies = {"lost sync", "lost sync, refused", "lost sync, served"}
    assert set(faults) == {*KINDS, *lies}
    assert set(endings) == {"stop", "kill", "power loss", "failure"}
    assert sum(outcome.unanswered for outcome in outcomes) > 20
    assert sum(outcome.operations for outcome in outcomes) > 2000


@pytest.mark.extended
def test_run_is_deterministic_for_a_seed_across_processes(
    outcomes: list[Outcome],
) -> None:
    busiest = max(outcomes, key=lambda outcome: outcome.starts)
    assert run_seed(busiest.seed).trace == busiest.trace
    told = subprocess.run(
        [sys.executable, *replay_command(busiest.seed).split()[1:]],
        env=os.environ | {"PYTHONHASHSEED": "7"},
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        check=True,
    )
    *story, verdict = told.stdout.splitlines()
    assert story == busiest.trace
    assert verdict == f"seed {busiest.seed}: nothing found"


def test_different_seeds_produce_different_runs(outcomes: list[Outcome]) -> None:
    assert len({outcome.digest for outcome in outcomes}) == len(SEEDS)
