"""A small blocking client for any etcd v3 server.

It covers puts, ranges, leases, watches, compaction and defragmentation, with TLS and
authentication. `miniet.probe` uses it to examine a server.

Memory: each client holds one connection and the response of the current call.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from miniet.client.errors import ClientError, CompactedError
from miniet.common.lazy import listed_names

if TYPE_CHECKING:
    from miniet.client.credentials import NO_CREDENTIALS, Credentials
    from miniet.client.etcd import EtcdClient
    from miniet.client.slow import SlowClient
    from miniet.client.watch import WatchStream, watcher_of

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

_MODULES = {
    "Credentials": "credentials",
    "EtcdClient": "etcd",
    "NO_CREDENTIALS": "credentials",
    "SlowClient": "slow",
    "WatchStream": "watch",
    "watcher_of": "watch",
}


def __getattr__(name: str) -> object:
    """Import on first use: `miniet.ToyNode` needs the errors, but not grpcio."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)


def __dir__() -> list[str]:
    return listed_names(globals(), _MODULES)
