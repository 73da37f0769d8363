import json
from typing import Any

import pytest

from miniet.engine.membership import Member, Membership
from miniet.engine.v2_tree import encode_members, member_in_snapshot
from miniet.raft import ConfChange, ConfChangeType
from tests.support.engine_rig import CLUSTER_ID, MEMBER
from tests.support.memory_backend import MemoryBackend


@pytest.fixture
def membership() -> Membership:
    return Membership(MemoryBackend(), CLUSTER_ID)


def node(path: str, children: dict[str, Any]) -> dict[str, Any]:
    return {
        "Path": path,
        "CreatedIndex": 0,
        "ModifiedIndex": 0,
        "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": "",
        "Children": children,
    }


def leaf(path: str, value: str) -> dict[str, Any]:
    return node(path, {}) | {"Value": value, "Children": None}


def test_members_are_encoded_as_etcds_v2_store(membership: Membership) -> None:
    membership.save(MEMBER)
    membership.set_version("3.4.0")
    document = json.loads(encode_members(membership, 21))
    own = "/0/members/8e9e05c52164694d"
    raft_attributes = '{"peerURLs":["http://localhost:2380"]}'
    attributes = '{"name":"default","clientURLs":["http://localhost:2379"]}'
    member = {
        "raftAttributes": leaf(f"{own}/raftAttributes", raft_attributes),
        "attributes": leaf(f"{own}/attributes", attributes),
    }
    cluster = {
        "members": node("/0/members", {"8e9e05c52164694d": node(own, member)}),
        "removed_members": node("/0/removed_members", {}),
        "version": leaf("/0/version", "3.4.0"),
    }
    roots = {"0": node("/0", cluster), "1": node("/1", {})}
    assert document["Root"] == node("/", roots)
    assert (document["CurrentIndex"], document["CurrentVersion"]) == (21, 2)
    history = document["WatcherHub"]["EventHistory"]
    assert history["Queue"]["Events"] == [None] * 1000
    assert history["Queue"]["Capacity"] == 1000


def test_learner_flag_is_encoded_in_raft_attributes(membership: Membership) -> None:
    membership.save(Member(1, ("http://a:1",), is_learner=True))
    members = json.loads(encode_members(membership, 1))["Root"]["Children"]["0"]
    member = members["Children"]["members"]["Children"]["1"]
    assert member["Children"]["raftAttributes"]["Value"] == (
        '{"peerURLs":["http://a:1"],"isLearner":true}'
    )


def test_the_tree_of_one_member_is_about_seven_kilobytes(
    membership: Membership,
) -> None:
    membership.save(MEMBER)
    assert 6_000 < len(encode_members(membership, 21)) < 8_000


def test_a_member_is_read_from_a_raft_snapshot(membership: Membership) -> None:
    membership.save(MEMBER)
    data = encode_members(membership, 5)
    assert member_in_snapshot(data, MEMBER.member_id) == MEMBER
    for other in (data, b"{}", b"[]", b""):
        with pytest.raises(ValueError, match="member 7 is missing"):
            member_in_snapshot(other, 7)


def test_every_membership_change_alters_the_encoded_tree(
    membership: Membership,
) -> None:
    membership.save(MEMBER)
    seen = {encode_members(membership, 5)}
    membership.set_attributes(MEMBER.member_id, "other", ())
    seen.add(encode_members(membership, 5))
    membership.set_version("3.6.0")
    seen.add(encode_members(membership, 5))
    membership.apply(ConfChange(0, ConfChangeType.REMOVE_NODE, 0xABC))
    seen.add(encode_members(membership, 5))
    assert len(seen) == 4
