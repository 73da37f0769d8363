"""Pending work finishes under sustained load."""

import pytest

from tests.simulation.liveness.run import LivenessRun
from tests.simulation.run import run_seed

SEEDS = (0, 1, 2)
"""`python -m tests.simulation --liveness` draws new ones."""


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
def test_all_work_finishes_under_sustained_load(seed):
    outcome = run_seed(seed, LivenessRun)
    assert not outcome.bugs, str(outcome)
