"""Reads a few keys and leases of a real etcd, to estimate the sizes of all."""

from collections.abc import Sequence
from math import inf
from typing import Any

from miniet.client.errors import ClientError
from miniet.client.etcd import EtcdClient
from miniet.pb import rpc_pb2

_ROUNDS_MAX = 12
_VISITS_MAX = 1_000_000
"""Keys that etcd may count for all requests together, which takes about 50 ms: each
request makes it count all remaining keys."""
_KEYS_MAX = 32
_BYTES_MAX = 256 << 10
"""Size of the values that etcd may read per request. Before 3.7 it reads the values
even if only keys are requested."""
_LEASES_MAX = 16


def mean_key_bytes(
    client: EtcdClient, key_count: int, value_bytes: float, visits_max: float = inf
) -> float | None:
    """Estimate the mean length of the keys; None if they cannot be read.

    Each request reads the first keys of a group with a common prefix. All keys of the
    group are assumed to have the mean length of these keys, and the next request skips
    the group. Each answer tells how many keys remain, which gives the size of the
    group.

    Args:
        value_bytes: approximate size of a value.
        visits_max: the keys that etcd has the memory to count, in all requests.
    """
    limit = round(min(_KEYS_MAX, max(1, _BYTES_MAX / max(1, value_bytes))))
    rounds = round(min(_ROUNDS_MAX, max(1, _VISITS_MAX / max(1, key_count))))
    if rounds * key_count > visits_max:
        return None
    groups: list[tuple[int, float]] = []
    start = b"\0"
    for _ in range(rounds):
        try:
            answer = client.range(
                start, b"\0", limit=limit, keys_only=True, serializable=True
            )
        except ClientError:
            break
        keys = [pair.key for pair in answer.kvs]
        if not keys:
            break
        groups.append((answer.count, sum(map(len, keys)) / len(keys)))
        start = _after(common_prefix(keys[0], keys[-1]))
        if not answer.more or not start:
            break
    if not groups:
        return None
    after = [left for left, _ in groups[1:]] + [0]
    weights = [left - rest for (left, _), rest in zip(groups, after, strict=True)]
    total = sum(
        weight * mean for weight, (_, mean) in zip(weights, groups, strict=True)
    )
    return total / groups[0][0]


def lease_keys(client: EtcdClient, leases: Sequence[int]) -> dict[str, int] | None:
    """Estimate how many leases have keys, and how many keys; None if not allowed.

    Returns:
        the counts by their names in `Counts`.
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


def _after(prefix: bytes) -> bytes:
    """Return the first key after all keys with `prefix`; empty if there is none."""
    prefix = prefix.rstrip(b"\xff")
    return prefix[:-1] + bytes([prefix[-1] + 1]) if prefix else b""
