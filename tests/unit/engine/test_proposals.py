import pytest

from miniet.engine.errors import (
    RequestTimeoutError,
    RequestTooLargeError,
    StoppedError,
    TooManyRequestsError,
)
from miniet.engine.request_codec import encode
from miniet.engine.requests import PutRequest, RequestKind
from miniet.engine.results import PutResult
from miniet.engine.waiters import ignore
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.raft import Entry, HardState
from miniet.releases import APPLY_LAG_MAX
from tests.support.engine_rig import MEMBER, EngineRig, MemoryLog

PUT = rpc_pb2.PutRequest(key=b"k", value=b"v")


def failed_total(rig: EngineRig) -> int:
    return rig.engine.statistics().proposals_failed_total


def test_proposal_responds_when_its_entry_is_applied() -> None:
    rig = EngineRig().started()
    answers = rig.ask(RequestKind.PUT, PUT)
    assert rig.engine.statistics().proposals_pending == 1
    rig.run()
    assert answers == [PutResult(2)]
    assert rig.engine.statistics().proposals_pending == 0


def test_proposals_made_together_are_batched_into_one_ready() -> None:
    rig = EngineRig().started()
    for _ in range(5):
        rig.ask(RequestKind.PUT, PUT)
    ready = rig.engine.ready()
    assert ready is not None
    assert len(ready.entries) == 5


def test_already_decoded_request_is_not_decoded_again() -> None:
    rig = EngineRig().started()
    body = PUT.SerializeToString()
    rig.engine.propose(RequestKind.PUT, body, ignore, PutRequest(b"as decoded"))
    rig.run()
    assert rig.engine.store.index.entry(b"as decoded") is not None


def test_cached_request_is_not_used_if_another_entry_takes_its_log_index() -> None:
    rig = EngineRig().started()
    proposals = rig.engine._proposals
    index = rig.engine.applied_index + 1
    body = PUT.SerializeToString()
    rig.engine.propose(RequestKind.PUT, body, ignore, PutRequest(b"as decoded"))
    rig.engine.ready()  # raft has it at that index now
    entry = Entry(1, index, data=b"".join(encode(RequestKind.PUT, 7, body)))
    assert proposals.decode(entry) == (7, PutRequest(b"k", b"v"), None)


def test_proposals_wait_for_a_leader() -> None:
    rig = EngineRig()
    asked = rig.ask(RequestKind.PUT, PUT)
    rig.run()
    assert not asked
    rig.started()
    assert asked == [PutResult(2)]


def test_request_that_times_out_without_a_leader_is_never_proposed() -> None:
    rig = EngineRig(request_timeout_s=7.0)
    asked = rig.ask(RequestKind.PUT, PUT)
    rig.clock.advance(7.0)
    rig.engine.tick()
    assert [type(answer) for answer in asked] == [RequestTimeoutError]
    assert failed_total(rig) == 1
    assert rig.started().engine.store.current_revision == 1


def test_entry_at_the_size_limit_is_accepted_and_larger_is_rejected() -> None:
    rig = EngineRig(max_request_bytes=1000).started()
    overhead = len(b"".join(encode(RequestKind.PUT, 1 << 62, b"")))

    def put_of(entry_bytes: int) -> rpc_pb2.PutRequest:
        put = rpc_pb2.PutRequest(key=b"k", value=bytes(900))
        spare = entry_bytes - overhead - 1 - put.ByteSize()
        return rpc_pb2.PutRequest(key=b"k", value=bytes(900 + spare))

    assert rig.propose(RequestKind.PUT, put_of(1000)) == PutResult(2)
    answer = rig.propose(RequestKind.PUT, put_of(1001))
    assert isinstance(answer, RequestTooLargeError)
    assert str(answer) == "the request has 1001 bytes; the limit is 1000"
    assert rig.engine.store.current_revision == 2


def test_max_request_bytes_does_not_apply_to_internal_requests() -> None:
    rig = EngineRig(max_request_bytes=1).started()
    assert isinstance(rig.put(b"k"), RequestTooLargeError)
    assert rig.engine.membership.cluster_version


def test_a_request_times_out_and_may_still_be_applied() -> None:
    rig = EngineRig(request_timeout_s=7.0).started()
    answers = rig.ask(RequestKind.PUT, PUT)
    rig.clock.advance(6.9)
    rig.engine.tick()
    assert answers == []
    rig.clock.advance(0.1)
    rig.engine.tick()
    rig.run()
    assert [type(answer) for answer in answers] == [RequestTimeoutError]
    assert rig.engine.store.current_revision == 2
    assert failed_total(rig) == 1


@pytest.mark.parametrize(
    ("behind", "errors"),
    [(APPLY_LAG_MAX, []), (APPLY_LAG_MAX + 1, [TooManyRequestsError])],
)
def test_requests_are_rejected_when_the_apply_backlog_is_too_large(
    behind: int, errors: list[type[RequestError]]
) -> None:
    # As after a crash: all of the log is committed, nothing of it is applied yet.
    log = MemoryLog()
    log.entries = [Entry(1, index) for index in range(1, behind + 1)]
    log.hard_state = HardState(1, MEMBER.member_id, behind)
    rig = EngineRig(log)
    answers = rig.ask(RequestKind.PUT, PUT)
    rig.engine.ready()
    assert [type(answer) for answer in answers] == errors


def test_stopped_member_rejects_new_proposals() -> None:
    rig = EngineRig().started()
    rig.engine.stop()
    [answer] = rig.ask(RequestKind.PUT, PUT)
    assert isinstance(answer, StoppedError)
    assert not rig.turn()


def test_stop_fails_proposals_not_yet_passed_to_raft() -> None:
    rig = EngineRig().started()
    answers = rig.ask(RequestKind.PUT, PUT)
    rig.engine.stop()
    assert [type(answer) for answer in answers] == [StoppedError]
    assert not rig.turn()
