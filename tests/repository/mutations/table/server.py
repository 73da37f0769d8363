"""server: a leader's handover, and a follower's preload."""

from functools import partial

from tests.repository.mutations.mutation import Mutation

_member = partial(
    Mutation,
    file="miniet/server/member/cluster_member.py",
    tests=("tests/unit/server/member/test_hand_over.py",),
)

MUTATIONS = (
    _member(
        name="server/handover-without-quorum",
        breaks="a stopping leader waits for a successor that cannot be elected",
        old="if not self._engine.quorum_checks.has_quorum_since(math.inf):",
        new="if False:",
    ),
    _member(
        name="server/handover-too-long",
        breaks="a stopping leader waits a request timeout for hanging followers",
        old="engine.config.election_timeout_s",
        new="engine.config.request_timeout_s",
    ),
    _member(
        name="server/snapshot-not-preloaded",
        breaks="a follower does not preload the database of its leader",
        old="self.spawn(in_thread(partial(preload, self._backend.path)))",
        new="pass",
        tests=("tests/unit/server/member/test_cluster_member.py",),
    ),
)
