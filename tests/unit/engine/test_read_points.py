import pytest

from miniet.engine.errors import StoppedError
from miniet.engine.read_points import ReadPoints
from miniet.engine.requests import RequestKind
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.raft.messages import ReadState
from tests.support.engine_rig import EngineRig


def add(points: ReadPoints) -> list[RequestError | None]:
    answers: list[RequestError | None] = []
    points.add(answers.append)
    return answers


def test_waiting_readers_share_one_read_index_request() -> None:
    points = ReadPoints(7.0)
    assert not points.is_asking_due
    first, second = add(points), add(points)
    assert points.is_asking_due
    points.ask(b"1")
    assert not points.is_asking_due
    points.confirm(ReadState(5, b"1"))
    points.release(5)
    assert first == second == [None]


def test_reader_added_after_a_read_index_request_waits_for_the_next() -> None:
    points = ReadPoints(7.0)
    add(points)
    points.ask(b"1")
    late = add(points)
    assert points.is_asking_due
    points.confirm(ReadState(5, b"1"))
    points.release(9)
    assert late == []


def test_reader_waits_until_the_read_index_is_applied() -> None:
    points = ReadPoints(7.0)
    answers = add(points)
    points.ask(b"1")
    points.confirm(ReadState(5, b"1"))
    points.release(4)
    assert answers == []
    points.release(5)
    points.release(6)
    assert answers == [None]


def test_read_index_response_with_an_unknown_context_is_ignored() -> None:
    points = ReadPoints(7.0)
    answers = add(points)
    points.ask(b"1")
    points.confirm(ReadState(5, b"2"))
    points.release(5)
    assert answers == []


@pytest.mark.parametrize("stage", ["waiting", "asked", "confirmed"])
def test_stopping_fails_a_pending_read_however_far_it_has_progressed(
    stage: str,
) -> None:
    points = ReadPoints(7.0)
    answers = add(points)
    if stage != "waiting":
        points.ask(b"1")
    if stage == "confirmed":
        points.confirm(ReadState(5, b"1"))
    points.stop()
    points.stop()
    points.release(9)
    assert [type(answer) for answer in answers] == [StoppedError]


def test_a_read_sees_every_write_acknowledged_before_it() -> None:
    rig = EngineRig().started()
    seen: list[int] = []
    store = rig.engine.store
    for revision in range(2, 12):
        put = rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k"))
        while not put:
            rig.turn()
        rig.engine.read(lambda error: seen.append(store.current_revision))
        rig.run()
        assert seen[-1] == revision


def test_a_read_does_not_wait_for_a_write_that_is_not_acknowledged() -> None:
    rig = EngineRig().started()
    put = rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k"))
    read = rig.read()
    rig.turn()
    assert (put, read) == ([], [None])


def test_a_read_writes_nothing_to_the_log() -> None:
    rig = EngineRig().started()
    applied_index = rig.engine.applied_index
    answers = rig.read()
    rig.run()
    assert answers == [None]
    assert rig.engine.applied_index == applied_index


def test_read_waits_until_a_leader_is_elected() -> None:
    rig = EngineRig()
    answers = rig.read()
    rig.run()
    assert answers == []
    rig.started()
    assert answers == [None]


def test_read_at_the_start_of_a_term_sees_earlier_acknowledged_writes() -> None:
    rig = EngineRig().started()
    rig.put(b"k")
    again = rig.restarted()
    again.engine.campaign_soon()
    while not again.engine.is_leader:
        again.turn()
    assert again.engine.store.current_revision == 1
    seen: list[int] = []
    again.engine.read(lambda error: seen.append(again.engine.store.current_revision))
    again.run()
    assert seen == [2]


def test_late_read_index_response_is_accepted_after_a_retry():
    points = ReadPoints(7.0)
    answers = add(points)
    points.ask(b"1")
    points.tick(0.0)
    points.tick(1.0)
    assert points.is_asking_due
    assert points.ask(b"2") == b"1"
    points.confirm(ReadState(5, b"1"))
    points.release(5)
    assert answers == [None]
