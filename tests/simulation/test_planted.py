"""The simulation finds mistakes that were put into the server on purpose."""

import pytest

from tests.simulation.planted import PLANTED
from tests.simulation.run import run_seed

pytestmark = [pytest.mark.patching, pytest.mark.extended]
FOUND_BY = {
    "answer before the sync": 1,
    "entries are written and not synced": 8,
    "last entry is not replayed": 5,
    "last entry is applied twice after a restart": 1,
    "consistent index is saved a commit late": 1,
    "lease keeps a key that left it": 0,
    "lease ends a second early": 5,
    "snapshot is taken without a commit": 31,
    "compaction takes what is still seen": 1,
    "watcher that resumes misses a revision": 22,
}
"""A seed that is known to find it, tried first; a changed plan may change that."""

SEEDS_MAX = 40


@pytest.mark.parametrize("mistake", PLANTED)
def test_simulation_detects_the_injected_bug(mistake: str) -> None:
    with PLANTED[mistake]():
        seeds = (FOUND_BY[mistake], *range(SEEDS_MAX))
        assert any(run_seed(seed).bugs for seed in seeds)
