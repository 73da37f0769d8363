import pytest

from miniet.common.schema import (
    CLUSTER_BUCKET,
    CLUSTER_VERSION_KEY,
    MEMBERS_BUCKET,
    MEMBERS_REMOVED_BUCKET,
)
from miniet.engine.membership import Member, Membership
from miniet.errors import DataError
from miniet.raft import ConfChange, ConfChangeType
from tests.support.engine_rig import CLUSTER_ID, MEMBER
from tests.support.memory_backend import MemoryBackend

FOUNDER = Member(MEMBER.member_id, MEMBER.peer_urls)


@pytest.fixture
def backend() -> MemoryBackend:
    return MemoryBackend()


@pytest.fixture
def membership(backend: MemoryBackend) -> Membership:
    return Membership(backend, CLUSTER_ID)


def addition(member: Member) -> ConfChange:
    return ConfChange(0, ConfChangeType.ADD_NODE, member.member_id, member.to_json())


def restored(backend: MemoryBackend) -> Membership:
    backend.commit()
    again = Membership(backend.crashed(), CLUSTER_ID)
    again.restore()
    return again


# ---- JSON, byte for byte


DOCUMENTS = {
    "started": (
        MEMBER,
        b'{"id":10276657743932975437,"peerURLs":["http://localhost:2380"],'
        b'"name":"default","clientURLs":["http://localhost:2379"]}',
    ),
    "not started": (
        FOUNDER,
        b'{"id":10276657743932975437,"peerURLs":["http://localhost:2380"]}',
    ),
    "learner": (
        Member(1, ("http://a:1", "http://b:1"), is_learner=True),
        b'{"id":1,"peerURLs":["http://a:1","http://b:1"],"isLearner":true}',
    ),
    "not ASCII": (
        Member(1, ("http://a:1",), "münchen"),
        '{"id":1,"peerURLs":["http://a:1"],"name":"münchen"}'.encode(),
    ),
    "escaped by Go": (
        Member(1, ("http://a:1",), 'a<b>&"\u2028'),
        rb'{"id":1,"peerURLs":["http://a:1"],"name":"a\u003cb\u003e\u0026\"\u2028"}',
    ),
}


@pytest.mark.parametrize("name", DOCUMENTS)
def test_a_member_is_written_as_etcd_writes_it(name: str) -> None:
    member, text = DOCUMENTS[name]
    assert member.to_json() == text
    assert Member.from_json(text) == member


def test_missing_and_null_fields_of_member_json_are_read_as_empty() -> None:
    text = b'{"id":1,"peerURLs":null,"unknown":3}'
    assert Member.from_json(text) == Member(1, ())


@pytest.mark.parametrize("text", [b"", b"[]", b"{}", b'{"id":"1"}', b"\xff", b"null"])
def test_invalid_member_json_raises_value_error(text: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        Member.from_json(text)


# ---- changes


def test_added_member_has_no_name_until_its_attributes_are_set(
    membership: Membership,
) -> None:
    membership.apply(addition(FOUNDER))
    assert membership.members == [FOUNDER]
    membership.set_attributes(MEMBER.member_id, MEMBER.name, list(MEMBER.client_urls))
    assert membership.members == [MEMBER]


def test_attributes_of_an_unknown_member_are_ignored(membership: Membership) -> None:
    membership.set_attributes(1, "name", ["http://a:1"])
    assert membership.members == []


def test_an_update_keeps_name_and_client_urls(membership: Membership) -> None:
    membership.save(MEMBER)
    context = Member(MEMBER.member_id, ("http://new:2380",)).to_json()
    membership.apply(
        ConfChange(0, ConfChangeType.UPDATE_NODE, MEMBER.member_id, context)
    )
    [member] = membership.members
    assert member.peer_urls == ("http://new:2380",)
    assert (member.name, member.client_urls) == (MEMBER.name, MEMBER.client_urls)


def test_id_of_a_removed_member_is_persisted(
    backend: MemoryBackend, membership: Membership
) -> None:
    membership.save(MEMBER)
    membership.apply(ConfChange(0, ConfChangeType.REMOVE_NODE, MEMBER.member_id))
    assert membership.members == []
    assert membership.removed == {MEMBER.member_id}
    again = restored(backend)
    assert again.members == []
    assert again.removed == {MEMBER.member_id}


def test_members_are_sorted_by_id(membership: Membership) -> None:
    for member_id in (300, 2, 10):
        membership.save(Member(member_id, ()))
    assert [member.member_id for member in membership.members] == [2, 10, 300]


# ---- the backend


def test_membership_buckets_use_the_etcd_format(
    backend: MemoryBackend, membership: Membership
) -> None:
    membership.save(MEMBER)
    membership.set_version("3.4.0")
    membership.apply(ConfChange(0, ConfChangeType.REMOVE_NODE, 0xABC))
    tx = backend.batch_tx
    assert tx.get(MEMBERS_BUCKET, b"8e9e05c52164694d") == MEMBER.to_json()
    assert tx.get(CLUSTER_BUCKET, CLUSTER_VERSION_KEY) == b"3.4.0"
    assert tx.get(MEMBERS_REMOVED_BUCKET, b"abc") == b"removed"


def test_restart_restores_members_and_cluster_version(
    backend: MemoryBackend, membership: Membership
) -> None:
    membership.save(MEMBER)
    membership.save(Member(1, ("http://a:1",), "ü", is_learner=True))
    membership.set_version("3.4.0")
    again = restored(backend)
    assert again.members == membership.members
    assert again.cluster_version == "3.4.0"


def test_an_empty_backend_has_no_members_and_no_version(
    backend: MemoryBackend,
) -> None:
    again = restored(backend)
    assert (again.members, again.cluster_version) == ([], "")


def test_corrupt_member_record_is_reported(backend: MemoryBackend) -> None:
    backend.batch_tx.put(MEMBERS_BUCKET, b"1", b"{")
    with pytest.raises(DataError, match="member b'1'"):
        Membership(backend, CLUSTER_ID).restore()
