"""The simulation finds mistakes that only a cluster shows."""

import pytest

from tests.simulation.cluster.planted import PLANTED
from tests.simulation.cluster.run import ClusterRun
from tests.simulation.run import run_seed

pytestmark = [pytest.mark.patching, pytest.mark.extended]
FOUND_BY = {
    "entries are committed without a quorum": 5,
    "vote is not persisted": 47,
    "vote goes to a member with an old log": 28,
    "votes of learners count": 31,
    "follower answers before its sync": 7,
    "leader reads without asking a quorum": 59,
    "follower reads before it has applied": 19,
    "new leader ends leases early": 18,
    "leader renews without asking a quorum": 60,
    "leader whose disk hangs keeps renewing": 4,
    "snapshot is applied before it is in the log": 24,
}
"""A seed that is known to find it, tried first; a changed plan may change that."""

SEEDS_MAX = 200


@pytest.mark.parametrize("mistake", PLANTED)
def test_cluster_simulation_detects_the_injected_bug(mistake: str) -> None:
    with PLANTED[mistake]():
        seeds = (FOUND_BY[mistake], *range(SEEDS_MAX))
        assert any(run_seed(seed, ClusterRun).bugs for seed in seeds)
