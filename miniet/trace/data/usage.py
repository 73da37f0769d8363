"""`Usage`: what the clients did during a trace."""

from dataclasses import dataclass, field

from miniet.memory.counts import Counts
from miniet.trace.data.etcd_growth import Burst
from miniet.trace.keys.key_count import KeyCount
from miniet.trace.keys.key_tally import KeyTally, Name
from miniet.trace.keys.new_keys import NewKeys


@dataclass(slots=True)
class Stored:
    """The data that the traced puts left in the backend.

    `live` and `history` are lists of (key or prefix, bytes).
    """

    live: list[tuple[Name, int]] = field(default_factory=list)
    history: list[tuple[Name, int]] = field(default_factory=list)
    is_estimate: bool = False
    older_keys: list[tuple[Name, int]] = field(default_factory=list)
    """(key or prefix, count) for the keys in `live` that already existed before the
    trace."""
    are_keys_sampled: bool = False
    older_bytes: int = 0
    """The bytes of `history` whose values were live when the trace began, and have
    since been overwritten or deleted."""

    @property
    def is_history_estimate(self) -> bool:
        """Whether `history` is sampled, or includes values from before the trace.

        The sizes of those values come from their backend records, which include
        metadata.
        """
        return self.is_estimate or self.older_bytes > 0


@dataclass
class Usage:
    """Client activity during a trace, by key. Sizes are bytes; no values are kept."""

    records: dict[str, Counts]
    """For selected fields of `Counts`: maps the field's name to the complete `Counts`
    at the moment when that field peaked."""
    written: KeyTally = field(default_factory=KeyTally)
    """Bytes of each put, delete and compared value in the raft log, including those of
    failed txns."""
    logged: list[tuple[Name, int]] = field(default_factory=list)
    logged_at_peak: list[tuple[Name, int]] = field(default_factory=list)
    """The raft log's bytes by key, from a sample, when the log was largest: just before
    a truncation. The field `logged` has the same for the end of the trace."""
    compared_bytes: int = 0
    put_bytes: int = 0
    put_squares: int = 0
    """Sum of the squared sizes of the puts above 1 KiB. Divided by `put_bytes`, it
    gives the mean put size weighted by bytes."""
    keyless_count: int = 0
    """Number of requests in the raft log that write no key."""
    deleted_count_max: int = 0
    """The largest number of keys that one request or one ending lease has deleted."""
    leased: KeyTally = field(default_factory=KeyTally)
    stored: Stored = field(default_factory=Stored)
    key_count: KeyCount = field(default_factory=KeyCount)
    new_keys: NewKeys = field(default_factory=NewKeys)
    watched: KeyTally = field(default_factory=KeyTally)
    """A sample of the watchers' keys, taken near the peak number of watchers."""
    unread: KeyTally = field(default_factory=KeyTally)
    """Bytes of queued events by watched key, taken near the peak of the backlog."""
    sent: KeyTally = field(default_factory=KeyTally)
    """Bytes of the responses to reads, by the requested key or prefix."""
    reads: Burst = field(default_factory=Burst)
    """The set of concurrent reads that would cost etcd the most memory."""
    events: Burst = field(default_factory=Burst)
    """The watch responses of the revision whose fan-out would cost etcd the most
    memory."""
    replay: Burst = field(default_factory=Burst)
    """The replay of old events to watchers that would cost etcd the most memory."""
    unread_history_bytes_max: int = 0
    """If watchers stopped in the middle of a replay, the most that etcd would have
    loaded beyond the bytes in `replay`."""
    defragmentation: Burst | None = None
    """The defragmentation that would cost etcd the most memory, if there was one."""
    sent_events: KeyTally = field(default_factory=KeyTally)
    """Bytes of the responses to watchers, by the watched key or prefix."""
