"""Read a cluster's health from one member: alarms, leader and the other members."""

import re
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.memory.health import (
    Alarm,
    Backend,
    DataHash,
    Health,
    Member,
    RevisionSample,
)
from miniet.pb import rpc_pb2
from miniet.probe.metrics import MetricSample
from miniet.probe.pages import Pages

MEMBER_TIMEOUT_S = 3.0
"""Timeout for another member's status. All members are queried concurrently."""
_LOGIN_TIMEOUT_S = 5.0
"""Timeout for another member's status if a password is used. A login costs the member a
bcrypt hash and a raft entry."""
_HASH_TIMEOUT_S = 120.0
_MEMBERS_ASKED_MAX = 16
_REVISION_SAMPLES = 8
"""Samples per member. Under load, more samples reveal a smaller divergence."""
# An alarm's text omits a member ID of 0, which etcd uses when it cannot identify the
# member.
_ALARM = re.compile(r"(?:memberID:(\d+)\s+)?alarm:(\w+)")


def read_health(
    client: EtcdClient,
    status: Any,
    metrics: MetricSample | None = None,
    *,
    hashes: bool = False,
) -> Health:
    """Read alarms and members.

    Args:
        status: the server's own StatusResponse.
        metrics: the server's metrics; by default they are fetched when needed.
        hashes: under a CORRUPT alarm, make each member hash its whole backend.
    Raises:
        ClientError: the server is a proxy, whose responses mix several processes.
    """
    alarms = tuple(_alarms(client, status))
    members = _members(client, status, hashes)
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
    """Return whether a learner rejected the request. Learners reject every login."""
    return str(error).endswith("not supported for learner")


def parse_alarms(errors: Sequence[str]) -> Iterator[Alarm]:
    """Yield the alarms in the `errors` of a StatusResponse."""
    for member, kind in _ALARM.findall(" ".join(errors)):
        yield Alarm(kind=kind, member_id=int(member or 0))


def _alarms(client: EtcdClient, status: Any) -> Iterator[Alarm]:
    """Yield the alarms from Status, or from an Alarm request on etcd 3.3.

    The Status of 3.3 has no alarms. An Alarm request adds an entry to the raft log, and
    times out without a leader.
    """
    if status.raftAppliedIndex:
        yield from parse_alarms(status.errors)
    elif status.leader:
        request = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        response = client.call("Maintenance/Alarm", request, rpc_pb2.AlarmResponse)
        for alarm in response.alarms:
            kind = rpc_pb2.AlarmType.Name(alarm.alarm)
            yield Alarm(kind=kind, member_id=alarm.memberID)


def _members(client: EtcdClient, status: Any, hashes: bool) -> Sequence[Member]:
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
        # Try the examined member's own URLs too, because the URL that the user passed
        # may be a load balancer.
        for url in entry.clientURLs if len(listed) > 1 else ():
            if found := _query(client, url, member, status.header.cluster_id, hashes):
                return found
        if status.header.member_id != entry.ID:
            return member
        if len(listed) > 1:
            member = _with_revisions(member, client, status)
        return _with_state(member, client, status, hashes)

    with ThreadPoolExecutor(_MEMBERS_ASKED_MAX) as threads:
        return tuple(threads.map(examine, listed))


def _query(
    client: EtcdClient, url: str, member: Member, cluster_id: int, hashes: bool
) -> Member | None:
    """Return `member` with its state; None if it does not respond at `url`."""
    timeout_s = _LOGIN_TIMEOUT_S if client.credentials.user else MEMBER_TIMEOUT_S
    try:
        with client.sibling(url, timeout_s=timeout_s) as other:
            found = _identified(other, member, cluster_id, hashes)
    except ClientError:
        return None
    if found is None:
        return None
    # The doctor's suggested commands send credentials and backups to
    # `verified_endpoint`. Leave it unset if this URL would lose the TLS of the endpoint
    # that the user passed, or would log in as another etcd user.
    is_weaker = (
        client.endpoint.is_tls and not other.endpoint.is_tls
    ) or other.credentials.user != client.credentials.user
    return found if is_weaker else replace(found, verified_endpoint=url)


def _identified(
    client: EtcdClient, member: Member, cluster_id: int, hashes: bool
) -> Member | None:
    """Return `member` with its state; None if `client` reaches another server.

    That can happen if the member advertises a URL such as http://localhost:2379.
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
    return _with_state(_with_revisions(member, client, status), client, status, hashes)


def _with_revisions(member: Member, client: EtcdClient, status: Any) -> Member:
    """Sample the member's revision, with bounds on its raft index.

    etcd does not read the fields of a Status atomically. But the revision includes all
    entries that the previous Status reported as applied. It includes none beyond the
    commit index, which etcd reads after the revision.
    """
    samples = []
    with suppress(ClientError):
        for _ in range(_REVISION_SAMPLES if status.raftAppliedIndex else 0):
            before, status = status, client.status()
            ids = (status.header.cluster_id, status.header.member_id)
            if ids != (before.header.cluster_id, member.member_id):
                break  # a load balancer has switched to another server
            sample = RevisionSample(
                member=member.label,
                revision=status.header.revision,
                first_index=min(before.raftAppliedIndex, status.raftAppliedIndex),
                last_index=max(status.raftIndex, status.raftAppliedIndex),
            )
            samples.append(sample)
    return replace(member, revisions=tuple(dict.fromkeys(samples)))


def _with_state(
    member: Member, client: EtcdClient, status: Any, hashes: bool
) -> Member:
    # 3.3 has no raftAppliedIndex.
    applied = int(status.raftAppliedIndex or status.raftIndex)
    data_hash = _hash(client, status) if hashes else None
    member = replace(member, applied_index=applied, data_hash=data_hash)
    return replace(member, backend=_backend(client, status))


def _backend(client: EtcdClient, status: Any) -> Backend | None:
    """Read a member's backend size and quota if it has a NOSPACE alarm.

    On etcd 3.3 they are always read, because its Status does not show alarms.
    """
    is_full = any(alarm.kind == "NOSPACE" for alarm in parse_alarms(status.errors))
    if status.raftAppliedIndex and not is_full:
        return None
    return read_backend(client, status)


def read_backend(client: EtcdClient, status: Any) -> Backend | None:
    """Read a member's backend size and quota; None if it does not show its quota."""
    metrics = _fetch_metrics(client)  # before 3.6, the status has no quota
    quota = metrics.get("etcd_server_quota_backend_bytes") or status.dbSizeQuota
    in_use = metrics.get("etcd_mvcc_db_total_size_in_use_in_bytes") or status.dbSize
    return Backend(status.dbSize, int(in_use), int(quota)) if quota else None


def _hash(client: EtcdClient, status: Any) -> DataHash | None:
    """Hash a member's data if it has applied a CORRUPT alarm.

    The alarm blocks all writes, so all members that applied it have applied the same
    writes. Without this condition, a member that only lags would look corrupt.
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
        return Pages(client.endpoint, client.credentials).scrape()
    except ClientError:
        return MetricSample(series={})


def _active_peers(metrics: MetricSample, status: Any) -> Mapping[str, float] | None:
    """Map hex member IDs to 1 if connected, else 0; None if the metric is missing.

    A peer that has not connected since startup has no series.
    """
    own = f"{status.header.member_id:x}"
    active = metrics.by_label("etcd_network_active_peers", "Remote")
    # Early 3.3 releases lack this metric. A Status with raftAppliedIndex comes from 3.4
    # or later, which has it.
    is_exported = active or status.raftAppliedIndex
    if not is_exported or metrics.label("etcd_server_id", "server_id") != own:
        return None
    return {**active, own: 1}
