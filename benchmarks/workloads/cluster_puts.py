"""Durable puts of 256 bytes to clusters of three members on this machine."""

from pathlib import Path

from workloads.h2load import Load, write
from workloads.puts import PUT
from workloads.servers import CURRENT_TARGETS, Running, first_put, running_members

from miniet.client import EtcdClient

TARGETS = CURRENT_TARGETS
NEEDS = ("h2load",)

LOAD = Load(method="KV/Put", request=PUT, connections=10, streams=10, calls=10_000)


def measure(target: str, directory: Path) -> dict[str, float]:
    """Measure one round of puts to the leader and to a follower.

    `server_cpu_us` is the CPU time per put of the member that the clients connect to.
    `cluster_cpu_us` is the sum over all members.
    """
    figures = {}
    with running_members(target, directory, 3) as members:
        for member in members:
            first_put(member.endpoint)
        for member in members:
            name = f"{'leader' if is_leader(member) else 'follower'}_put_10x10"
            if f"{name}_per_s" not in figures:
                cpu_s = sum(each.cpu_s() for each in members)
                figures |= write(member, name, LOAD)
                cpu_s = sum(each.cpu_s() for each in members) - cpu_s
                figures[f"{name}_cluster_cpu_us"] = cpu_s / LOAD.calls * 1e6
    return figures


def is_leader(member: Running) -> bool:
    """Return whether a member leads its cluster."""
    with EtcdClient(member.endpoint) as client:
        status = client.status()
    return status.header.member_id == status.leader
