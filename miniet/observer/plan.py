"""`Plan`: what an observer would do to a cluster, to be read before it does it."""

import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from miniet.client import EtcdClient
from miniet.cluster.ports import free_ports
from miniet.errors import MinietError
from miniet.observer.entry import Entry, entries_left
from miniet.releases import release_of


class ObserveError(MinietError):
    """The cluster cannot be observed; the text says why, and what may help."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A cluster, and the member that is to join it."""

    cluster_id: int
    version: str
    """Of the server that was asked: `3.6.14`."""
    members: Sequence[Any]
    """The present members, as protobuf Members."""
    database_bytes: int
    """Size of the database that the leader will send."""
    peer_url: str
    """URL under which the other members find the new one."""
    listen_url: str
    """URL on which it listens."""
    left: Sequence[Entry]
    """Entries of earlier observers, to be removed first."""


def plan_of(client: EtcdClient, peer_url: str = "") -> Plan:
    """Ask a cluster what there is; change nothing.

    Args:
        peer_url: if empty, a free port at the address from which this machine reaches
            the members.
    Raises:
        ClientError: the server does not answer.
        ObserveError: the server is too old, or no address leads to the members.
    """
    status = client.status()
    if not release_of(status.version).has_learners:
        raise ObserveError(
            f"etcd {status.version} has no learners: miniet would get a vote"
        )
    members = client.members()
    if peer_url:
        # Its host may be a name, or the address of a router.
        parts = urlsplit(peer_url)
        listen_url = f"{parts.scheme}://0.0.0.0:{parts.port}"
    else:
        listen_url = peer_url = _own_url(members)
    cluster_id = status.header.cluster_id
    return Plan(
        cluster_id=cluster_id,
        version=status.version,
        members=members,
        database_bytes=status.dbSize,
        peer_url=peer_url,
        listen_url=listen_url,
        left=tuple(entries_left(cluster_id)),
    )


def _own_url(members: Sequence[Any]) -> str:
    """Return a URL with the address that this machine shows to the members."""
    urls = [urlsplit(url) for member in members for url in member.peerURLs]
    # The asked server may be on this machine; then only the others tell the address.
    urls.sort(key=lambda url: url.hostname in ("localhost", "127.0.0.1", "::1"))
    (port,) = free_ports(1)
    for url in urls:
        address = _address_towards(url.hostname or "", url.port or 0)
        if address:
            host = f"[{address}]" if ":" in address else address
            return f"{url.scheme}://{host}:{port}"
    raise ObserveError(
        "no member's peer URL can be resolved here: name this machine's with --peer-url"
    )


def _address_towards(host: str, port: int) -> str:
    """Return this machine's address on the way to a host; empty if there is no way."""
    try:
        family, kind, _, _, target = socket.getaddrinfo(
            host, port, type=socket.SOCK_DGRAM
        )[0]
        with socket.socket(family, kind) as probe:
            probe.connect(target)  # chooses an address, and sends nothing
            return str(probe.getsockname()[0])
    except OSError:
        return ""
