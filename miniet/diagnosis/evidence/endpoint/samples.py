"""Samples a few leases of a real etcd, to estimate the keys attached to all."""

from collections.abc import Sequence
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.pb import rpc_pb2

_LEASES_MAX = 16


def lease_keys(client: EtcdClient, leases: Sequence[int]) -> dict[str, int] | None:
    """Estimate the number of leases with keys, and the number and bytes of the keys.

    Returns:
        the counts by their names in `Counts`; None if a request fails, such as for lack
        of permission.
    """
    asked = leases[:: max(1, -(-len(leases) // _LEASES_MAX))]
    keys: list[Sequence[Any]] = []
    for lease in asked:
        request = rpc_pb2.LeaseTimeToLiveRequest(ID=lease, keys=True)
        try:
            answer = client.call(
                "Lease/LeaseTimeToLive", request, rpc_pb2.LeaseTimeToLiveResponse
            )
        except ClientError:
            return None
        keys.append(answer.keys)
    share = len(leases) / max(1, len(asked))
    return {
        "keyed_lease_count": round(share * sum(map(bool, keys))),
        "attached_key_count": round(share * sum(map(len, keys))),
        "attached_key_bytes": round(share * sum(len(key) for of in keys for key in of)),
    }


def common_prefix(first: bytes, last: bytes) -> bytes:
    """Return the common prefix of two keys, which all keys between them share."""
    pairs = enumerate(zip(first, last, strict=False))
    return first[: next((n for n, (a, b) in pairs if a != b), len(first))]
