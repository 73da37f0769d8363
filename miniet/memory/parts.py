"""The parts into which a member's RSS is split, and how a part's size is known."""

from dataclasses import dataclass
from enum import StrEnum


class Part(StrEnum):
    """A use of memory; the value is its name in JSON."""

    RAFT_LOG = "raft-log"
    INDEX = "index"
    LEASES = "leases"
    WATCHERS = "watchers"
    WATCH_BACKLOG = "watch-backlog"
    CONNECTIONS = "connections"
    OPEN_CALLS = "open-calls"
    """Streams and calls that stay open, other than watches."""
    RANGES = "ranges"
    UNREAD = "unread-responses"
    """Encoded responses that their client has not read."""
    DELETES = "deletes"
    FAN_OUT = "watch-fan-out"
    """Events on their way to watchers that are not slow."""
    DEFRAGMENTATION = "defragmentation"
    SNAPSHOT_SEND = "snapshot-send"
    """Raft entries that a leader keeps only because it sends a snapshot."""
    SLOW_PEER = "slow-peer"
    AUTH_TOKENS = "auth-tokens"
    V2_STORE = "v2-store"
    TRACING = "tracing"
    BUFFERS = "buffers"
    """Write buffers of the WAL and backend, peer queues, and an empty server's heap."""
    HOST_PROGRAM = "host-program"
    """Heap of the program that embeds etcd."""
    GARBAGE = "garbage"
    """Heap that is in use but not live: garbage and gaps between objects."""
    FREED_HEAP = "freed-heap"
    """Heap that is free but not yet returned to the OS."""
    RUNTIME = "runtime"
    MAPPED_FILE = "mapped-file"
    UNEXPLAINED = "unexplained"

    @property
    def label(self) -> str:
        """The part's name in reports."""
        return _LABELS.get(self, self.value.replace("-", " "))

    @property
    def is_live(self) -> bool:
        """Whether the part is data that the server still references."""
        return self not in _NOT_LIVE


_LABELS = {
    Part.INDEX: "keyIndex",
    Part.RANGES: "range responses",
    Part.DELETES: "delete responses",
    Part.FAN_OUT: "watch fan-out",
    Part.SLOW_PEER: "slow follower's queue",
    Part.BUFFERS: "server buffers",
    Part.HOST_PROGRAM: "embedding program",
    Part.GARBAGE: "Go garbage",
    Part.FREED_HEAP: "Go freed heap",
    Part.RUNTIME: "program and runtime",
    Part.MAPPED_FILE: "mapped backend",
}
_NOT_LIVE = {
    Part.GARBAGE,
    Part.FREED_HEAP,
    Part.RUNTIME,
    Part.MAPPED_FILE,
    Part.UNEXPLAINED,
}


class Method(StrEnum):
    """How a size was determined, the most reliable method first."""

    MEASURED = "measured"
    """A current value from the kernel, Go's statistics or the member's files."""
    COUNTED = "counted"
    """An exact count of objects of a known, fixed size."""
    SAMPLED = "sampled"
    """From a heap profile, which is a sample of the heap at Go's last collection."""
    ESTIMATED = "estimated"
    """Derived from averages or a guessed input, or by ruling out every other part."""

    @property
    def is_exact(self) -> bool:
        """Whether a size can be given without "about"."""
        return self in (Method.MEASURED, Method.COUNTED)


@dataclass(frozen=True, slots=True)
class Entry:
    """One row of the ledger."""

    part: Part
    size_bytes: int
    method: Method
    basis: str
    """The source of the size, such as `heap profile`."""
