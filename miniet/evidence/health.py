"""Asks a server for problems that may stop it: alarms, no leader, slow members."""

import re
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.memory.health import Alarm, Health, Member
from miniet.pb import rpc_pb2

MEMBER_TIMEOUT_S = 1.0
"""Longest wait for another member; all members are asked at the same time."""
_MEMBERS_ASKED_MAX = 16
_ALARM = re.compile(r"memberID:(\d+)\s+alarm:(\w+)")


def read_health(client: EtcdClient, status: Any) -> Health:
    """Read alarms and members; `status` is the server's own StatusResponse.

    Every other member is asked for its applied index, at its client URLs.
    """
    member_id = int(status.header.member_id)
    return Health(
        alarms=tuple(_alarms(client, status)),
        member_id=member_id,
        has_leader=status.leader != 0,
        members=_members(client, status, member_id),
    )


def _alarms(client: EtcdClient, status: Any) -> Iterator[Alarm]:
    """Yield the alarms in the Status. 3.3 has none there, so it gets an alarm request.

    An alarm request adds an entry to the raft log, and gets no answer without a leader.
    So it is sent only to 3.3, and only if there is a leader.
    """
    if status.raftAppliedIndex:
        for member, kind in _ALARM.findall(" ".join(status.errors)):
            yield Alarm(kind=kind, member_id=int(member))
    elif status.leader:
        request = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        answer = client.call("Maintenance/Alarm", request, rpc_pb2.AlarmResponse)
        for alarm in answer.alarms:
            kind = rpc_pb2.AlarmType.Name(alarm.alarm)
            yield Alarm(kind=kind, member_id=alarm.memberID)


def _members(client: EtcdClient, status: Any, member_id: int) -> Sequence[Member]:
    """List the members with their applied indexes; empty if the server refuses."""
    try:
        listed = client.members()
    except ClientError:
        return ()

    def applied_index(member: Any) -> int | None:
        if member_id == member.ID:
            return int(status.raftAppliedIndex) or None
        return _applied_index(client, member)

    with ThreadPoolExecutor(_MEMBERS_ASKED_MAX) as threads:
        indexes = threads.map(applied_index, listed)
        return tuple(
            Member(
                member_id=member.ID,
                name=member.name,
                endpoint=next(iter(member.clientURLs), ""),
                peer_urls=tuple(member.peerURLs),
                is_learner=member.isLearner,
                is_leader=status.leader == member.ID,
                applied_index=index,
            )
            for member, index in zip(listed, indexes, strict=True)
        )


def _applied_index(client: EtcdClient, member: Any) -> int | None:
    """Ask a member for its applied index; None if it does not answer."""
    for url in member.clientURLs:
        try:
            with client.sibling(url, timeout_s=MEMBER_TIMEOUT_S) as other:
                status = other.status()
        except ClientError:
            continue
        # A URL such as http://localhost:2379 leads to another server from here.
        if status.header.member_id == member.ID:
            return int(status.raftAppliedIndex) or None
    return None
