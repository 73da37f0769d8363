"""A small blocking client for any etcd v3 server.

It covers puts, ranges, leases, watches, compaction and defragmentation, with TLS and
authentication. `miniet.probe` uses it to examine a server.

Memory: each client holds one connection and the response of the current call.
"""

from miniet.client.errors import ClientError, CompactedError
from miniet.common.lazy import listed_names

# Imported on first use: `miniet.ToyNode` needs the errors, but not grpcio.
lazy from miniet.client.credentials import NO_CREDENTIALS, Credentials
lazy from miniet.client.etcd import EtcdClient
lazy from miniet.client.slow import SlowClient
lazy from miniet.client.watch import WatchStream, watcher_of

__all__ = [
    "NO_CREDENTIALS",
    "ClientError",
    "CompactedError",
    "Credentials",
    "EtcdClient",
    "SlowClient",
    "WatchStream",
    "watcher_of",
]


def __dir__() -> list[str]:
    return listed_names(globals(), __all__)
