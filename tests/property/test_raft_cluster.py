"""Raft's safety properties hold under random node and network faults."""

import pytest

from miniet.errors import InvariantError
from tests.support.raft_cluster import Cluster, Node

EVENTS = 3000


@pytest.mark.parametrize("founders", [3, 5])
@pytest.mark.parametrize("seed", range(8))
def test_raft_safety_holds_under_random_faults(seed: int, founders: int) -> None:
    Cluster(seed, founders).run(EVENTS)


class PromisesEarly(Node):
    """A buggy node that sends responses before it has persisted its state."""

    @property
    def sends_first(self) -> bool:
        return True


def test_responding_before_persisting_is_detected() -> None:
    def run_many() -> None:
        for seed in range(200):
            Cluster(seed, 3, PromisesEarly).run(EVENTS)

    with pytest.raises((AssertionError, InvariantError)):
        run_many()
