"""Keep-alives of one lease. Each uses a new stream for one request and response."""

from pathlib import Path

from workloads.h2load import Load, framed, read
from workloads.servers import first_put, running

from miniet.client import EtcdClient
from miniet.pb import rpc_pb2

TARGETS = ("miniet", "miniet_interpreted", "etcd")
NEEDS = ("h2load",)

TTL_S = 600


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    with running(target, directory) as server, EtcdClient(server.endpoint) as client:
        first_put(server.endpoint)
        lease = client.grant(TTL_S)
        load = Load(
            method="Lease/LeaseKeepAlive",
            request=rpc_pb2.LeaseKeepAliveRequest(ID=lease),
            connections=10,
            streams=10,
            calls=40_000,
        )
        # For an expired lease, the response would have a TTL of 0 and be shorter, so
        # the length check in `read` would fail.
        answer = rpc_pb2.LeaseKeepAliveResponse(
            header=client.status().header, ID=lease, TTL=TTL_S
        )
        return read(server, "keep_alive", load, framed(answer))
