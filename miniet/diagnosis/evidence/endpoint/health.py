"""Read a cluster's health from one member: alarms, leader and the other members."""

import re
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.diagnosis.evidence.endpoint.pages import Pages
from miniet.diagnosis.evidence.metrics import Metrics, MetricSample
from miniet.memory.health import Alarm, Backend, DataHash, Health, Member
from miniet.pb import rpc_pb2

MEMBER_TIMEOUT_S = 3.0
"""Timeout for another member's status. All members are queried concurrently."""
_LOGIN_TIMEOUT_S = 5.0
"""The same with a password, which costs the member a bcrypt hash and a raft entry."""
_HASH_TIMEOUT_S = 120.0
_MEMBERS_ASKED_MAX = 16
# The text omits an ID of 0, which etcd uses when it cannot identify the member.
_ALARM = re.compile(r"(?:memberID:(\d+)\s+)?alarm:(\w+)")


def read_health(
    client: EtcdClient, status: Any, metrics: MetricSample | None = None
) -> Health:
    """Read alarms and members. Under a CORRUPT alarm, also read each member's hash.

    Args:
        status: the server's own StatusResponse.
        metrics: the server's metrics; by default they are fetched when needed.
    Raises:
        ClientError: the server is a proxy, whose responses mix several processes.
    """
    alarms = tuple(_alarms(client, status))
    members = _members(client, status)
    if any(member.applied_index is None for member in members):
        active = _active_peers(metrics or _fetch_metrics(client), status)
        if active is not None:
            members = [
                replace(member, is_connected=bool(active.get(f"{member.member_id:x}")))
                for member in members
            ]
    return Health(
        alarms=alarms,
        member_id=int(status.header.member_id),
        has_leader=status.leader != 0,
        members=tuple(members),
    )


def is_refused_by_learner(error: ClientError) -> bool:
    """Return whether a learner refused a request, as it does every login."""
    return str(error).endswith("not supported for learner")


def parse_alarms(errors: Sequence[str]) -> Iterator[Alarm]:
    """Yield the alarms in the `errors` of a StatusResponse."""
    for member, kind in _ALARM.findall(" ".join(errors)):
        yield Alarm(kind=kind, member_id=int(member or 0))


def _alarms(client: EtcdClient, status: Any) -> Iterator[Alarm]:
    """Yield the alarms in the Status. 3.3 has none there, so it gets an alarm request.

    An alarm request adds an entry to the raft log, and times out without a leader.
    """
    if status.raftAppliedIndex:
        yield from parse_alarms(status.errors)
    elif status.leader:
        request = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        response = client.call("Maintenance/Alarm", request, rpc_pb2.AlarmResponse)
        for alarm in response.alarms:
            kind = rpc_pb2.AlarmType.Name(alarm.alarm)
            yield Alarm(kind=kind, member_id=alarm.memberID)


def _members(client: EtcdClient, status: Any) -> Sequence[Member]:
    """List the members and query each; empty if the server rejects the request."""
    try:
        listed = client.members()
    except ClientError:
        return ()
    if any(not entry.ID for entry in listed):  # a proxy lists itself, without an ID
        raise ClientError(
            f"{client.endpoint.address} is a gRPC proxy, not an etcd member; pass the "
            "client URL of a member behind it"
        )

    def examine(entry: Any) -> Member:
        member = Member(
            member_id=entry.ID,
            name=entry.name,
            endpoint=next(iter(entry.clientURLs), ""),
            peer_urls=tuple(entry.peerURLs),
            is_learner=entry.isLearner,
            is_leader=status.leader == entry.ID,
        )
        # The examined member's URLs are tried too: the user's may be a load balancer.
        for url in entry.clientURLs if len(listed) > 1 else ():
            if found := _query(client, url, member, status.header.cluster_id):
                return found
        is_examined = status.header.member_id == entry.ID
        return _with_state(member, client, status) if is_examined else member

    with ThreadPoolExecutor(_MEMBERS_ASKED_MAX) as threads:
        return tuple(threads.map(examine, listed))


def _query(
    client: EtcdClient, url: str, member: Member, cluster_id: int
) -> Member | None:
    """Return `member` with its state; None if it does not respond at `url`."""
    timeout_s = _LOGIN_TIMEOUT_S if client.credentials.user else MEMBER_TIMEOUT_S
    try:
        with client.sibling(url, timeout_s=timeout_s) as other:
            found = _identified(other, member, cluster_id)
    except ClientError:
        return None
    if found is None:
        return None
    # Printed commands send the user's credentials, and backups, over this URL.
    is_weaker = (
        client.endpoint.is_tls and not other.endpoint.is_tls
    ) or other.credentials.user != client.credentials.user
    return found if is_weaker else replace(found, verified_endpoint=url)


def _identified(client: EtcdClient, member: Member, cluster_id: int) -> Member | None:
    """Return `member` with its state; None if `client` leads to another server.

    From here, a URL such as http://localhost:2379 may do that.
    """
    try:
        status = client.status()
    except ClientError as error:
        if not is_refused_by_learner(error):
            raise
        metrics = _fetch_metrics(client)
        if metrics.label("etcd_server_id", "server_id") != f"{member.member_id:x}":
            return None
        applied = metrics.get("etcd_server_proposals_applied_total")
        return None if applied is None else replace(member, applied_index=int(applied))
    header = status.header
    if (header.cluster_id, header.member_id) != (cluster_id, member.member_id):
        return None
    return _with_state(member, client, status)


def _with_state(member: Member, client: EtcdClient, status: Any) -> Member:
    applied = int(status.raftAppliedIndex or status.raftIndex)  # 3.3 lacks the first
    member = replace(member, applied_index=applied, data_hash=_hash(client, status))
    return replace(member, backend=_backend(client, status))


def _backend(client: EtcdClient, status: Any) -> Backend | None:
    """Read a member's size and quota under NOSPACE, which 3.3's status cannot show."""
    is_full = any(alarm.kind == "NOSPACE" for alarm in parse_alarms(status.errors))
    if status.raftAppliedIndex and not is_full:
        return None
    metrics = _fetch_metrics(client)  # before 3.6, the status has no quota
    quota = metrics.get("etcd_server_quota_backend_bytes") or status.dbSizeQuota
    in_use = metrics.get("etcd_mvcc_db_total_size_in_use_in_bytes") or status.dbSize
    return Backend(status.dbSize, int(in_use), int(quota)) if quota else None


def _hash(client: EtcdClient, status: Any) -> DataHash | None:
    """Hash a member's data if it has applied a CORRUPT alarm.

    The alarm blocks all writes, so these members have applied the same ones. A member
    that only lags would otherwise look corrupt.
    """
    if not any(alarm.kind == "CORRUPT" for alarm in parse_alarms(status.errors)):
        return None
    try:
        response = client.call(
            "Maintenance/HashKV",
            rpc_pb2.HashKVRequest(),
            rpc_pb2.HashKVResponse,
            timeout_s=_HASH_TIMEOUT_S,
        )
    except ClientError:  # a learner, or a user without the root role
        return None
    return DataHash(value=response.hash, revision=response.header.revision)


def _fetch_metrics(client: EtcdClient) -> MetricSample:
    try:
        page = Pages(client.endpoint, client.credentials).read("/metrics")
        return Metrics(page or "").sample
    except ClientError:
        return MetricSample(series={})


def _active_peers(metrics: MetricSample, status: Any) -> Mapping[str, float] | None:
    """Return 1 or 0 by member ID; None if the metrics do not show peer connections.

    A peer that has not connected since startup has no series.
    """
    own = f"{status.header.member_id:x}"
    active = metrics.by_label("etcd_network_active_peers", "Remote")
    is_exported = active or status.raftAppliedIndex  # early 3.3 releases lack it
    if not is_exported or metrics.label("etcd_server_id", "server_id") != own:
        return None
    return {**active, own: 1}
