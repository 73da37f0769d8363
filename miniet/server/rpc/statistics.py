"""The counts of a whole member at one moment, its files included."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from miniet.backend import BackendStatistics
from miniet.lease import LeaseStatistics
from miniet.memory.bookkeeping import EtcdStatistics
from miniet.mvcc import StoreStatistics
from miniet.raft import RaftStatistics
from miniet.wal import WalStatistics
from miniet.watch import WatchStatistics


@dataclass(slots=True, frozen=True, kw_only=True)
class RequestStatistics:
    """Open calls of clients, and the largest responses."""

    calls_in_flight: int
    """gRPC calls in progress, including streams, plus calls whose large
    response is not yet sent."""
    response_in_flight_bytes: int
    """Bytes of responses of 64 KiB and more that are not yet sent: a slow client keeps
    them in memory. Responses of streaming calls are not included."""
    response_in_flight_bytes_max: int
    """The highest value of `response_in_flight_bytes` since startup."""
    range_response_bytes_max: int
    """The largest response to a range since startup."""


@dataclass(slots=True, frozen=True, kw_only=True)
class PeerStatistics:
    """Connection statistics for one peer; totals count from when it was added.

    active_since_s: monotonic time at which the peer connected; None if not connected.
    lost_total: number of disconnections.
    queued_count: messages that wait to be sent.
    sent_bytes_total, received_bytes_total: bytes of messages, link heartbeats and
        snapshot databases.
    failures_total: messages that were not sent.
    round_trip_s: round-trip time of the last probe; None if there was no response.
    snapshots_sent_total, snapshots_failed_total: successful and failed snapshot
        transfers to the peer.
    snapshots_received_total: snapshots received from the peer.
    """

    member_id: int
    active_since_s: float | None
    lost_total: int
    queued_count: int
    sent_bytes_total: int
    received_bytes_total: int
    failures_total: int
    round_trip_s: float | None
    snapshots_sent_total: int
    snapshots_failed_total: int
    snapshots_received_total: int


@dataclass(slots=True, frozen=True, kw_only=True)
class NetworkStatistics:
    """All connections to other members; nothing for a single member.

    snapshots_sending_count: snapshots being sent to other members. While there is
        one, the raft log is not truncated.
    """

    peers: Sequence[PeerStatistics] = ()
    snapshots_sending_count: int = 0

    @property
    def queued_count(self) -> int:
        """Messages that wait to be sent."""
        return sum(peer.queued_count for peer in self.peers)

    @property
    def received_bytes_total(self) -> int:
        """Bytes that other members have sent, databases included."""
        return sum(peer.received_bytes_total for peer in self.peers)


@dataclass(slots=True, frozen=True)
class ServerStatistics:
    """Exact counts of the items in each component of a member, at one moment."""

    raft: RaftStatistics
    """The raft log in memory; `raft.storage` counts its entries and their payload."""
    store: StoreStatistics
    """The index of keys and revisions."""
    backend: BackendStatistics
    """The database file."""
    lease: LeaseStatistics
    """Leases and the keys attached to them."""
    watch: WatchStatistics
    """Watchers, and events not yet delivered."""
    wal: WalStatistics
    """The WAL; all zero for a memory-only server."""
    requests: RequestStatistics
    """Open calls; all zero for a member that serves no clients."""
    etcd: EtcdStatistics = field(default_factory=EtcdStatistics)
    """Sizes that etcd would have allocated after the same requests."""
    network: NetworkStatistics = field(default_factory=NetworkStatistics)
    """The connections to other members, and the messages queued for them."""
