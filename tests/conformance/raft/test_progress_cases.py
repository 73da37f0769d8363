"""`Progress` and `Inflights` do what etcd's do, row by row."""

import pytest

from miniet.raft import RaftInvariantError
from miniet.raft.progress import Inflights, Progress, ProgressState
from tests.conformance.raft.loading import Case, CaseFile
from tests.conformance.raft.wording import progress_text

FILE = CaseFile("tracker.json")

STATES = {
    "StateProbe": ProgressState.PROBE,
    "StateReplicate": ProgressState.REPLICATE,
    "StateSnapshot": ProgressState.SNAPSHOT,
}


def _progress(spec: Case) -> Progress:
    window = spec.get("inflights", {"size": 256, "add": []})
    progress = Progress(spec.get("match", 0), spec.get("next", 0), _inflights(window))
    progress.state = STATES[spec.get("state", "StateProbe")]
    progress.pending_snapshot = spec.get("pending_snapshot", 0)
    progress.recent_active = spec.get("recent_active", False)
    progress.is_stalled = spec.get("msg_app_flow_paused", False)
    progress.is_learner = spec.get("is_learner", False)
    return progress


def _inflights(spec: Case) -> Inflights:
    inflights = Inflights(spec["size"])
    for index, size in spec.get("add", ()):
        inflights.add(index, size)
    return inflights


def _matches(progress: Progress, case: Case) -> None:
    assert progress.match == case["want_match"]
    assert progress.next == case.get("want_next", progress.next)
    state = case.get("want_state")
    assert state is None or progress.state == STATES[state]
    assert progress.pending_snapshot == case.get("want_pending_snapshot", 0)


@FILE.rows("TestProgressString")
def test_progress_str_matches_etcd(case: Case) -> None:
    assert progress_text(_progress(case["progress"])) == case["want"]


@FILE.rows("TestProgressIsPaused")
def test_is_paused_matches_etcd(case: Case) -> None:
    assert _progress(case).is_paused is case["want"]


RESUME = FILE.group("TestProgressResume")


def test_append_response_resumes_paused_replication_to_a_follower() -> None:
    _, (rejected, accepted) = RESUME
    progress = _progress(rejected["progress"])
    progress.maybe_decrease(*rejected["call"][1:])
    assert progress.is_stalled is rejected["want_msg_app_flow_paused"]
    progress.is_stalled = accepted["then_set"]["msg_app_flow_paused"]
    progress.maybe_update(*accepted["call"][1:])
    assert progress.is_stalled is accepted["want_msg_app_flow_paused"]


@FILE.rows("TestProgressBecomeProbe")
def test_become_probe_matches_etcd(case: Case) -> None:
    progress = _progress(case["progress"])
    progress.become_probe()
    _matches(progress, case)


@FILE.rows("TestProgressBecomeReplicate")
def test_become_replicate_matches_etcd(case: Case) -> None:
    progress = _progress(case["progress"])
    progress.become_replicate()
    _matches(progress, case)


@FILE.rows("TestProgressBecomeSnapshot")
def test_become_snapshot_matches_etcd(case: Case) -> None:
    progress = _progress(case["progress"])
    progress.become_snapshot(case["snapshot_index"])
    _matches(progress, case)


@FILE.rows("TestProgressUpdate")
def test_maybe_update_matches_etcd(case: Case) -> None:
    progress = _progress(case["progress"])
    assert progress.maybe_update(case["update"]) is case["want"]
    _matches(progress, case)


@FILE.rows("TestProgressMaybeDecr")
def test_maybe_decrease_matches_etcd(case: Case) -> None:
    progress = _progress(case["progress"])
    moved = progress.maybe_decrease(case["rejected"], case["match_hint"])
    assert moved is case["want"]
    _matches(progress, case)


ADDED = FILE.group("TestInflightsAdd")
FREED = FILE.group("TestInflightFreeTo")


@pytest.mark.parametrize(("setup", "cases"), [ADDED, FREED], ids=["add", "free"])
def test_inflights_tracks_sent_and_acknowledged_messages(
    setup: Case, cases: list[Case]
) -> None:
    inflights = _inflights(setup)
    for case in cases:
        for index, size in case.get("add", ()):
            inflights.add(index, size)
        if "free_le" in case:
            inflights.free_to(case["free_le"])
        assert len(inflights) == case["want_count"]
        assert inflights.payload_bytes == case.get("want_bytes", 0)
        if "want_window" in case:
            indexes = [index for index, _ in inflights._window]
            assert indexes == case["want_window"]


@FILE.rows("TestInflightsFull", lambda case: not case["max_bytes"])
def test_adding_to_full_inflights_raises(case: Case) -> None:
    inflights = Inflights(case["size"])

    def fill(begin: int, end: int) -> None:
        for index in range(begin, end):
            assert not inflights.is_full
            inflights.add(index, 100 + index)
        assert inflights.is_full

    fill(0, case["full_at"])
    inflights.free_to(case["free_le"])
    fill(case["full_at"], case["full_again_at"])
    with pytest.raises(RaftInvariantError, match="cannot add into a Full inflights"):
        inflights.add(100, 1024)


RESET = FILE.group("TestInflightsReset")


def test_clear_resets_the_inflights_count_and_bytes() -> None:
    inflights = _inflights(RESET[0])
    index = 0
    for _ in range(100):
        inflights.clear()
        for _ in range(5):
            assert not inflights.is_full
            index += 1
            inflights.add(index, 16)
        inflights.free_to(index - 2)
        assert not inflights.is_full
        assert len(inflights) == 2
    inflights.free_to(index)
    assert (len(inflights), inflights.payload_bytes) == (0, 0)


def test_only_cases_of_unsupported_modes_are_left_out() -> None:
    assert FILE.left_out() == {"TestInflightsFull": 4}
