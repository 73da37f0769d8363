"""`Plan`: what joining a cluster involves, determined without changing it."""

import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from miniet.client import EtcdClient
from miniet.embedded.cluster.ports import free_ports
from miniet.releases import release_of
from miniet.tools.observer.entry import Entry, entries_left
from miniet.tools.observer.errors import ObserveError
from miniet.tools.observer.resources import check_resources, disk_needed, memory_needed

_PROMOTERS = {"k3s": b"k3s/", "RKE2": b"rke2/"}
"""Distributions that promote every learner, with the prefix of their own keys."""
_PROMOTER_KEYS = (b"apiaddresses", b"etcd/learnerProgress")


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A cluster and the learner that would join it."""

    cluster_id: int
    version: str
    """Version of the queried member, such as `3.6.14`."""
    members: Sequence[Any]
    """The current members, as protobuf Members."""
    database_bytes: int
    """Size of the database that the leader will send."""
    peer_url: str
    """URL that the members connect to."""
    listen_url: str
    """URL that the learner listens on."""
    left: Sequence[Entry]
    """Entry files of earlier observers that exited without leaving the cluster. Their
    learners are removed before this one joins."""
    disk_bytes: int = 0
    """Estimated disk space for the initial copy; the WAL grows with later writes."""
    memory_bytes: int = 0
    """Estimated memory, without the raft log."""
    promoted_by: str = ""
    """The distribution that would promote the learner to a voter; empty if none."""

    def check(self, *, force: bool = False) -> None:
        """Check that joining is safe.

        Args:
            force: accept a cluster that promotes learners automatically.
        Raises:
            ObserveError: the learner would be promoted, or this machine is too small.
        """
        if self.promoted_by and not force:
            raise ObserveError(
                f"{self.promoted_by} manages this cluster and promotes learners "
                "automatically, so stopping the observer could cost the quorum; use "
                "miniet doctor instead, or pass --force to join anyway"
            )
        check_resources(self.disk_bytes, self.memory_bytes)


def plan_of(client: EtcdClient, peer_url: str = "") -> Plan:
    """Query a cluster and return the plan for joining it. This changes nothing.

    Args:
        peer_url: if empty, a free port at the address from which this machine reaches
            the members.
    Raises:
        ClientError: the server does not respond.
        ObserveError: the server is too old, or there is no usable peer URL.
    """
    status = client.status()
    if not release_of(status.version).has_learners:
        raise ObserveError(
            f"etcd {status.version} does not support learners; use miniet doctor"
        )
    members = client.members()
    if peer_url:
        listen_url = _listen_url(peer_url, members)
    else:
        listen_url = peer_url = _own_url(members)
    cluster_id = status.header.cluster_id
    key_count = _count(client, b"\0", b"\0")
    promoted_by = _promoter(client)
    left = tuple(entries_left(cluster_id))
    taken = {url for member in members for url in member.peerURLs}
    # The URL must be unique: the observer identifies its member by it when it removes
    # itself.
    if peer_url in taken - {entry.peer_url for entry in left}:
        for entry in left:
            entry.close()
        raise ObserveError(f"a member already uses {peer_url}; pass another --peer-url")
    return Plan(
        cluster_id=cluster_id,
        version=status.version,
        members=members,
        database_bytes=status.dbSize,
        peer_url=peer_url,
        listen_url=listen_url,
        left=left,
        disk_bytes=disk_needed(status.dbSize, status.dbSizeInUse),
        memory_bytes=memory_needed(key_count),
        promoted_by=promoted_by,
    )


def _count(client: EtcdClient, key: bytes, range_end: bytes = b"") -> int:
    return int(client.range(key, range_end, count_only=True, serializable=True).count)


def _promoter(client: EtcdClient) -> str:
    for name, prefix in _PROMOTERS.items():
        if any(_count(client, prefix + key) for key in _PROMOTER_KEYS):
            return name
    return ""


def _listen_url(peer_url: str, members: Sequence[Any]) -> str:
    """Validate `--peer-url` and return the URL to listen on."""
    try:
        parts = urlsplit(peer_url)
        host, port = parts.hostname, parts.port
    except ValueError:
        host = port = None
    if not host or not port or parts.scheme not in ("http", "https") or parts.path:
        raise ObserveError(
            f"--peer-url {peer_url!r} is not a URL such as https://10.0.0.7:2380"
        )
    if parts.scheme == "http" and _scheme(members) == "https":
        raise ObserveError(
            f"the members use TLS, but would send all data to {peer_url} unencrypted; "
            "pass an https:// --peer-url"
        )
    if _address_towards(host, port) == host:  # an address of this machine
        return peer_url
    # The host is a DNS name, or a router that forwards the port, so listen on all
    # interfaces.
    return f"{parts.scheme}://{'[::]' if ':' in host else '0.0.0.0'}:{port}"


def _scheme(members: Sequence[Any]) -> str:
    urls = (url for member in members for url in member.peerURLs)
    return "https" if any(url.startswith("https:") for url in urls) else "http"


def _own_url(members: Sequence[Any]) -> str:
    """Return a peer URL at the address from which this machine reaches the members."""
    urls = [urlsplit(url) for member in members for url in member.peerURLs]
    # Try loopback URLs last. A member on this machine may have one, but the route to it
    # does not show which local address remote members can reach.
    urls.sort(key=lambda url: url.hostname in ("localhost", "127.0.0.1", "::1"))
    (port,) = free_ports(1)
    for url in urls:
        address = _address_towards(url.hostname or "", url.port or 0)
        if address:
            host = f"[{address}]" if ":" in address else address
            return f"{_scheme(members)}://{host}:{port}"
    raise ObserveError(
        "cannot resolve any member's peer URL; pass this machine's URL with --peer-url"
    )


def _address_towards(host: str, port: int) -> str:
    """Return the local address that routes to a host; empty if there is no route."""
    try:
        family, kind, _, _, target = socket.getaddrinfo(
            host, port, type=socket.SOCK_DGRAM
        )[0]
        with socket.socket(family, kind) as probe:
            probe.connect(target)  # selects a local address without sending anything
            return str(probe.getsockname()[0])
    except OSError:
        return ""
