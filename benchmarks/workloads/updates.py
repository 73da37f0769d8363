"""Kubernetes' update txn: compare the mod revision, put 3 kB, else get.

h2load repeats one message, so the comparison is `> 0` instead of `=`; it always holds.
"""

from dataclasses import replace
from pathlib import Path

from workloads.cluster_puts import is_leader
from workloads.h2load import Load, write
from workloads.servers import CURRENT_TARGETS, first_put, running, running_members
from workloads.users import ROOT, add_users, enable_auth

from miniet.client import EtcdClient
from miniet.pb import rpc_pb2

TARGETS = CURRENT_TARGETS
NEEDS = ("h2load",)

KEY = b"/registry/pods/default/web-5d8f7c9b64-x2k7q"
TXN = rpc_pb2.TxnRequest(
    compare=[{"key": KEY, "target": "MOD", "result": "GREATER", "mod_revision": 0}],
    success=[{"request_put": {"key": KEY, "value": bytes(3_000)}}],
    failure=[{"request_range": {"key": KEY}}],
)
LOAD = Load(method="KV/Txn", request=TXN, connections=10, streams=10, calls=10_000)


def measure(target: str, directory: Path) -> dict[str, float]:
    """Measure one member without and with authentication, then three members."""
    with running(target, directory) as server, EtcdClient(server.endpoint) as client:
        first_put(server.endpoint)
        client.put(KEY)
        figures = write(server, "update", LOAD)
        add_users(client, KEY)
        figures |= write(server, "auth", replace(LOAD, token=enable_auth(client)), ROOT)
    with running_members(target, directory, 3) as members:
        for member in members:
            first_put(member.endpoint)
        leader = next(filter(is_leader, members))
        with EtcdClient(leader.endpoint) as client:
            client.put(KEY)
        figures |= write(leader, "cluster", replace(LOAD, calls=5_000))
    return figures
