"""The liveness mode finds work that starves."""

import pytest

from tests.simulation.liveness.planted import PLANTED
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.run import run_seed

pytestmark = pytest.mark.patching
LATE = " did not finish within 10 s"
FOUND_BY = {
    "compaction starts only when the turns pause": (0, f"a compaction{LATE}"),
    "snapshot install waits for a backup": (1, f"the catch-up of a member{LATE}"),
    "writes wait for streams without a limit": (0, f"a bystander's puts{LATE}"),
    "writes are as fast as the catch up": (
        15,
        "writes were nearly as fast as the catch-up",
    ),
}
"""A seed that finds it, and what the run reports."""


@pytest.mark.extended
@pytest.mark.parametrize("mistake", PLANTED)
def test_liveness_mode_detects_the_injected_bug(mistake):
    seed, bug = FOUND_BY[mistake]
    with PLANTED[mistake]():
        bugs = run_seed(seed, LivenessRun).bugs
    assert bugs == [bug]
