"""Counters and histograms of calls and durations, updated as they happen.

`/metrics` derives all other metrics from `statistics()` at each scrape. This module
records the values that no component keeps. An update costs a fraction of a microsecond;
only one thread makes updates, so there are no locks.

Memory: fixed; about 0.5 KiB per gRPC method and per histogram, none per call.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from typing import Final, Protocol

from miniet.common.steps import checkpoint
from miniet.engine.auth_calls import AuthRequest
from miniet.engine.requests import Request
from miniet.server.rpc.rpc_errors import Code
from miniet.server.rpc.statistics import RequestStatistics

LARGE_RESPONSE_BYTES: Final = 64 * 1024
"""Responses of at least this size count as in flight until their call ends."""

_MARKED_RESPONSE_BYTES: Final = 1024 * 1024
_VERSIONS_MAX: Final = 100
_VERSION_LENGTH_MAX: Final = 32

RANGE_METHOD: Final = "/etcdserverpb.KV/Range"


class Histogram:
    """A histogram with fixed bucket bounds, for one metric."""

    __slots__ = ("bounds", "counts", "help", "name", "sum")

    def __init__(self, name: str, help: str, bounds: tuple[float, ...]) -> None:
        self.name = name
        self.help = help
        self.bounds = bounds  # inclusive upper bounds, ascending
        self.counts = [0] * (len(bounds) + 1)  # the last is the overflow bucket
        self.sum = 0.0

    def observe(self, value: float) -> None:
        """Count one value, in the unit of the metric's name."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.sum += value

    def __repr__(self) -> str:
        return f"<Histogram {self.name} count={sum(self.counts)} sum={self.sum}>"

    def below(self, bounds: tuple[float, ...]) -> list[int]:
        """Return the cumulative count at each bound, followed by the total count.

        Args:
            bounds: an ascending subset of this histogram's bounds.
        """
        sums = list(accumulate(self.counts))
        return [*(sums[self.bounds.index(bound)] for bound in bounds), sums[-1]]


def doubling(start: float, count: int) -> tuple[float, ...]:
    """Return `count` bounds from `start` on, each twice the previous, as in etcd."""
    return tuple(start * 2**power for power in range(count))


_OK: Final = Code.OK  # read on every call; a global is faster than an enum member

FILE_BOUNDS_S: Final = doubling(0.001, 14)
REQUEST_BOUNDS_S: Final = doubling(0.0001, 20)
CALL_BOUNDS_S: Final[tuple[float, ...]] = (
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
)
_ALL_BOUNDS_S: Final = tuple(
    sorted({*FILE_BOUNDS_S, *REQUEST_BOUNDS_S, *CALL_BOUNDS_S})
)
"""The union of the bounds of all call duration metrics, so one histogram serves them
all."""


@dataclass(slots=True)
class Durations:
    """The histograms of one member, under etcd's names and with its bounds.

    etcd's phases of a bbolt commit (rebalance, spill, write) have no counterpart
    in LMDB and are left out.
    """

    wal_fsync_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_disk_wal_fsync_duration_seconds",
            "Latency of WAL fsync calls.",
            FILE_BOUNDS_S,
        )
    )
    wal_write_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_disk_wal_write_duration_seconds",
            "Latency of WAL writes, excluding fsync.",
            FILE_BOUNDS_S,
        )
    )
    backend_commit_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_disk_backend_commit_duration_seconds",
            "Latency of database commits.",
            FILE_BOUNDS_S,
        )
    )
    backend_defrag_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_disk_backend_defrag_duration_seconds",
            "Duration of defragmentations.",
            doubling(0.1, 13),
        )
    )
    backend_snapshot_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_disk_backend_snapshot_duration_seconds",
            "Duration of database snapshot transfers.",
            doubling(0.01, 17),
        )
    )
    snap_fsync_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_snap_fsync_duration_seconds",
            "Latency of fsync calls for raft snapshot files.",
            FILE_BOUNDS_S,
        )
    )
    snap_save_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_debugging_snap_save_total_duration_seconds",
            "Latency of saving a raft snapshot file.",
            FILE_BOUNDS_S,
        )
    )
    hash_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_mvcc_hash_duration_seconds",
            "Duration of hashing the database.",
            doubling(0.01, 15),
        )
    )
    hash_kv_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_mvcc_hash_rev_duration_seconds",
            "Duration of hashing the keys up to a revision.",
            doubling(0.01, 15),
        )
    )
    compaction_batch_ms: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "Pause caused by one compaction batch.",
            doubling(1, 13),
        )
    )
    compaction_total_ms: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Total duration of compactions.",
            doubling(100, 14),
        )
    )
    lease_ttl_s: Histogram = field(
        default_factory=partial(
            Histogram,
            "etcd_debugging_lease_ttl_total",
            "TTLs of granted leases.",
            doubling(1, 24),
        )
    )
    applies_s: dict[tuple[object, bool], Histogram] = field(default_factory=dict)
    """Apply durations by (request type, whether it succeeded). An `AuthRequest` is
    keyed by its kind instead of its type."""
    compacted_unix_s: float = 0.0
    """Unix time at which the last compaction ended; 0 if there was none since
    startup."""

    def observe_apply(self, request: Request, is_done: bool, duration_s: float) -> None:
        """Record how long it took to apply a request from the raft log."""
        try:
            histogram = self.applies_s[type(request), is_done]
        except KeyError:
            # Auth requests are stored under their kind, not their type, so they always
            # reach this branch. Testing for them here keeps the `isinstance` call off
            # the path of all other requests.
            kind = request.kind if isinstance(request, AuthRequest) else type(request)
            new = Histogram("etcd_server_apply_duration_seconds", "", REQUEST_BOUNDS_S)
            histogram = self.applies_s.setdefault((kind, is_done), new)
        histogram.observe(duration_s)


def _handling() -> Histogram:
    text = "Latency of gRPC calls."
    return Histogram("grpc_server_handling_seconds", text, _ALL_BOUNDS_S)


class CallCounters:
    """The call counters of one gRPC method.

    `kind` is `unary`, `server_stream` or `bidi_stream`. `MethodCalls` updates the
    counters directly. The number of open calls is `started` minus the sum of `handled`.
    """

    __slots__ = (
        "handled",
        "handling_s",
        "kind",
        "method",
        "received",
        "sent",
        "sent_bytes_max",
        "service",
        "started",
    )

    def __init__(self, service: str, method: str, kind: str) -> None:
        self.service = service
        self.method = method
        self.kind = kind
        self.started = 0
        self.received = 0  # messages from the client
        self.sent = 0  # messages to the client
        self.sent_bytes_max = 0  # size of the largest message to a client
        self.handled = [0] * len(Code)  # calls that ended, by code
        # Durations of failed calls and of successful calls, in that order.
        self.handling_s = (_handling(), _handling())

    @property
    def path(self) -> str:
        """The path of the method in gRPC requests."""
        return f"/{self.service}/{self.method}"

    def end(self, code: Code, duration_s: float) -> None:
        """Count the end of one call."""
        self.handled[code] += 1
        self.handling_s[code is _OK].observe(duration_s)

    def __repr__(self) -> str:
        return (
            f"<CallCounters {self.service}/{self.method} started={self.started} "
            f"handled={sum(self.handled)}>"
        )


class CallObserver(Protocol):
    """Follows one call, from its headers to its end."""

    def received(self, request: bytes) -> None:
        """Observe a request that was parsed successfully."""

    def ended(self, code: Code) -> None:
        """Observe the final status; CANCELED if either side aborted the call."""


@dataclass(slots=True)
class CallMetrics:
    """The counters for all gRPC calls of one member."""

    methods: list[CallCounters] = field(default_factory=list)
    """The counters of each method, in any order."""

    received_bytes_total: int = 0
    """Total size of the messages from clients, without framing."""

    sent_bytes_total: int = 0
    """Total size of the messages to clients, without framing."""

    requests: Counter[tuple[str, str]] = field(default_factory=Counter)
    """Calls by (`unary` or `stream`, the client's API version or `unknown`)."""

    calls_in_flight: int = 0
    """Number of calls without a response yet, plus large responses not yet sent."""

    response_in_flight_bytes: int = 0
    """Total size of the large responses whose calls have not ended."""

    response_in_flight_bytes_max: int = 0
    """The highest value of `response_in_flight_bytes` so far."""

    observe: Callable[[str, Mapping[str, str]], CallObserver | None] | None = None
    """If set, called with each new call's path and metadata; returns its observer, if
    any."""

    requests_in_flight: int = 0
    """Number of calls awaiting their response, excluding watches and other endless
    calls."""

    marked_responses_total: int = 0
    """Number of responses of 1 MiB or more; a memory trace shows each as an event."""

    arriving_bytes: int = 0
    """Size of the data just received from a client; nonzero only while `arrive`
    runs."""

    def arrive(self, size_bytes: int) -> None:
        """Let a memory trace take a sample before new client data is parsed."""
        self.arriving_bytes = size_bytes
        checkpoint()
        self.arriving_bytes = 0

    def observer_of(
        self, path: str, metadata: Mapping[str, str]
    ) -> CallObserver | None:
        """Return the observer of a call that has just arrived, if it has one."""
        return None if self.observe is None else self.observe(path, metadata)

    def count_request(self, kind: str, version: str) -> None:
        """Count the start of a call.

        Clients may send any text as their version. Every distinct text is kept in
        memory, so long texts, and new texts after the first hundred, count as
        `unknown`.
        """
        requests, key = self.requests, (kind, version)
        if key not in requests and (
            len(requests) >= _VERSIONS_MAX or len(version) > _VERSION_LENGTH_MAX
        ):
            key = kind, "unknown"
        requests[key] += 1

    def hold(self, response_bytes: int) -> None:
        """Count a large response, and its call, as in flight until `let_go`."""
        self.calls_in_flight += 1
        held_bytes = self.response_in_flight_bytes + response_bytes
        self.response_in_flight_bytes = held_bytes
        if held_bytes > self.response_in_flight_bytes_max:
            self.response_in_flight_bytes_max = held_bytes
        if response_bytes >= _MARKED_RESPONSE_BYTES:
            self.marked_responses_total += 1
        checkpoint()

    def let_go(self, response_bytes: int) -> None:
        """Stop counting a large response, once it is delivered or abandoned."""
        self.calls_in_flight -= 1
        self.response_in_flight_bytes -= response_bytes

    def statistics(self) -> RequestStatistics:
        """Return the calls and bytes in flight, and their highest values."""
        ranges = (m for m in self.methods if m.path == RANGE_METHOD)
        return RequestStatistics(
            calls_in_flight=self.calls_in_flight,
            response_in_flight_bytes=self.response_in_flight_bytes,
            response_in_flight_bytes_max=self.response_in_flight_bytes_max,
            range_response_bytes_max=max((m.sent_bytes_max for m in ranges), default=0),
        )
