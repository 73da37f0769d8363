"""The members in a raft snapshot, as the tree of etcd's v2 store.

etcd 3.6 takes a snapshot every 101 entries, but members rarely change. Their JSON is
therefore cached, and only the index is encoded each time.

Source: etcd v3.4.9 etcdserver/api/membership, etcdserver/api/v2store.
"""

import json
from functools import lru_cache
from typing import Any, Final

from miniet.engine.membership import Member, Membership, go_json

_NO_TIME: Final = "0001-01-01T00:00:00Z"
# etcd's v2 store has a ring buffer for this many events, and writes it even if empty.
_HISTORY_EVENTS: Final = 1000
_AROUND: Final = go_json(
    {
        "WatcherHub": {
            "EventHistory": {
                "Queue": {
                    "Events": [None] * _HISTORY_EVENTS,
                    "Size": 0,
                    "Front": 0,
                    "Back": 0,
                    "Capacity": _HISTORY_EVENTS,
                },
                "StartIndex": 0,
                "LastIndex": 0,
                "DuplicateCount": 0,
            }
        },
        "Stats": {},
        "CurrentVersion": 2,
    }
)


def encode_members(membership: Membership, applied_index: int) -> bytes:
    """Encode the membership and the applied index as a raft snapshot's data."""
    members, removed = tuple(membership.members), tuple(sorted(membership.removed))
    root = _root(members, removed, membership.cluster_version)
    return f'{{"Root":{root},"CurrentIndex":{applied_index},{_AROUND[1:]}'.encode()


def member_in_snapshot(data: bytes, member_id: int) -> Member:
    """Read a member from the v2 tree in a raft snapshot, see `encode_members`.

    Raises:
        ValueError: `data` has no member with this id.
    """
    try:
        cluster = json.loads(data)["Root"]["Children"]["0"]["Children"]
        leaves = cluster["members"]["Children"][f"{member_id:x}"]["Children"]
        document: dict[str, Any] = {"id": member_id}
        for leaf in leaves.values():
            document |= json.loads(leaf["Value"])
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(
            f"member {member_id:x} is missing from the raft snapshot"
        ) from error
    return Member.from_json(json.dumps(document).encode())


@lru_cache(maxsize=1)
def _root(members: tuple[Member, ...], removed: tuple[int, ...], version: str) -> str:
    there = {f"{member.member_id:x}": _member(member) for member in members}
    gone = {f"{each:x}": _leaf(f"/0/removed_members/{each:x}", "") for each in removed}
    cluster = {
        "members": _directory("/0/members", there),
        "removed_members": _directory("/0/removed_members", gone),
    }
    if version:
        # Omit an empty version: etcd panics on a version node with an empty value.
        cluster["version"] = _leaf("/0/version", version)
    roots = {"0": _directory("/0", cluster), "1": _directory("/1", {})}
    return go_json(_directory("/", roots))


def _member(member: Member) -> dict[str, Any]:
    raft: dict[str, Any] = {"peerURLs": list(member.peer_urls)}
    if member.is_learner:
        raft["isLearner"] = True
    attributes = {"raftAttributes": go_json(raft)}
    if member.name:
        own = {"name": member.name, "clientURLs": list(member.client_urls)}
        attributes["attributes"] = go_json(own)
    path = f"/0/members/{member.member_id:x}"
    leaves = {name: _leaf(f"{path}/{name}", text) for name, text in attributes.items()}
    return _directory(path, leaves)


def _directory(path: str, children: dict[str, Any]) -> dict[str, Any]:
    return {
        "Path": path,
        "CreatedIndex": 0,
        "ModifiedIndex": 0,
        "ExpireTime": _NO_TIME,
        "Value": "",
        "Children": children,
    }


def _leaf(path: str, value: str) -> dict[str, Any]:
    return _directory(path, {}) | {"Value": value, "Children": None}
