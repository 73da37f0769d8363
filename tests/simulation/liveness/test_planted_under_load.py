"""The liveness mode finds work that starves."""

import pytest

from tests.simulation.liveness.planted import PLANTED
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.run import run_seed

pytestmark = pytest.mark.patching
FOUND_BY = {
    "compaction starts only when the turns pause": (0, "a compaction"),
    "snapshot install waits for a backup": (1, "the catch-up of a member"),
}
"""A seed that finds it, and the work that starves."""


@pytest.mark.parametrize("mistake", PLANTED)
def test_liveness_mode_finds_that(mistake):
    seed, starved = FOUND_BY[mistake]
    with PLANTED[mistake]():
        bugs = run_seed(seed, LivenessRun).bugs
    assert bugs == [f"{starved} did not finish within 10 s"]
