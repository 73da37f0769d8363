"""What a script is run on: miniet as a process or a real etcd, or three of them."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from miniet.embedded.cluster.cluster import MINIET, Address, Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.ports import free_ports
from miniet.server.settings.identity import cluster_id, member_id
from tests.conformance.etcdctl.script import CLUSTER, releases_of
from tests.support.api_client import ApiClient
from tests.support.real_etcd import RealEtcd
from tests.support.served import Served

_FLAGS = (
    # Ids are made from these; so both servers have the same, which are compared.
    "--initial-advertise-peer-urls=http://127.0.0.1:2380",
    "--initial-cluster=test=http://127.0.0.1:2380",
    # A member alone leads after a tenth of a second, not after a whole one.
    "--heartbeat-interval=10",
    "--election-timeout=100",
)


_CLUSTER_FLAGS = (
    # A script names the leader, so a slow disk or a pause must not cause an election.
    "--unsafe-no-fsync",
    "--election-timeout=3000",
    # Else a cluster takes new members only after five seconds.
    "--strict-reconfig-check=false",
)


@dataclass(frozen=True, slots=True)
class Running:
    """Where a server or a cluster is."""

    endpoint: str
    """`host:port` for clients; of a cluster, those of all members with commas."""
    metrics_url: str
    """The metrics page of the first member."""
    names: Mapping[str, tuple[str, ...]]
    """What scripts call the ids and addresses; see `Names`."""
    join: Callable[[Mapping[str, str]], None] = lambda variables: None
    """Starts one more member with these variables."""


Server = Callable[[Path, Sequence[str]], AbstractContextManager[Running]]
"""Starts with a data directory and flags."""


def server_for(script: Path, etcd: str | None = None) -> Server:
    """Return what a script runs on: a real etcd if its program is given, or miniet."""
    release, _ = releases_of(script)
    if script.parent == CLUSTER:
        return partial(cluster, etcd, release)
    return partial(real_etcd, etcd) if etcd else partial(miniet, release=release)


@contextmanager
def real_etcd(binary: str, data_dir: Path, flags: Sequence[str]) -> Iterator[Running]:
    """Run a real etcd while the block lasts."""
    (metrics_port,) = free_ports(1)
    etcd = RealEtcd(
        data_dir,
        *_FLAGS,
        f"--listen-metrics-urls=http://127.0.0.1:{metrics_port}",
        *flags,
        binary=binary,
    )
    with etcd:
        endpoint = etcd.client_url.removeprefix("http://")
        yield _alone(endpoint, f"http://127.0.0.1:{metrics_port}")


@contextmanager
def miniet(
    data_dir: Path, flags: Sequence[str], release: str = "3.4"
) -> Iterator[Running]:
    """Run `miniet serve`, as this release, while the block lasts; it must end well."""
    metrics_base, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    with Served(
        data_dir,
        "--name=test",
        f"--emulate={release}",
        f"--listen-metrics-urls={metrics_base}",
        f"--listen-peer-urls={peer_url}",
        *_FLAGS,
        *flags,
    ) as server:
        yield _alone(server.endpoint, metrics_base)
        assert server.stop() == 0, server.log[-2000:]


def _alone(endpoint: str, metrics_base: str) -> Running:
    names = {"127.0.0.1:2379": (endpoint,)}
    return Running(endpoint, f"{metrics_base}/metrics", names)


@contextmanager
def cluster(
    etcd: str | None, release: str, directory: Path, flags: Sequence[str]
) -> Iterator[Running]:
    """Run three members while the block lasts; the first one leads.

    Args:
        etcd: program of a real etcd; None: miniet, as this release.
    """
    addresses, names = _addresses()
    command = [etcd] if etcd else [*MINIET, f"--emulate={release}"]
    flags = (*_CLUSTER_FLAGS, *flags)
    members = Cluster(
        3, directory, flags=flags, command=command, addresses=addresses, has_gates=False
    )
    with ExitStack() as stack:

        def join(variables: Mapping[str, str]) -> None:
            client, peer = (names[f"infra4:{port}"][0] for port in (2379, 2380))
            urls = (
                f"--listen-client-urls=http://{client}",
                f"--advertise-client-urls=http://{client}",
                f"--listen-peer-urls=http://{peer}",
            )
            member = Member(
                "infra4",
                [*command, *urls, *flags],
                client,
                directory,
                variables,
                process_group=0,
                can_serve=lambda member: True,
            )
            stack.callback(member.stop)
            member.start()

        stack.enter_context(members)
        first, leader = members.members[0], members.leader
        if leader is not first:
            with ApiClient(leader.endpoint) as client:
                client.call("MoveLeader", targetID=int(names["ID1"][1]))
        yield Running(
            ",".join(members.endpoints),
            f"http://{first.endpoint}/metrics",
            names,
            join,
        )


def _addresses() -> tuple[list[Address], dict[str, tuple[str, ...]]]:
    """Choose the ports of three members and of one more; return them and their names.

    The ids are made from the peer URLs. They are in the order of the members' names, as
    lists of members are sorted by id.
    """
    clients, peers = free_ports(4), free_ports(4)
    ids = {
        port: member_id((f"http://127.0.0.1:{port}",), "etcd-cluster") for port in peers
    }
    peers[:3] = sorted(peers[:3], key=ids.__getitem__)
    names: dict[str, tuple[str, ...]] = {}
    for number, (client, peer) in enumerate(zip(clients, peers, strict=True), 1):
        names[f"infra{number}:2379"] = (f"127.0.0.1:{client}",)
        names[f"infra{number}:2380"] = (f"127.0.0.1:{peer}",)
    for number, peer in enumerate(peers[:3], 1):
        names[f"ID{number}"] = _both_forms(ids[peer])
    names["CLUSTER"] = _both_forms(cluster_id(ids[peer] for peer in peers[:3]))
    founders = range(3)
    return [Address(f"infra{n + 1}", clients[n], peers[n]) for n in founders], names


def _both_forms(number: int) -> tuple[str, str]:
    """Write an id as etcdctl takes it, and as JSON has it."""
    return f"{number:x}", str(number)
