"""`Progress` beyond etcd's own cases: every change of its state."""

from itertools import product

import pytest

from miniet.raft import RaftInvariantError
from miniet.raft.progress import (
    PROGRESS_TRANSITIONS,
    Inflights,
    Progress,
    ProgressState,
)
from tests.conformance.raft.wording import progress_text


def _progress(state: ProgressState) -> Progress:
    progress = Progress(3, 8, Inflights(4))
    progress.state = state
    progress.is_stalled = True
    progress.inflights.add(7, 10)
    return progress


@pytest.mark.parametrize(
    ("state", "following"), list(product(ProgressState, ProgressState))
)
def test_state_transitions_match_the_transition_table(
    state: ProgressState, following: ProgressState
) -> None:
    progress = _progress(state)

    def change() -> None:
        if following is ProgressState.PROBE:
            progress.become_probe()
        elif following is ProgressState.REPLICATE:
            progress.become_replicate()
        else:
            progress.become_snapshot(9)

    if (state, following) in PROGRESS_TRANSITIONS:
        change()
        assert progress.state is following
        assert len(progress.inflights) == 0
        assert not progress.is_stalled
    else:
        before = progress_text(progress)
        names = rf"\[{state.name} -> {following.name}\]".lower()
        with pytest.raises(RaftInvariantError, match=names):
            change()
        assert progress_text(progress) == before


def test_sending_entries_in_snapshot_state_raises_invariant_error() -> None:
    progress = _progress(ProgressState.PROBE)
    progress.become_snapshot(9)
    with pytest.raises(RaftInvariantError):
        progress.sent_entries(1, 1)
