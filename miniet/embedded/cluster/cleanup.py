"""Empties a running cluster through its API, which is faster than a new cluster."""

from collections.abc import Collection

from miniet.client import ClientError, EtcdClient
from miniet.pb import rpc_pb2
from miniet.server.errors import StartError


def check_members(client: EtcdClient, peer_urls: Collection[str]) -> None:
    """Raise `StartError` if the membership has changed; this needs no quorum."""
    found = [url for member in client.members() for url in member.peerURLs]
    if sorted(found) != sorted(peer_urls):
        raise StartError("the cluster's membership has changed")


def disable_auth(root: EtcdClient) -> None:
    """Disable authentication, if it is enabled."""
    request = rpc_pb2.AuthDisableRequest()
    root.call("Auth/AuthDisable", request, rpc_pb2.AuthDisableResponse)
    root.close()  # its token is no longer valid


def empty(client: EtcdClient) -> None:
    """Remove all alarms, users, roles, keys and leases.

    Raises:
        ClientError: authentication is enabled, or the cluster is unavailable.
    """
    disarm = rpc_pb2.AlarmRequest(action="DEACTIVATE")
    listed = client.call(
        "Maintenance/Alarm", rpc_pb2.AlarmRequest(), rpc_pb2.AlarmResponse
    )
    for alarm in listed.alarms:
        disarm.memberID, disarm.alarm = alarm.memberID, alarm.alarm
        client.call("Maintenance/Alarm", disarm, rpc_pb2.AlarmResponse)
    users = rpc_pb2.AuthUserListRequest()
    for name in client.call("Auth/UserList", users, rpc_pb2.AuthUserListResponse).users:
        user = rpc_pb2.AuthUserDeleteRequest(name=name)
        client.call("Auth/UserDelete", user, rpc_pb2.AuthUserDeleteResponse)
    roles = rpc_pb2.AuthRoleListRequest()
    for name in client.call("Auth/RoleList", roles, rpc_pb2.AuthRoleListResponse).roles:
        role = rpc_pb2.AuthRoleDeleteRequest(role=name)
        client.call("Auth/RoleDelete", role, rpc_pb2.AuthRoleDeleteResponse)
    client.delete("", prefix=True)
    for lease in client.leases():
        try:
            client.revoke(lease)
        except ClientError as error:
            if error.code != "NOT_FOUND":  # the lease may have just expired
                raise


def is_degraded(client: EtcdClient) -> bool:
    """Return whether an alarm or a downgrade is active; this needs no quorum."""
    status = client.status()
    return status.downgradeInfo.enabled or any("alarm:" in e for e in status.errors)
