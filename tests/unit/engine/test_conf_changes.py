import pytest

from miniet.engine.conf_changes import (
    conf_change_error,
    refused_change,
    update_of_member,
)
from miniet.engine.errors import (
    MemberExistsError,
    MemberNotFoundError,
    PeerUrlExistsError,
)
from miniet.engine.membership import Member, Membership
from miniet.engine.results import DoneResult
from miniet.errors import RequestError
from miniet.raft import ConfChange, ConfChangeType
from tests.support.engine_rig import CLUSTER_ID, MEMBER, EngineRig
from tests.support.memory_backend import MemoryBackend

FIRST, SECOND = Member(1, ("http://a:1",)), Member(2, ("http://b:1",))


def membership_of(*members: Member) -> Membership:
    membership = Membership(MemoryBackend(), CLUSTER_ID)
    for member in members:
        membership.save(member)
    return membership


def addition(member: Member) -> ConfChange:
    return ConfChange(5, ConfChangeType.ADD_NODE, member.member_id, member.to_json())


def test_member_update_contains_only_the_id_and_peer_urls() -> None:
    assert update_of_member(5, 1, ("http://c:1",)) == ConfChange(
        5, ConfChangeType.UPDATE_NODE, 1, b'{"id":1,"peerURLs":["http://c:1"]}'
    )


@pytest.mark.parametrize(
    ("change", "error"),
    [
        pytest.param(addition(FIRST), MemberExistsError, id="add a member"),
        pytest.param(addition(Member(3, ())), MemberNotFoundError, id="add a removed"),
        pytest.param(
            update_of_member(5, 4, ("http://c:1",)), MemberNotFoundError, id="update"
        ),
        pytest.param(
            ConfChange(5, ConfChangeType.REMOVE_NODE, 4), MemberNotFoundError, id="gone"
        ),
        pytest.param(
            update_of_member(5, 1, ("http://c:1", "http://b:1")),
            PeerUrlExistsError,
            id="URL of another",
        ),
    ],
)
def test_invalid_conf_change_returns_an_error(
    change: ConfChange, error: type[RequestError]
) -> None:
    membership = membership_of(FIRST, SECOND)
    membership.apply(ConfChange(0, ConfChangeType.REMOVE_NODE, 3))
    assert isinstance(conf_change_error(change, membership, 1), error)


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(addition(Member(4, ())), id="add a new member"),
        pytest.param(update_of_member(5, 1, ("http://a:1",)), id="own URL again"),
        pytest.param(ConfChange(5, ConfChangeType.REMOVE_NODE, 2), id="remove"),
    ],
)
def test_valid_conf_change_returns_no_error(change: ConfChange) -> None:
    assert conf_change_error(change, membership_of(FIRST, SECOND), 1) is None


# ---- through the log


def change_in(rig: EngineRig, change: ConfChange) -> list[object]:
    answers: list[object] = []
    rig.engine.propose_conf_change(change, answers.append)
    rig.run()
    return answers


def test_member_update_responds_after_it_is_applied() -> None:
    rig = EngineRig().started()
    change = update_of_member(77, MEMBER.member_id, ("http://new:2380",))
    assert change_in(rig, change) == [DoneResult()]
    [member] = rig.engine.membership.members
    assert (member.peer_urls, member.name) == (("http://new:2380",), "default")
    assert rig.restarted().started().state() == rig.state()


def test_rejected_change_has_no_effect_and_does_not_block_later_changes() -> None:
    rig = EngineRig().started()
    before = rig.state()
    for change in (
        ConfChange(77, ConfChangeType.REMOVE_NODE, 4),
        update_of_member(78, 4, ("http://new:2380",)),
    ):
        [answer] = change_in(rig, change)
        assert isinstance(answer, MemberNotFoundError)
    assert rig.state() == before
    update = update_of_member(79, MEMBER.member_id, ("http://new:2380",))
    assert change_in(rig, update) == [DoneResult()]
    again = rig.restarted().started()
    assert again.state() == rig.state()
    assert again.engine.is_leader


@pytest.mark.parametrize(
    ("change", "is_told"),
    [
        pytest.param(addition(FIRST), True, id="member is there"),
        pytest.param(
            ConfChange(5, ConfChangeType.REMOVE_NODE, 4), True, id="member is gone"
        ),
        pytest.param(addition(Member(3, ())), False, id="member was removed"),
        pytest.param(
            update_of_member(5, 4, ("http://c:1",)), False, id="update of a stranger"
        ),
    ],
)
def test_raft_gets_a_no_op_for_a_rejected_change_unless_it_is_already_in_effect(
    change: ConfChange, is_told: bool
) -> None:
    told = refused_change(change, membership_of(FIRST, SECOND))
    assert told.node_id == (change.node_id if is_told else 0)
