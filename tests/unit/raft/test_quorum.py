from itertools import product

import pytest

from miniet.raft.quorum import committed_index


@pytest.mark.parametrize("voters", [(1,), (1, 2), (1, 2, 3), (1, 2, 3, 4)])
def test_commit_needs_a_majority_of_the_voters(voters):
    for indexes in product(range(3), repeat=5):
        acknowledged = dict(enumerate(indexes, 1))
        expected = max(
            index
            for index in range(3)
            if 2 * sum(acknowledged[node] >= index for node in voters) > len(voters)
        )
        assert committed_index(voters, acknowledged) == expected
