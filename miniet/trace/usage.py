"""`Usage`: what the clients did during a trace."""

from dataclasses import dataclass, field

from miniet.memory.counts import Counts
from miniet.trace.etcd_growth import Burst
from miniet.trace.key_count import KeyCount
from miniet.trace.key_tally import KeyTally, Name
from miniet.trace.new_keys import NewKeys


@dataclass(slots=True)
class Stored:
    """What the puts have left in the backend; `live` and `history` are in bytes."""

    live: list[tuple[Name, int]] = field(default_factory=list)
    history: list[tuple[Name, int]] = field(default_factory=list)
    is_estimate: bool = False
    older_keys: list[tuple[Name, int]] = field(default_factory=list)
    """The number of keys in `live` that were created before the trace."""
    are_keys_sampled: bool = False
    older_bytes: int = 0
    """The part of `history` that was live before the trace."""


@dataclass(slots=True)
class Usage:
    """Counts by key. Sizes are in bytes, and no value is kept."""

    records: dict[str, Counts]
    """For some fields of `Counts`, the sample in which they were highest."""
    written: KeyTally = field(default_factory=KeyTally)
    """Each put, delete and compared value in the raft log, even of a failed txn."""
    logged: list[tuple[Name, int]] = field(default_factory=list)
    logged_at_peak: list[tuple[Name, int]] = field(default_factory=list)
    """Samples of the raft log: at the end, and at its largest before a truncation."""
    compared_bytes: int = 0
    put_bytes: int = 0
    put_squares: int = 0
    """The sum of large puts' squared sizes, for a mean that is weighted by bytes."""
    keyless_count: int = 0
    """Requests in the raft log that write no key."""
    deleted_count_max: int = 0
    """The most keys that one request, or the end of one lease, has deleted."""
    leased: KeyTally = field(default_factory=KeyTally)
    stored: Stored = field(default_factory=Stored)
    key_count: KeyCount = field(default_factory=KeyCount)
    new_keys: NewKeys = field(default_factory=NewKeys)
    watched: KeyTally = field(default_factory=KeyTally)
    """A sample of the watchers, from about when there were the most."""
    unread: KeyTally = field(default_factory=KeyTally)
    """The events that waited for each watcher, from about when most did."""
    sent: KeyTally = field(default_factory=KeyTally)
    """Each response to a read or a watcher."""
    reads: Burst = field(default_factory=Burst)
    """The reads in progress together that would cost etcd most."""
    events: Burst = field(default_factory=Burst)
    """The watch responses of the revision whose fan-out would cost etcd most."""
    replay: Burst = field(default_factory=Burst)
    """The replay of old events to watchers that would cost etcd most."""
    defragmentation: Burst = field(default_factory=Burst)
    """The defragmentation that would cost etcd most."""
