"""The gRPC calls that can stay open, and the remedies for too many open calls.

The doctor and `miniet.trace` both use them.
"""

OPEN_CALLS = {
    "/etcdserverpb.Lease/LeaseKeepAlive": "LeaseKeepAlive",
    "/etcdserverpb.Watch/Watch": "Watch",
    "/grpc.health.v1.Health/Watch": "Health.Watch",
    "/v3electionpb.Election/Campaign": "Campaign",
    "/v3electionpb.Election/Observe": "Observe",
    "/v3lockpb.Lock/Lock": "Lock",
}
"""The methods whose calls can stay open, and the short name of each."""

_WAITS = (
    "These calls wait for a lock or an election, and etcd opens a watch for each. Find "
    "the holder, which has the key with the lowest create revision under that name, "
    "and make it release or resign. Give such calls a deadline."
)
_CALL_REMEDIES = {
    "LeaseKeepAlive": "Restart the client that leaves keep-alive streams open, and fix "
    "or upgrade it. One stream can renew any number of leases.",
    "Lock": _WAITS,
    "Campaign": _WAITS,
    "Put": "These writes wait for raft. Check the disk latency of all members, and "
    "limit the client's concurrent writes.",
}
_CLOSE_CALLS = "Restart the client that leaves these calls open, and make it end them."
_UNFINISHED = (
    "The server has not finished these calls. Check the CPU usage and disk latency of "
    "all members, and limit the client's concurrent calls."
)


def call_remedy(method: str) -> str:
    """Return the remedy for many open calls of a method, such as `LeaseKeepAlive`."""
    is_held_by_client = method in OPEN_CALLS.values()
    return _CALL_REMEDIES.get(
        method, _CLOSE_CALLS if is_held_by_client else _UNFINISHED
    )
