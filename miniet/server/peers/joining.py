"""Requests that a starting member sends to its peers, before it joins a cluster.

Source: etcd v3.5.33 server/etcdserver/cluster_util.go.
"""

import json
import ssl
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from miniet.engine.membership import Member
from miniet.peer import PeerRules, parse_id, rules_in
from miniet.server.peers.client import Head, request


@dataclass(slots=True, frozen=True)
class ExistingCluster:
    """A cluster as one of its members describes it."""

    cluster_id: int
    members: Sequence[Member]


@dataclass(slots=True, frozen=True)
class MemberVersions:
    """A member's server and cluster versions; empty where it reports `not_decided`."""

    server: str
    cluster: str
    rules: PeerRules


async def ask_members(
    urls: Iterable[str],
    tls: ssl.SSLContext | None = None,
    own_urls: Collection[str] = (),
) -> ExistingCluster | None:
    """Fetch the cluster's member list; None if no URL returns one.

    etcd uses the first response. However, that peer may not have applied this member's
    addition yet, so the other peers are queried until a list includes this member.

    Args:
        urls: peer URLs of the other members.
        own_urls: peer URLs of this member. If no list has them, the last list is used.
    """
    existing = None
    for url in sorted(urls):
        answer = await _ask(url, tls, "/members")
        if answer is None:
            continue
        head, body = answer
        cluster_id = parse_id(head.headers.get("x-etcd-cluster-id", ""))
        try:
            members = [
                Member.from_json(json.dumps(each).encode()) for each in json.loads(body)
            ]
        except ValueError, TypeError, AttributeError:
            continue
        if members and cluster_id:
            existing = ExistingCluster(cluster_id, members)
            if any({*member.peer_urls} == {*own_urls} for member in members):
                break
    return existing


async def ask_versions(
    urls: Iterable[str], tls: ssl.SSLContext | None = None
) -> MemberVersions | None:
    """Fetch one member's versions; None if none of its URLs responds."""
    for url in urls:
        answer = await _ask(url, tls, "/version")
        if answer is None:
            continue
        head, body = answer
        try:
            versions: Any = json.loads(body)
            server, cluster = versions["etcdserver"], versions["etcdcluster"]
        except ValueError, TypeError, KeyError:
            continue
        cluster = "" if cluster == "not_decided" else cluster
        return MemberVersions(server, cluster, rules_in(head.headers, str(server)))
    return None


async def _ask(
    url: str, tls: ssl.SSLContext | None, path: str
) -> tuple[Head, bytes] | None:
    """GET `path` from a peer; None if there is no response or it is an error."""
    try:
        head, body = await request(url, tls, "GET", path, {})
    except OSError:
        return None
    return (head, body) if head.status == 200 else None
