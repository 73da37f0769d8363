"""A small blocking client for any etcd v3 server.

It covers puts, ranges, leases, watches, compaction and defragmentation, with TLS and
authentication. `miniet.evidence` uses it to examine a server.

Memory: one connection per client, and the response of the current call.
"""

from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.client.errors import ClientError, CompactedError
from miniet.client.etcd import EtcdClient
from miniet.client.slow import SlowClient
from miniet.client.watch import WatchStream, watcher_of
from miniet.deprecated import keep_old_names

__all__ = [
    "NO_CREDENTIALS",
    "ClientError",
    "CompactedError",
    "Credentials",
    "EtcdClient",
    "SlowClient",
    "WatchStream",
    "read_capture",
    "set_tracing",
    "watcher_of",
]

keep_old_names(globals())
