"""How a server finds the other members of its cluster, and opens its peer port.

A single member has no peer port, so that many can run on a machine with the default
settings. The port opens at startup if the cluster has several members, or later, when a
second member is added.

Source: etcd v3.6.14 server/etcdserver/bootstrap.go, api/membership/cluster.go
(ValidateClusterAndAssignIDs).
"""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from miniet.common.terminal import get_logger
from miniet.engine.versions import check_cluster_version
from miniet.errors import DataError
from miniet.pb import etcdserver_pb2
from miniet.peer import Identity
from miniet.releases import Release, oldest_of
from miniet.server.errors import ConfigError, StartError
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.member.cluster_member import ClusterMember
from miniet.server.member.data_checks import DataChecks
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.peers.joining import (
    ExistingCluster,
    MemberVersions,
    ask_members,
    ask_versions,
)
from miniet.server.peers.network import PeerNetwork
from miniet.server.peers.tls import peer_tls_of
from miniet.server.settings.config import Config
from miniet.server.transport.listening import listen

logger = get_logger(__name__)


@dataclass(slots=True, frozen=True)
class Joined:
    """What a new member learns from the cluster that it joins.

    ids: its member ID and the cluster ID.
    peers: the peer URLs of the other members, by ID.
    """

    ids: etcdserver_pb2.Metadata
    peers: Mapping[int, tuple[str, ...]]


class ClusterPort:
    """A member's peer port, and its connections to the other members.

    Args:
        certificates: directory for the member's self-signed certificate.
    """

    def __init__(
        self,
        config: Config,
        certificates: Path,
        driver: Driver,
        member: BuiltMember,
        leader_calls: LeaderCalls,
    ) -> None:
        self._config = config
        is_durable = member.temporary_directory is None
        self._member = ClusterMember(
            driver, member.backend, leader_calls, member.followed, is_durable=is_durable
        )
        own = member.engine.config
        urls = config.initial_advertise_peer_urls
        follows = member.followed.name if member.followed else ""
        identity = Identity(
            own.member.member_id, own.cluster_id, own.release.name, urls, follows
        )
        self._network = PeerNetwork(
            identity,
            self._member,
            member.backend.path.parent,
            peer_tls_of(config, certificates),
        )
        member.network = self._network
        self._checks = DataChecks(driver, self._network, self._member.others)

    def introduce(self, peers: Mapping[int, tuple[str, ...]]) -> None:
        """Set the peers of a new member, whose log is empty; call before `open`."""
        self._member.first_peers = peers

    async def compare_data(self) -> None:
        """Compare this member's data with its peers' data; call before `open`.

        A new member has no data yet, so nothing is compared.

        Raises:
            StartError: the data differs.
        """
        self._network.set_members(self._member.others())
        try:
            await self._checks.at_start()
        except BaseException:
            await self.close()  # the comparison opened peer connections
            raise

    def open(self) -> None:
        """Listen on the peer URLs, and connect to the other members.

        Raises:
            StartError: a peer port is in use, or its address is not local.
        """
        self._network.take(listen(self._config.listen_peer_urls))
        hurries = self._config.initial_election_tick_advance
        self._member.start(self._network, hurries=hurries)
        self._network.start()
        checks, period_s = self._checks, self._config.corrupt_check_time_s
        if period_s:
            self._member.spawn(checks.repeat(period_s, checks.of_now))
        if self._config.has_feature("CompactHashCheck"):
            period_s = self._config.compact_hash_check_time_s
            self._member.spawn(checks.repeat(period_s, checks.of_compactions))

    async def hand_over(self) -> None:
        """Transfer leadership before shutdown, if this member is the leader."""
        await self._member.hand_over(self._config.heartbeat_interval_ms / 1000)

    async def close(self) -> None:
        """Close the peer connections."""
        await self._member.stop()
        await self._network.stop()


def check_peer_port(config: Config, certificates: Path) -> None:
    """Check that the peer port can be opened, before any data is written.

    Raises:
        StartError, OSError: a peer URL or a certificate cannot be used.
    """
    for listening in listen(config.listen_peer_urls):
        for listener in listening.sockets:
            listener.close()
    peer_tls_of(config, certificates)


async def find_cluster(config: Config, certificates: Path) -> Joined | None:
    """Query the other members about the cluster that a new member joins.

    Args:
        certificates: directory for the member's self-signed certificate.

    Returns:
        None if the member bootstraps a new cluster, and so computes its own IDs.

    Raises:
        ConfigError: `--initial-cluster` does not match the existing cluster.
        StartError: no other member responds, this member was already bootstrapped, or
            it cannot apply the cluster's entries as the other members do.
    """
    founders = config.founders.values()
    others = [url for name, urls in founders if name != config.name for url in urls]
    if not others:
        return None
    check_peer_port(config, certificates)
    peer_tls = peer_tls_of(config, certificates)
    tls = None if peer_tls is None else peer_tls.client_context()
    existing = await ask_members(others, tls, dict(founders)[config.name])
    if config.initial_cluster_state == "new":
        for member in existing.members if existing is not None else ():
            if member.member_id == config.member_id and member.client_urls:
                raise StartError(
                    f"member {member.member_id:x} has already been bootstrapped"
                )
        return None
    if existing is None:
        raise StartError(
            "cannot fetch cluster info from peer urls: could not retrieve cluster "
            "information from the given URLs"
        )
    joined = _find_own(config, existing)
    for urls in joined.peers.values():
        versions = await ask_versions(urls, tls)
        if versions is not None and versions.cluster:
            _check_joinable(config.release, versions)
            if versions.rules.release is not None and not config.emulates_exactly:
                asking = (ask_versions(each, tls) for each in joined.peers.values())
                _check_followable(filter(None, await asyncio.gather(*asking)))
            return joined
    raise StartError("incompatible with current running cluster")


def _check_joinable(release: Release, versions: MemberVersions) -> None:
    """Reject a cluster whose version is newer than this member's release.

    Joining would lower the cluster version, or leave data that this member cannot
    reopen.
    """
    try:
        check_cluster_version(versions.cluster, release)
    except DataError:
        raise StartError(
            f"incompatible with current running cluster: its version is "
            f"{versions.cluster}; start with --emulate={versions.server}"
        ) from None


def _check_followable(peers: Iterable[MemberVersions]) -> None:
    """Reject a cluster whose members apply entries by different rules."""
    releases = {p.rules.release for p in peers if p.rules.is_fixed and p.rules.release}
    oldest = oldest_of(releases)
    if oldest and any(each.apply_rules != oldest.apply_rules for each in releases):
        names = " and ".join(sorted(each.name for each in releases))
        raise StartError(
            f"the members run etcd {names}, which apply some entries differently; "
            f"finish their upgrade, or start with --emulate={oldest.name}"
        )


def _find_own(config: Config, existing: ExistingCluster) -> Joined:
    """Find this member in an existing cluster's member list, by its peer URLs."""
    named = {tuple(sorted(urls)): name for name, urls in config.founders.values()}
    if len(named) != len(existing.members):
        raise ConfigError(
            "error validating peerURLs: member count is unequal "
            f"({len(existing.members)} in the cluster)"
        )
    peers = {member.member_id: member.peer_urls for member in existing.members}
    own_id = 0
    for member in existing.members:
        name = named.get(tuple(sorted(member.peer_urls)))
        if name is None:
            urls = ",".join(member.peer_urls)
            raise ConfigError(
                f"error validating peerURLs: unmatched member while checking PeerURLs "
                f"({urls} is not in --initial-cluster)"
            )
        if name == config.name:
            own_id = member.member_id
    if not own_id:
        raise ConfigError(
            f"{config.name} is not a cluster member; run `etcdctl member add` first"
        )
    added_urls = peers.pop(own_id)
    if {*added_urls} != {*config.initial_advertise_peer_urls}:
        logger.warning(
            "this member was added with other peer URLs than it advertises; it cannot "
            "receive a snapshot unless the cluster reaches it at the added URLs; "
            "correct them with `etcdctl member update` "
            "member=%x added=%s advertised=%s",
            own_id,
            ",".join(added_urls),
            ",".join(config.initial_advertise_peer_urls),
        )
    ids = etcdserver_pb2.Metadata(NodeID=own_id, ClusterID=existing.cluster_id)
    return Joined(ids, peers)
