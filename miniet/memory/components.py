"""The components of miniet and of etcd's Go heap, in the order of the reports."""

from enum import StrEnum


class Component(StrEnum):
    """A component of miniet. The value is its package name and its JSON key."""

    RAFT = "raft"
    MVCC = "mvcc"
    BACKEND = "backend"
    LEASE = "lease"
    WATCH = "watch"
    WAL = "wal"
    ENGINE = "engine"
    SERVER = "server"

    @property
    def label(self) -> str:
        """The display name, in the terms that etcd operators use."""
        return _LABELS[self]


_LABELS = {
    Component.RAFT: "raft log",
    Component.MVCC: "keyIndex",
    Component.BACKEND: "backend",
    Component.LEASE: "leases",
    Component.WATCH: "watchers",
    Component.WAL: "WAL buffers",
    Component.ENGINE: "engine",
    Component.SERVER: "connections, requests",
}


class GoComponent(StrEnum):
    """A component of etcd's Go heap. The value is its JSON key.

    A component that also exists in miniet has the same key in `Component`.
    """

    RAFT = Component.RAFT.value
    MVCC = Component.MVCC.value
    BACKEND = Component.BACKEND.value
    LEASE = Component.LEASE.value
    WATCH = Component.WATCH.value
    CONNECTIONS = "connections"
    REQUESTS = "requests"
    WAL = Component.WAL.value
    FIXED = "fixed"

    @property
    def label(self) -> str:
        """The display name, in the terms that etcd operators use."""
        return _GO_LABELS.get(self) or Component(self.value).label


_GO_LABELS = {
    GoComponent.CONNECTIONS: "connections",
    GoComponent.REQUESTS: "range responses",
    GoComponent.FIXED: "empty server",
}

COUNTERPARTS = {
    Component.RAFT: (GoComponent.RAFT,),
    Component.MVCC: (GoComponent.MVCC,),
    Component.BACKEND: (GoComponent.BACKEND,),
    Component.LEASE: (GoComponent.LEASE,),
    Component.WATCH: (GoComponent.WATCH,),
    Component.WAL: (GoComponent.WAL,),
    Component.ENGINE: (),
    Component.SERVER: (GoComponent.CONNECTIONS, GoComponent.REQUESTS),
}
"""The components of etcd's Go heap to compare with each component of miniet.

The engine has none, because etcd's equivalent memory is included in the Go component
`fixed`. `fixed` is compared with miniet's RSS before the first request instead.
"""
